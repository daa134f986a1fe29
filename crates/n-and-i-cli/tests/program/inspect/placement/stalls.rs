//! Each state in which work is not being done shows in the first line, and is a finding.

use std::time::{Duration, Instant};

use n_and_i::partitions::Says;
use n_and_i_test_support::{RedisServer, eventually};
use rustix::process::Signal;

use super::{
    IDLE, exec, exec_at, is_healthy, list, look, on_both_stores, row_of, store, wait_until,
};
use crate::child::Program;
use crate::inspect::scripted::{Store, Worker};
use crate::inspect::{has_problems, report};

/// Waits for a report with this finding, and returns its text.
fn wait_for_finding(url: &str, problem: &str) -> String {
    let (code, text) = eventually(problem, || {
        let (code, text) = look(url, &[]);
        text.contains(problem).then_some((code, text))
    });
    println!("{text}");
    assert_eq!(code, Some(1), "{text}");
    text
}

#[test]
fn a_killed_worker_is_a_finding_until_others_have_its_partitions() {
    on_both_stores(|url| {
        // The finding lasts for about one interval, which must be long enough on a busy machine.
        let workers = [1, 2, 3].map(|number| {
            exec_at("4s", url, &format!("--partitions=252 --address=10.0.0.{number}:80"), IDLE)
        });
        wait_until(url, "the group settles", |report| is_healthy(report, 3));
        assert!(look(url, &[]).1.starts_with("WORKING: 252 of 252 partitions served\n"));

        workers[2].signal(Signal::KILL);
        let text = wait_for_finding(url, " is silent: 84 partitions will be free within 7 s");
        assert!(text.starts_with("PARTLY WORKING: 168 of 252 partitions served; 1 finding\n"));
        let table = text.lines().skip_while(|line| !line.starts_with("STATE "));
        let rows: Vec<_> = table.take_while(|line| !line.is_empty()).collect();
        assert!(rows[1].starts_with("SILENT       84 "));
        assert!(rows.iter().all(|row| row.len() <= 80));
        wait_until(url, "the others take over", |report| is_healthy(report, 2));
    });
}

/// Stops the requests of some workers, while the others renew four times per interval. Nobody is
/// evicted, because scripted workers report no expiry.
fn first_line_after_a_crash(plans: &[&str], crashed: usize) -> String {
    let store = Store::Redis(RedisServer::start());
    let interval = Duration::from_secs(8);
    let mut workers = Vec::new();
    for plan in plans {
        let mut worker = Worker::at_interval(interval, &store, &format!("owns-{plan}"), 6);
        worker.request.over = 1;
        worker.request.planned = Some(plan.parse().unwrap());
        workers.push(worker);
    }
    let renew_for_rounds = |workers: &mut [Worker], rounds| {
        for _ in 0..rounds {
            for worker in &mut *workers {
                worker.ask(Says::Stays, "");
            }
        }
    };
    renew_for_rounds(&mut workers, 3);
    let (_, text) = look(&store.url(), &[]);
    assert!(text.starts_with("WORKING: 6 of 6 "), "{text}");

    // These are the requests of one and a half intervals.
    let survivors = &mut workers[crashed..];
    renew_for_rounds(survivors, 6);
    let mut last_renewal = Instant::now();
    let renew_when_due = || {
        if last_renewal.elapsed() >= interval / 4 {
            last_renewal = Instant::now();
            renew_for_rounds(survivors, 1);
        }
    };
    let (_, text) = renewing(renew_when_due, || look(&store.url(), &[]));
    text.lines().next().unwrap().to_owned()
}

#[test]
fn on_redis_a_crash_shows_although_shares_are_uneven() {
    let crashed = 1;
    let line = first_line_after_a_crash(&["0-1", "2", "3-5"], crashed);
    assert_eq!(line, "PARTLY WORKING: 4 of 6 partitions served; 1 finding");
}

#[test]
fn on_redis_a_crash_of_most_workers_shows() {
    let crashed = 2;
    let line = first_line_after_a_crash(&["0-1", "2-3", "4-5"], crashed);
    assert_eq!(line, "PARTLY WORKING: 2 of 6 partitions served; 1 finding");
}

#[test]
fn on_redis_a_drained_worker_does_not_hide_a_crash() {
    let server = RedisServer::start();
    let url = server.url();
    let start = || exec_at("4s", &url, "--partitions=4", IDLE);
    let _drained = start();
    let seen = wait_until(&url, "the first worker settles", |report| is_healthy(report, 1));
    let name = seen["workers"][0]["name"].as_str().unwrap();
    let members = [start(), start()];
    wait_until(&url, "the group settles", |report| is_healthy(report, 3));
    assert!(Program::start(&["drain", name, "--name=x", "--redis", &url]).end().success());
    wait_until(&url, "the others take over", |report| is_healthy(report, 3));

    members[0].signal(Signal::KILL);
    let text = wait_for_finding(&url, " is silent: 2 partitions will be free within ");
    assert!(text.starts_with("PARTLY WORKING: 2 of 4 partitions served; 1 finding\n"));
}

