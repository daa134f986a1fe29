//! A program for each partition.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use n_and_i_test_support::eventually;
use rustix::process::{Pid, Signal};

use crate::child::Program;
use crate::exec::faults::{children, runs, wait_until_gone, worker};
use crate::exec::timing::{LONG_INTERVAL, MEDIUM_INTERVAL, vacant_server};
use crate::exec::{number, send, start_shell, words};

const FOUR: [&str; 2] = ["--each", "--partitions=4"];

/// Prints a line at startup and at exit.
const SAYS: &str = r#"trap 'echo "ended $N_AND_I_PARTITION"; exit' TERM
    sleep 600 & echo "started $N_AND_I_PARTITION"; wait"#;

/// Ignores SIGTERM, as does its child. Also leaves an orphan outside the process group.
const STUBBORN: &str = r#"trap '' TERM; sleep 600 & one=$!; two=$(setsid sleep 600 >&- 2>&- & echo $!)
    echo "pids $N_AND_I_PARTITION $$ $one $two"; wait"#;

/// The processes of the latest program for a partition.
fn processes(worker: &Program, partition: usize) -> Vec<Pid> {
    let start = format!("pids {partition} ");
    let lines = worker.stdout();
    let line = lines.iter().rfind(|line| line.starts_with(&start)).expect("it was started");
    line.split(' ').skip(2).map(|pid| number(pid).expect("a process")).collect()
}

/// Waits until so many programs were started.
fn wait_for_starts(worker: &Program, word: &str, count: usize) {
    eventually("the programs are started", || {
        let started = worker.stdout().iter().filter(|line| line.starts_with(word)).count();
        (started >= count).then_some(())
    });
}

#[test]
#[ignore = "long run in real time"]
fn only_revoked_partitions_stop_and_each_moves_once_its_own_program_exits() {
    let server = vacant_server();
    let directory = tempfile::tempdir().unwrap();
    let go = directory.path().join("go");
    // Partitions 0 and 2 move. The program of 2 waits.
    let wait = format!(
        "if [ $N_AND_I_PARTITION = 2 ]; then until [ -e {} ]; do sleep 0.05; done; fi",
        go.display()
    );
    let slow = SAYS.replace("trap '", &format!("trap '{wait}; "));
    let mut first = start_shell(&server, MEDIUM_INTERVAL, &FOUR, &slow);
    wait_for_starts(&first, "started", 4);
    let mut second = start_shell(&server, MEDIUM_INTERVAL, &FOUR, SAYS);
    second.wait_for("started 0");
    assert_eq!(second.stdout(), ["started 0"]);
    fs::write(go, "").unwrap();
    second.wait_for("started 2");
    first.wait_for("ended 2");
    assert_eq!(first.stdout()[4..], ["ended 0", "ended 2"]);
    // The first worker regains two partitions. Their shells must set their traps before it stops.
    for (worker, starts) in [(&mut second, 2), (&mut first, 6)] {
        wait_for_starts(worker, "started", starts);
        worker.signal(Signal::TERM);
        assert_eq!(worker.end().code(), Some(0), "{:?}", worker.stderr());
    }
}

#[test]
fn each_program_gets_its_partition_in_the_environment() {
    let server = vacant_server();
    let script = r#"echo "$N_AND_I_PARTITION,$N_AND_I_PARTITIONS of $N_AND_I_PARTITION_COUNT \
$((N_AND_I_TOKEN > 0)) $N_AND_I_DRAIN_SECONDS ${N_AND_I_SUPERVISED-}"; sleep 600"#;
    let worker = start_shell(
        &server,
        LONG_INTERVAL,
        &["--each", "--partitions=3", "--time-to-finish=1s"],
        script,
    );
    wait_for_starts(&worker, "", 3);
    let lines: BTreeSet<_> = worker.stdout().into_iter().collect();
    for (partition, line) in lines.iter().enumerate() {
        let rest = line.strip_prefix(&format!("{partition},{partition} of 3 1 ")).expect(line);
        let least: f64 = rest.trim_end().parse().unwrap();
        assert!((0.1..=1.0).contains(&least), "{line}");
    }
}

#[test]
#[ignore = "long run in real time"]
fn a_program_that_misses_its_deadline_is_killed_with_its_children_while_others_run() {
    let server = vacant_server();
    let options = [&FOUR[..], &["--time-to-finish=300ms"]].concat();
    let mut first = start_shell(&server, MEDIUM_INTERVAL, &options, STUBBORN);
    wait_for_starts(&first, "pids", 4);
    let [stay, move_on] =
        [[1, 3], [0, 2]].map(|two| two.map(|partition| processes(&first, partition)).concat());
    let second = start_shell(&server, MEDIUM_INTERVAL, &options, STUBBORN);
    wait_for_starts(&second, "pids", 2);
    wait_until_gone(&move_on);
    assert!(stay.iter().all(|pid| runs(*pid)));
    first.signal(Signal::TERM);
    assert_eq!(first.end().code(), Some(128 + 9), "{:?}", first.stderr());
    wait_until_gone(&stay);
}

