//! Any program as a worker: real programs below real workers on a real Redis.

#[cfg(target_os = "linux")]
mod drain;
#[cfg(target_os = "linux")]
mod each;
#[cfg(target_os = "linux")]
mod faults;
#[cfg(target_os = "linux")]
mod group;
#[cfg(target_os = "linux")]
mod limits;
#[cfg(target_os = "linux")]
mod lines;
#[cfg(target_os = "linux")]
mod moves;
mod old_location;
mod postgres;
mod readiness;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

use n_and_i_test_support::{RedisServer, eventually, retry_after_stall};
use rustix::process::{Pid, Signal, kill_process};

use crate::child::{Program, program};

/// Exits with code 3 on SIGTERM.
const DRAINS: &str = "trap 'echo drained; exit 3' TERM; echo started; sleep 600 & wait";

/// The arguments up to the program, as most tests have them.
fn words<'a>(url: &'a str, interval: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let group = ["exec", "--name", "x", "--interval", interval, "--redis", url];
    [&group[..], more].concat()
}

/// Runs a shell script while the worker owns something.
fn shell(server: &RedisServer, interval: &str, more: &[&str], script: &str) -> Command {
    program(&words(&server.url(), interval, &[more, &["--", "bash", "-c", script]].concat()))
}

fn start_shell(server: &RedisServer, interval: &str, more: &[&str], script: &str) -> Program {
    Program::run(&mut shell(server, interval, more, script))
}

fn number(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}

fn send(pid: Pid, signal: Signal) {
    kill_process(pid, signal).expect("the process takes signals");
}

#[test]
fn the_program_has_arguments_environment_and_output_but_no_input() {
    let server = RedisServer::start();
    let script = r#"echo "$N_AND_I_I $N_AND_I_N $N_AND_I_TOKEN $N_AND_I_DRAIN_SECONDS"
        printf '%s|' "$@"; cat; env | grep SUPERVISED; printf '\x00\xff'; printf 'error\xfe' >&2"#;
    let mut wrapper = shell(&server, "1s", &["--restart", "never"], script);
    let output = wrapper.args(["name", "-v", "a b", "--", "--help", "$HOME"]).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let told = output.stderr.strip_suffix(b"error\xfe").expect("it is passed on as it is");
    let told = String::from_utf8_lossy(told);
    let (first, rest) = told.split_once('\n').expect("it says why nothing happens yet");
    assert!(
        first.contains("program starts when this worker has tasks group=\"x\" about=2s"),
        "{told}"
    );
    // The only tolerated log lines are failed requests and expired leases, which a busy machine can
    // cause.
    let is_late = |line: &str| {
        line.contains(" WARN n_and_i: lease expired ")
            || line.contains(" ERROR n_and_i: registration failed ")
    };
    assert!(rest.lines().all(is_late), "{told}");
    let end = output.stdout.iter().position(|byte| *byte == b'\n').expect("there is a line");
    assert_eq!(&output.stdout[end + 1..], b"-v|a b|--|--help|$HOME|\x00\xff");
    let line = String::from_utf8(output.stdout[..end].to_vec()).unwrap();
    let owned: Vec<f64> = line.split(' ').map(|word| word.parse().unwrap()).collect();
    assert_eq!((owned[0], owned[1], owned[2] % 1000.0), (0.0, 1.0, 0.0), "{line}");
    // From the middle of an interval to that of the next, less the gap, of the longest time.
    assert!((0.2..=1.0).contains(&owned[3]), "{line}");
}

#[test]
fn with_partitions_it_is_told_which() {
    let server = RedisServer::start();
    let script = r#"echo "$N_AND_I_PARTITIONS of $N_AND_I_PARTITION_COUNT, not ${N_AND_I_I-}""#;
    let mut program = start_shell(&server, "1s", &["--restart=never", "--partitions=4"], script);
    assert_eq!(program.end().code(), Some(0), "{:?}", program.stderr());
    assert_eq!(program.stdout(), ["0,1,2,3 of 4, not "]);
}

