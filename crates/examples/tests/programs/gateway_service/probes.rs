//! When a worker is ready and live. A release that cannot work must not join its group.

use std::io::{self, Write};
use std::{thread, time::Duration};

use n_and_i_test_support::{Port, Process, eventually};

use super::{SCHEMA, Site, address, await_log, failures, read, send};
use crate::http;

/// Asserts that the worker is live, but is not ready and has not joined its group.
fn assert_waiting(site: &Site) {
    assert_eq!([site.probe("/live"), site.probe("/ready")], [200, 503]);
    assert_eq!(site.redis.command::<u64>(&["DBSIZE"]), 0, "the worker must not have registered");
    assert!(site.listener.accept().is_err(), "the worker must not have dialled a device");
}

/// Asserts that the worker waits for its database, logs this reason, and stops on SIGTERM.
fn assert_refused(site: &Site, mut worker: Process, reason: &str) {
    eventually(&format!("the worker waits, because of {reason:?}"), || {
        assert!(site.listener.accept().is_err(), "the worker must not join despite {reason:?}");
        worker.says("waiting for the database").then_some(())
    });
    assert!(worker.says(reason), "the worker must log {reason:?}");
    assert_waiting(site);
    assert!(worker.terminate().success(), "the worker must handle SIGTERM while it waits");
}

#[test]
fn a_release_that_lacks_any_privilege_of_the_schema_does_not_join() {
    let site = Site::with_devices(1);
    let grants = SCHEMA.lines().filter_map(|line| line.strip_prefix("GRANT "));
    let grants: Vec<_> = grants.map(|grant| grant.split_once(" ON ").unwrap()).collect();
    assert_eq!(grants.len(), 3);
    for (privileges, rest) in grants {
        let (table, _) = rest.split_once(' ').unwrap();
        for privilege in privileges.split(", ") {
            site.sql(&format!("REVOKE {privilege} ON {table} FROM gateway"));
            let reason = format!("permission denied for table {table}");
            assert_refused(&site, site.start_worker(), &reason);
            site.sql(&format!("GRANT {privilege} ON {table} TO gateway"));
        }
    }
}

#[test]
fn a_release_whose_database_is_read_only_or_lacks_a_table_a_column_or_a_key_does_not_join() {
    let site = Site::with_devices(1);
    // The faults add up, so each must be one that the worker finds before the previous ones.
    for (fault, reason) in [
        ("ALTER ROLE gateway SET default_transaction_read_only = on", "read-only transaction"),
        ("ALTER TABLE readings DROP line", r#"column "line""#),
        ("ALTER TABLE claims DROP CONSTRAINT claims_pkey", "no unique or exclusion constraint"),
        ("DROP TABLE claims", r#"relation "claims" does not exist"#),
    ] {
        site.sql(fault);
        assert_refused(&site, site.start_worker(), reason);
    }
}

#[test]
fn a_release_with_a_wrong_port_logs_the_cause() {
    let (site, closed) = (Site::with_devices(1), Port::claim());
    let url = format!("postgres://gateway@{}/gateway", address(&closed));
    let worker = Process::start(site.command("").env("POSTGRES_URL", url));
    assert_refused(&site, worker, "Connection refused");
}

#[test]
fn a_release_that_redis_does_not_register_is_not_ready() {
    let site = Site::with_devices(1);
    site.redis.command::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let worker = site.start_worker();
    await_log(&worker, "registration failed");
    assert_waiting(&site);
}

#[test]
#[ignore = "real fault scenario"]
fn a_waiting_worker_joins_without_a_restart_once_it_has_its_grant() {
    let site = Site::with_devices(1);
    site.sql("REVOKE UPDATE ON claims FROM gateway");
    let worker = site.start_worker();
    eventually("the worker retries", || {
        let lines = worker.lines();
        let attempts = lines.iter().filter(|line| line.contains("waiting for the database"));
        (attempts.count() > 1).then_some(())
    });
    assert_waiting(&site);

    site.sql("GRANT UPDATE ON claims TO gateway");
    let mut device = site.accept(b"OK\n1 1 5\n");
    assert_eq!(read(&mut device), "ACK 1\n");
    assert_eq!(site.probe("/ready"), 200);
    assert_eq!(failures(&worker), [""; 0]);
}

#[test]
fn the_first_queries_change_no_data() {
    let site = Site::with_devices(0);
    site.sql("INSERT INTO claims VALUES (0, 0), (1, 1)");
    // `xmin` also reveals an update that writes the same values.
    let rows = "SELECT xmin, device, token FROM claims ORDER BY device";
    let claims = site.sql(rows);
    let _worker = site.start_worker();
    eventually("the worker is ready", || {
        let reply = http::call(&address(&site.probes), "GET", "/ready", "").ok()?;
        (reply.status == 200).then_some(())
    });
    assert_eq!(site.sql(rows), claims);
    assert_eq!(site.sql("SELECT count(*) FROM readings"), "0");
}

/// The test blocks the tasks' thread by letting a task log its failure to a full pipe.
#[test]
#[ignore = "real fault scenario"]
fn the_liveness_probe_gets_no_answer_while_the_thread_of_the_tasks_is_blocked() {
    let site = Site::with_devices(1);
    let (mut log, mut log_writer) = io::pipe().unwrap();
    // `Process` captures both outputs, so pass the pipe as the input.
    let mut command = site.command("exec 2>&0");
    let _worker = Process::start_with_input(&mut command, log_writer.try_clone().unwrap());
    let mut device = site.accept(b"OK\n");
    assert_eq!(site.probe("/live"), 200);

    thread::spawn(move || log_writer.write_all(&vec![b'\n'; 4 << 20]));
    thread::sleep(Duration::from_secs(1));
    send(&mut device, &[b'4'; 1024]);
    eventually("the probe times out", || {
        let request = http::send(&address(&site.probes), "GET", "/live", "").unwrap();
        request.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
        http::receive(request).err()
    });
    let exporter = http::call(&address(&site.metrics), "GET", "/metrics", "").unwrap();
    assert_eq!(exporter.status, 200, "the exporter must have a thread of its own");

    thread::spawn(move || io::copy(&mut log, &mut io::sink()));
    assert_eq!(site.probe("/live"), 200);
}