#[test]
fn a_program_that_exits_is_restarted_while_the_others_keep_running() {
    let server = vacant_server();
    let script = format!(r#"if [ $N_AND_I_PARTITION = 1 ]; then echo "again"; exit 7; fi; {SAYS}"#);
    let mut worker = start_shell(&server, LONG_INTERVAL, &FOUR, &script);
    worker.wait_for_error("exec{partition=1}: n_and_i::exec::program: program ended by itself");
    wait_for_starts(&worker, "again", 4);
    wait_for_starts(&worker, "started", 3);
    assert!(!worker.stdout().iter().any(|line| line.starts_with("ended")));
    worker.signal(Signal::TERM);
    worker.end();
    let ended = worker.stdout().iter().filter(|line| line.starts_with("ended")).count();
    assert_eq!(ended, 3);
}

#[test]
fn without_restarts_the_first_program_to_exit_stops_all_others() {
    let server = vacant_server();
    let directory = tempfile::tempdir().unwrap();
    let go = directory.path().join("go");
    let script = format!(
        "if [ $N_AND_I_PARTITION = 1 ]; then until [ -e {} ]; do sleep 0.01; done; exit 3; fi; {}",
        go.display(),
        SAYS.replace("exit'", "exit 9'")
    );
    let mut worker =
        start_shell(&server, LONG_INTERVAL, &[&FOUR[..], &["--restart=never"]].concat(), &script);
    wait_for_starts(&worker, "started", 3);
    fs::write(go, "").unwrap();
    assert_eq!(worker.end().code(), Some(3), "{:?}", worker.stderr());
    let ended: BTreeSet<_> = worker.stdout().into_iter().skip(3).collect();
    assert_eq!(ended, ["ended 0", "ended 2", "ended 3"].map(str::to_owned).into());
}

#[test]
fn exec_returns_the_highest_exit_code_of_its_programs() {
    let server = vacant_server();
    let script = SAYS.replace("exit'", "exit $((N_AND_I_PARTITION * 2 % 5))'");
    let mut worker = start_shell(&server, LONG_INTERVAL, &FOUR, &script);
    wait_for_starts(&worker, "started", 4);
    worker.signal(Signal::TERM);
    // Those of the partitions are 0, 2, 4 and 1.
    assert_eq!(worker.end().code(), Some(4), "{:?}", worker.stderr());
}

#[test]
fn a_program_that_does_not_start_ends_the_worker_with_one_message() {
    let server = vacant_server();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("script");
    fs::write(&path, "#!/no/such/interpreter\n").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    let more = [&FOUR[..], &["--", path.to_str().unwrap()]].concat();
    let mut worker = Program::start(&words(&server.url(), LONG_INTERVAL, &more));
    assert_eq!(worker.end().code(), Some(127));
    let errors = worker.stderr();
    let told = errors.iter().filter(|line| line.contains("does not start: No such file"));
    assert_eq!(told.count(), 1, "{errors:?}");
}

#[test]
fn killing_a_keeper_process_kills_and_restarts_only_its_program() {
    let server = vacant_server();
    let supervisor = start_shell(&server, LONG_INTERVAL, &FOUR, STUBBORN);
    wait_for_starts(&supervisor, "pids", 4);
    let programs = [0, 1, 2, 3].map(|partition| processes(&supervisor, partition));
    let keepers = children(worker(&supervisor));
    let keeper = keepers.iter().find(|keeper| children(**keeper).contains(&programs[2][0]));
    send(*keeper.expect("each program has a keeper"), Signal::KILL);
    wait_until_gone(&programs[2]);
    wait_for_starts(&supervisor, "pids 2", 2);
    for partition in [0, 1, 3] {
        assert!(programs[partition].iter().all(|pid| runs(*pid)), "{partition}");
    }
}

#[test]
#[ignore = "real fault scenario"]
fn a_hung_keeper_process_does_not_keep_its_partition() {
    let server = vacant_server();
    let options = [&FOUR[..], &["--time-to-finish=300ms"]].concat();
    let mut first = start_shell(&server, MEDIUM_INTERVAL, &options, STUBBORN);
    wait_for_starts(&first, "pids", 4);
    let all = [0, 1, 2, 3].map(|partition| processes(&first, partition)).concat();
    let keepers = children(worker(&first));
    assert_eq!(keepers.len(), 4);
    for keeper in &keepers {
        send(*keeper, Signal::STOP);
    }
    let second = start_shell(&server, MEDIUM_INTERVAL, &options, STUBBORN);
    wait_for_starts(&second, "pids", 2);
    wait_until_gone(&[processes(&first, 0), processes(&first, 2)].concat());
    first.signal(Signal::TERM);
    first.end();
    wait_until_gone(&[all, keepers].concat());
}

#[test]
#[ignore = "real fault scenario"]
fn a_killed_or_frozen_worker_leaves_no_program_running() {
    for signal in [Signal::KILL, Signal::STOP] {
        let server = vacant_server();
        let options = [&FOUR[..], &["--time-to-finish=300ms"]].concat();
        let mut supervisor = start_shell(&server, MEDIUM_INTERVAL, &options, STUBBORN);
        wait_for_starts(&supervisor, "pids", 4);
        let all = [0, 1, 2, 3].map(|partition| processes(&supervisor, partition)).concat();
        send(worker(&supervisor), signal);
        wait_until_gone(&all);
        supervisor.wait_for_error("its worker vanished");
        wait_for_starts(&supervisor, "pids", 8);
        let all = [0, 1, 2, 3].map(|partition| processes(&supervisor, partition)).concat();
        supervisor.signal(Signal::TERM);
        assert_eq!(supervisor.end().code(), Some(128 + 9), "{:?}", supervisor.stderr());
        wait_until_gone(&all);
    }
}

#[test]
#[ignore = "real fault scenario"]
fn in_a_redis_outage_all_programs_end_even_if_the_supervisor_is_frozen() {
    let mut server = vacant_server();
    let supervisor = start_shell(&server, MEDIUM_INTERVAL, &FOUR, STUBBORN);
    wait_for_starts(&supervisor, "pids", 4);
    let all = [0, 1, 2, 3].map(|partition| processes(&supervisor, partition)).concat();
    supervisor.signal(Signal::STOP);
    server.kill();
    wait_until_gone(&all);
    server.restart();
    wait_for_starts(&supervisor, "pids", 8);
    supervisor.signal(Signal::CONT);
}

#[test]
fn a_killed_supervisor_leaves_no_process_even_if_its_worker_is_killed_too() {
    for both in [false, true] {
        let server = vacant_server();
        let supervisor = start_shell(&server, LONG_INTERVAL, &FOUR, STUBBORN);
        wait_for_starts(&supervisor, "pids", 4);
        let mut all = [0, 1, 2, 3].map(|partition| processes(&supervisor, partition)).concat();
        let worker = worker(&supervisor);
        all.extend(children(worker).into_iter().chain([worker]));
        if both {
            // Suspend the supervisor, so that it cannot react to the worker's exit.
            supervisor.signal(Signal::STOP);
            send(worker, Signal::KILL);
        }
        supervisor.signal(Signal::KILL);
        wait_until_gone(&all);
    }
}

#[test]
#[ignore = "real fault scenario"]
fn no_partition_runs_in_two_programs_at_once_under_worker_faults() {
    let server = vacant_server();
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("log");
    // The program's children inherit the lock.
    let script = |manner: &str| {
        format!(
            r#"cd {}; trap '{manner}' TERM; exec {{lock}}>>"$N_AND_I_PARTITION"
            flock --nonblock "$lock" || echo "CONFLICT $N_AND_I_PARTITION" >>log
            sleep 600 & setsid sleep 600 & echo "works $N_AND_I_PARTITION $$" >>log
            while :; do wait; done"#,
            directory.path().display()
        )
    };
    let options = [&FOUR[..], &["--time-to-finish=500ms"]].concat();
    let start = |manner| start_shell(&server, MEDIUM_INTERVAL, &options, &script(manner));
    let settle = |when: &str| {
        eventually(when, || {
            let log = fs::read_to_string(&log).unwrap_or_default();
            let working = log.lines().filter_map(|line| {
                let (partition, pid) = line.strip_prefix("works ")?.split_once(' ')?;
                runs(number(pid)?).then(|| partition.to_owned())
            });
            let working: Vec<_> = working.collect();
            (working.len() == 4 && BTreeSet::from_iter(working).len() == 4).then_some(())
        });
    };
    let first = start("exit");
    settle("one has all");
    let mut second = start("asked=1");
    eventually("it has some", || (children(worker(&second)).len() == 2).then_some(()));
    settle("two share them");
    first.signal(Signal::KILL);
    settle("the other has all");
    let third = start("exit");
    eventually("it has some", || (children(worker(&third)).len() == 2).then_some(()));
    let frozen = worker(&second);
    send(frozen, Signal::STOP);
    settle("the third has all, or both again");
    server.suspend();
    eventually("no program runs", || children(worker(&third)).is_empty().then_some(()));
    server.resume();
    eventually("the second has some again", || {
        // The frozen worker still has its two dead keepers as children.
        let current = worker(&second);
        (current != frozen && children(current).len() == 2).then_some(())
    });
    settle("they share them");
    second.signal(Signal::TERM);
    assert_eq!(second.end().code(), Some(128 + 9), "{:?}", second.stderr());
    settle("the third has all");
    let log = fs::read_to_string(&log).unwrap();
    assert!(!log.contains("CONFLICT"), "{log}");
}
