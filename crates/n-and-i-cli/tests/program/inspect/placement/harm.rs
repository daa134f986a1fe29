//! Faults that balancing must not make worse. Files tell the programs how to behave.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use n_and_i_test_support::{RedisServer, eventually};
use serde_json::Value;
use tempfile::TempDir;

use super::{CRASH, exec, is_healthy, list, look, owned, wait_until};
use crate::database::Database;

#[test]
fn a_singleton_returns_from_a_broken_replica() {
    let (server, directory) = (RedisServer::start(), TempDir::new().unwrap());
    let (url, blip) = (server.url(), directory.path().join("blip"));
    let script = format!(
        "[ -e {blip:?} ] && exit 1; echo runs; until [ -e {blip:?} ]; do sleep 0.1; done; exit 1"
    );
    let owner = exec(&url, "--partitions=1", &script);
    owner.wait_for("runs");
    let broken = exec(&url, "--partitions=1", &format!("echo tried; {CRASH}"));
    wait_until(&url, "both replicas run", |report| is_healthy(report, 2));

    // The blip lasts until the singleton has moved, which is the worst case.
    fs::write(&blip, "").unwrap();
    broken.wait_for("tried");
    fs::remove_file(&blip).unwrap();
    eventually("the singleton runs again", || {
        (owner.stdout().iter().filter(|line| *line == "runs").count() > 1).then_some(())
    });
}

#[test]
fn added_workers_relieve_overloaded_ones() {
    let server = RedisServer::start();
    let url = server.url();
    let script = "set -- ${N_AND_I_PARTITIONS//,/ }; [ $# -gt 10 ] && exit 1; exec sleep 600";
    let start = |_| exec(&url, "--partitions=24 --load-balancing", script);
    let mut workers: Vec<_> = (0..3).map(start).collect();
    wait_until(&url, "the group settles", |report| {
        is_healthy(report, 3) && owned(report) == [8; 3]
    });

    // Dropping a program kills it.
    workers.pop();
    wait_until(&url, "all work fails", |report| list(&report["failing"]).len() == 24);
    workers.extend((0..2).map(start));
    wait_until(&url, "each worker runs a share that it can hold", |report| {
        let counts = owned(report);
        counts.len() == 4
            && counts.iter().sum::<usize>() == 24
            && counts.iter().all(|count| *count <= 10)
    });
}

#[test]
fn a_worker_that_has_slowed_down_is_a_finding_and_gets_no_more_work() {
    let (database, directory) = (Database::new(), TempDir::new().unwrap());
    let url = database.url();
    let start = |name: &str| {
        let amount = directory.path().join(name);
        fs::write(&amount, "100").unwrap();
        let script = format!(
            r#"while sleep 0.25; do amount=$(<{amount:?})
                for p in ${{N_AND_I_PARTITIONS//,/ }}; do echo "$p ${{amount:-0}}"; done >> "$N_AND_I_LOAD_FILE"
            done"#
        );
        exec(&url, "--partitions=16 --load-balancing", &script)
    };
    let workers = ["slow", "healthy"].map(start);
    wait_until(&url, "all loads are known", |report| {
        is_healthy(report, 2) && list(&report["placement"]["hottest"]).len() == 16
    });
    // The baselines follow within a report period.
    sleep(Duration::from_secs(18));

    fs::write(directory.path().join("slow"), "1").unwrap();
    workers[0].wait_for_error("worker has slowed down");
    let report = wait_until(&url, "the slow worker has at most its share", |report| {
        let is_spared =
            |worker: &Value| worker["is_slow"] == true && list(&worker["partitions"]).len() <= 8;
        list(&report["workers"]).iter().any(is_spared)
    });
    assert_eq!(list(&report["findings"]).len(), 1, "{report}");
    let (code, text) = look(&url, &[]);
    assert!(
        code == Some(1) && text.contains(" has slowed down: ") && text.contains("\nSLOW "),
        "{text}"
    );
}