#[test]
fn partitions_that_move_wait_for_the_program_and_not_longer() {
    let server = RedisServer::start();
    let directory = tempfile::tempdir().unwrap();
    // The program's shutdown outlasts a lease. Its end shows in a file at once, whereas its output
    // may be read late.
    let script = r#"trap 'sleep 4.5; echo "ended $N_AND_I_PARTITIONS"; : >ended; exit' TERM
        echo "started $N_AND_I_PARTITIONS"; sleep 600 & wait"#;
    let start =
        || Program::run(shell(&server, "2s", &["--partitions=4"], script).current_dir(&directory));
    let first = start();
    first.wait_for("started 0,1,2,3");
    let second = start();
    // With the drain timeout, it would come twenty seconds later.
    second.wait_for("started 0,2");
    assert!(directory.path().join("ended").exists());
    first.wait_for("ended ");
    assert_eq!(first.stdout()[..2], ["started 0,1,2,3", "ended 0,1,2,3"]);
    eventually("the first one goes on with the others", || {
        (first.stdout().last()? == "started 1,3").then_some(())
    });
}

/// Waits for the program's second run, and returns `Err` unless the first one printed `asked`. A
/// stall can use up a short drain window before the program has handled its stop signal.
fn was_asked_before_its_restart(worker: &Program) -> Result<(), String> {
    let first_run = eventually("the program is started again", || {
        let mut lines = worker.stdout();
        let restart = lines.iter().skip(1).position(|line| line.starts_with("started"))? + 1;
        lines.truncate(restart);
        Some(lines)
    });
    if first_run.iter().any(|line| line == "asked") {
        Ok(())
    } else {
        Err(format!("it was killed unasked: {first_run:?}"))
    }
}

#[test]
fn partitions_that_move_wait_no_longer_than_the_time_to_finish() {
    retry_after_stall("the program is asked to end", Duration::from_secs(1), |_| {
        let server = RedisServer::start();
        let script = r#"trap 'echo asked' TERM; echo "started $N_AND_I_PARTITIONS $N_AND_I_DRAIN_SECONDS"
        while :; do sleep 600 & wait; done"#;
        let options = ["--partitions=4", "--time-to-finish=100ms"];
        let mut first = start_shell(&server, "2s", &options, script);
        first.wait_for("started 0,1,2,3 0.100");
        let second = start_shell(&server, "2s", &options, script);
        second.wait_for("started 0,2 0.100");
        was_asked_before_its_restart(&first)?;
        first.wait_for_error("did not end within its drain window");
        // If no program ran, there would be no exit code.
        first.wait_for("started 1,3 0.100");
        first.signal(Signal::TERM);
        assert_eq!(first.end().code(), Some(128 + 9), "{:?} {:?}", first.stdout(), first.stderr());
        Ok(())
    });
}

#[test]
fn without_redis_a_program_with_partitions_has_until_its_lease_is_over() {
    retry_after_stall("the program is asked to end", Duration::from_secs(1), |interval| {
        let mut server = RedisServer::start();
        let script = "trap 'echo asked' TERM; echo started; while :; do sleep 600 & wait; done";
        let worker = start_shell(&server, &format!("{interval:?}"), &["--partitions=4"], script);
        worker.wait_for("started");
        server.kill();
        worker.wait_for_error("did not end within its drain window");
        server.restart();
        was_asked_before_its_restart(&worker)?;
        let errors = worker.stderr();
        assert!(!errors.iter().any(|line| line.contains("its worker vanished")), "{errors:?}");
        Ok(())
    });
}

#[test]
fn it_gets_the_stop_signal_and_its_exit_code_is_the_workers() {
    let server = RedisServer::start();
    for (signal, stop) in [(Signal::TERM, "TERM"), (Signal::INT, "usr1")] {
        let script = DRAINS.replace("TERM", stop);
        let mut worker = start_shell(&server, "1s", &["--stop-signal", stop], &script);
        worker.wait_for("started");
        worker.signal(signal);
        assert_eq!(worker.end().code(), Some(3), "{:?}", worker.stderr());
        assert_eq!(worker.stdout().last().unwrap(), "drained");
    }
}