#[test]
fn a_group_whose_workers_were_all_killed_is_a_finding() {
    on_both_stores(|url| {
        let workers = [(); 2].map(|()| exec(url, "--partitions=4", IDLE));
        wait_until(url, "the group settles", |report| is_healthy(report, 2));
        for worker in &workers {
            worker.signal(Signal::KILL);
        }
        let text = wait_for_finding(url, " are silent. The partitions will be free within 3 s of");
        assert!(text.starts_with("NOT WORKING: 0 of 4 partitions served; 1 finding\n"));
    });
}

#[test]
fn a_drained_worker_alone_is_a_finding() {
    on_both_stores(|url| {
        let _drained = exec(url, "--partitions=4", IDLE);
        let seen = wait_until(url, "the first worker settles", |report| is_healthy(report, 1));
        let name = seen["workers"][0]["name"].as_str().unwrap();
        let other = exec(url, "--partitions=4", IDLE);
        wait_until(url, "the group settles", |report| is_healthy(report, 2));
        let command = |verb| Program::start(&[verb, name, "--name=x", store(url), url]).end();
        assert!(command("drain").success());

        other.signal(Signal::KILL);
        wait_until(url, "the other is evicted", |report| list(&report["workers"]).len() == 1);
        let problem = format!("no worker is left to do the work: {name} is drained\n");
        let text = wait_for_finding(url, &problem);
        assert!(text.starts_with("NOT WORKING: 0 of 4 partitions served; 1 finding\n"));
        assert!(row_of(&text, name).starts_with("drained       0 "));

        assert!(command("resume").success());
        wait_until(url, "the work resumes", |report| is_healthy(report, 1));
    });
}

#[test]
fn a_standby_does_not_hide_that_no_member_works() {
    for store in Store::both() {
        let join = |name| Worker::at_interval(Duration::from_secs(1), &store, name, 4);
        let mut member = join("member");
        member.request.over = 1;
        member.ask(Says::Stays, "");
        let mut standby = join("standby");
        let text = renewing(
            || standby.ask(Says::StandsBy, ""),
            || wait_for_finding(&store.url(), "member is silent: 4 partitions will be free"),
        );
        assert!(text.starts_with("NOT WORKING: 0 of 4 "));
    }
}

#[test]
fn partitions_that_stay_without_an_owner_are_a_finding() {
    std::thread::scope(|scope| {
        for store in Store::both() {
            scope.spawn(move || {
                let mut worker = Worker::at_interval(Duration::from_secs(1), &store, "first", 4);
                worker.request.over = 1;
                worker.request.planned = Some("0".parse().unwrap());
                worker.ask(Says::Stays, "");
                let seen = renewing(
                    || worker.ask(Says::Stays, ""),
                    || report(&store.url(), &["--intervals=7"]),
                );
                has_problems(&seen, &["no worker has taken 3 partitions for over 5 s"]);
                assert_eq!(seen["work"]["status"], "some");
            });
        }
    });
}

/// Keeps sending a scripted worker's request while `observe` runs.
fn renewing<T: Send>(mut request: impl FnMut(), observe: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let observer = scope.spawn(observe);
        while !observer.is_finished() {
            request();
            std::thread::sleep(Duration::from_millis(50));
        }
        observer.join().unwrap()
    })
}

#[test]
fn a_worker_that_has_never_recorded_load_gets_a_note() {
    let server = RedisServer::start();
    let url = server.url();
    let start = |script| exec_at("500ms", &url, "--partitions=8 --load-balancing", script);
    let _hung = start(IDLE);
    let seen = wait_until(&url, "the first worker settles", |report| is_healthy(report, 1));
    let name = seen["workers"][0]["name"].as_str().unwrap();
    let _healthy = start(
        r#"while sleep 0.25; do
            for p in ${N_AND_I_PARTITIONS//,/ }; do echo "$p 100"; done >> "$N_AND_I_LOAD_FILE"
        done"#,
    );
    wait_until(&url, "the other worker has recorded load", |report| {
        is_healthy(report, 2) && report["notes"].to_string().contains("has recorded no load")
    });
    // The note outlasts a grant, and two report periods without one.
    let third = start(IDLE);
    wait_until(&url, "a third worker joins", |report| is_healthy(report, 3));
    third.signal(Signal::TERM);
    wait_until(&url, "it has left", |report| is_healthy(report, 2));
    for options in [&[][..], &["--intervals=26"]] {
        let (code, text) = look(&url, options);
        assert!(code == Some(0) && text.contains("\nnote       a worker with LOAD none"), "{text}");
        assert!(row_of(&text, name).contains(" none "), "{text}");
    }
}

#[test]
fn rows_fit_a_terminal_with_the_names_and_addresses_of_pods() {
    let store = Store::Redis(RedisServer::start());
    let name = "feed-reader-7d9c6b5f4d-x2k9p/1";
    let mut worker = Worker::new(&store, name, 4096);
    worker.request.over = 1;
    worker.ask(Says::Stays, "");
    let address = "feed-reader-0.feed-reader.production.svc.cluster.local:8080";
    worker.publish(address);
    let (_, text) = look(&store.url(), &[]);
    assert!(row_of(&text, name).starts_with("working    4096 "), "{text}");
    assert!(text.contains(&format!("{name}\n           at {address}\n")), "{text}");
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
}