#[test]
fn a_command_of_a_script_is_not_interrupted() {
    let server = RedisServer::start();
    // It takes longer than an interval.
    let script = r#"trap 'ending=1' TERM
        bash -c 'trap "echo interrupted" TERM; echo started; sleep 2.2; echo inserted'
        echo "marked, ending=$ending""#;
    let mut worker = start_shell(&server, "2s", &["--partitions=4", "--restart=never"], script);
    worker.wait_for("started");
    worker.signal(Signal::TERM);
    assert_eq!(worker.end().code(), Some(0), "{:?}", worker.stderr());
    assert_eq!(worker.stdout(), ["started", "inserted", "marked, ending=1"]);
}

#[test]
fn when_it_has_ended_another_worker_goes_on() {
    let server = RedisServer::start();
    let directory = tempfile::tempdir().unwrap();
    let script = DRAINS.replace("echo drained", "sleep 0.3; echo drained; : >drained");
    let mut first = Program::run(shell(&server, "4s", &[], &script).current_dir(&directory));
    first.wait_for("started");
    let second = start_shell(&server, "4s", &["-v"], "echo started; sleep 600");
    second.wait_for_error("standing-by");
    first.signal(Signal::TERM);
    second.wait_for("started");
    assert!(directory.path().join("drained").exists());
    second.wait_for_error("took-over");
    assert_eq!(first.end().code(), Some(3));
    assert_eq!(first.stdout(), ["started", "drained"]);
}

#[test]
fn its_exit_code_is_the_workers_also_if_it_was_draining_already() {
    // The program has less than a third of the interval to drain.
    retry_after_stall(
        "a draining program sets the exit code",
        Duration::from_secs(3),
        |interval| {
            let server = RedisServer::start();
            let directory = tempfile::tempdir().unwrap();
            let go = directory.path().join("go");
            let wait = format!("until [ -e {} ]; do sleep 0.01; done", go.display());
            let script = DRAINS.replace("echo drained", &format!("echo drains; {wait}"));
            let mut worker = start_shell(&server, &format!("{interval:?}"), &["-v"], &script);
            worker.wait_for("started");
            server.suspend();
            worker.wait_for("drains");
            worker.signal(Signal::TERM);
            worker.wait_for_error("discover stopped");
            fs::write(&go, "").unwrap();
            let code = worker.end().code();
            server.resume();
            if code == Some(3) {
                return Ok(());
            }
            assert_eq!(code, Some(128 + 9), "{:?}", worker.stderr());
            Err("the program was killed".to_owned())
        },
    );
}

#[test]
fn one_that_does_not_end_is_killed_at_the_deadline_and_not_before() {
    let server = RedisServer::start();
    let script = "trap 'echo asked' TERM; echo \"started $$ $N_AND_I_DRAIN_SECONDS\"; \
        while :; do sleep 600 & wait; done";
    for is_stopped in [false, true] {
        let mut worker = start_shell(&server, "1s", &[], script);
        let line = worker.wait_for("started ");
        let [_, pid, least] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        if is_stopped {
            send(number(pid).unwrap(), Signal::STOP);
        }
        let before = Instant::now();
        worker.signal(Signal::TERM);
        assert_eq!(worker.end().code(), Some(128 + 9));
        assert!(before.elapsed() >= Duration::from_secs_f64(least.parse().unwrap()));
        assert!(is_stopped || worker.stdout().contains(&"asked".to_owned()));
        worker.wait_for_error("did not end within its drain window");
    }
}

#[test]
fn what_it_leaves_behind_has_the_drain_window_too() {
    let server = RedisServer::start();
    // The shell exits before its child.
    let leaves = |then| {
        format!(
            "trap 'exit 4' USR1; bash -c 'trap \"sleep 0.05; echo drained; exit\" TERM; \
            echo started; {then}; sleep 600 & wait' & wait"
        )
    };
    // The window is a part of the interval, and must be enough on a busy machine.
    let mut asked = start_shell(&server, "4s", &[], &leaves("true"));
    asked.wait_for("started");
    asked.signal(Signal::TERM);
    assert_eq!(asked.end().code(), Some(128 + 15));
    let by_itself = leaves("kill -USR1 $PPID");
    let mut by_itself = start_shell(&server, "4s", &["--restart", "never"], &by_itself);
    assert_eq!(by_itself.end().code(), Some(4));
    for worker in [asked, by_itself] {
        assert_eq!(worker.stdout(), ["started", "drained"]);
    }
}

#[test]
fn workers_that_start_before_redis_work_when_it_is_there() {
    let mut server = RedisServer::start();
    server.kill();
    let script = r#"echo "$N_AND_I_I of $N_AND_I_N"; sleep 600"#;
    let workers = [(); 5].map(|()| start_shell(&server, "1s", &[], script));
    for worker in &workers {
        worker.wait_for_error("Connection refused");
    }
    server.restart();
    eventually("they share the tasks", || {
        let latest = workers.iter().filter_map(|worker| worker.stdout().pop());
        let latest: BTreeSet<String> = latest.collect();
        (0..5).all(|i| latest.contains(&format!("{i} of 5"))).then_some(())
    });
}

#[test]
fn one_that_ends_by_itself_is_started_again_later_and_later() {
    let server = RedisServer::start();
    let mut worker = start_shell(&server, "200ms", &["-v"], "echo started; exit 7");
    worker.wait_for_error("delay=800ms");
    worker.signal(Signal::TERM);
    assert_eq!(worker.end().code(), Some(0));
    assert!(worker.stdout().len() >= 3, "{:?}", worker.stdout());
    let errors = worker.stderr();
    let ends = errors.iter().filter_map(|line| line.split_once("ended by itself, "));
    let ends: Vec<_> = ends.map(|(_, end)| end).take(3).collect();
    let expected = ["200ms", "400ms", "800ms"]
        .map(|delay| format!("to be started again exit=exit status: 7 delay={delay}"));
    assert_eq!(ends, expected, "{errors:?}");
}

#[test]
fn a_program_that_does_not_start_ends_the_worker() {
    let server = RedisServer::start();
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name).to_str().unwrap().to_owned();
    fs::write(path("plain"), "").unwrap();
    fs::write(path("script"), "#!/no/such/interpreter\n").unwrap();
    for (program, code, message) in [
        ("no-such-program", 127, "is not in a directory of PATH"),
        ("", 127, "is not in a directory of PATH"),
        (&path("missing"), 127, "is not there"),
        (&path("plain"), 126, "is not executable (try chmod +x)"),
        (&path(""), 126, "is a directory"),
        (&path("script"), 127, "does not start: No such file or directory"),
    ] {
        if message.contains("start") {
            let keys: Vec<String> = server.command(&["KEYS", "*"]);
            assert!(keys.is_empty(), "the others have joined no group: {keys:?}");
            fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let mut worker = Program::start(&words(&server.url(), "200ms", &["--", program]));
        assert_eq!(worker.end().code(), Some(code), "{program}");
        // A busy computer may have lost a lease before, which the log has.
        let mut errors = worker.stderr();
        errors.retain(|line| line.starts_with("n-and-i: "));
        let [error] = &errors[..] else { panic!("{errors:?}") };
        assert!(error.starts_with(&format!("n-and-i: program {program:?} {message}")), "{error}");
    }
}

#[test]
fn wrong_arguments_say_what_would_be_right() {
    for (more, message) in [
        (&["--"][..], "PROGRAM"),
        (&["--stop-signal", "STOP", "--", "true"], "TERM, INT, QUIT, HUP, USR1, USR2, KILL"),
        (&["--restart", "always", "--", "true"], "on-exit, never"),
        (&["true"], "--"),
        (&["--time-to-finish=1s", "--", "true"], "--partitions"),
        (&["--socket", "--", "true"], "--partitions"),
        (
            &["--partitions=2", "--socket", "--each", "--", "true"],
            "'--socket' cannot be used with '--each'",
        ),
        (
            &["--partitions=2", "--socket", "--json-lines", "--", "true"],
            "'--socket' cannot be used with '--json-lines'",
        ),
        (&["--each", "--", "true"], "write --each --partitions 16"),
    ] {
        let output = program(&words("redis://127.0.0.1", "1s", more)).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{more:?}: {errors}");
        assert!(errors.contains(message), "{more:?}: {errors}");
    }
}

#[test]
fn an_idle_worker_ends_at_once_when_it_is_asked_to() {
    let server = RedisServer::start();
    let mut worker = start_shell(&server, "1h", &["-v"], "echo started");
    worker.wait_for_error("discover started");
    worker.signal(Signal::TERM);
    assert_eq!(worker.end().code(), Some(0));
    assert!(worker.stdout().is_empty());
}
