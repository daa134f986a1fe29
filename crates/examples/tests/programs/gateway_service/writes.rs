//! Writes that meet a lock, a trigger, or the claim of a later owner.

use std::{thread::sleep, time::Duration};

use n_and_i_test_support::eventually;

use super::{Site, await_log, failures, read, send};

#[test]
#[ignore = "real fault scenario"]
fn a_write_outlasts_a_brief_lock_and_the_server_ends_its_wait_for_a_long_one() {
    let site = Site::with_devices(1);
    let worker = site.start_worker();
    let mut device = site.accept(b"OK\n");

    let lock = site.database.begin("LOCK TABLE readings");
    send(&mut device, b"1 1 5\n");
    eventually("the write waits", || (site.sessions("wait_event_type = 'Lock'") > 0).then_some(()));
    sleep(Duration::from_secs(2));
    lock.commit();
    assert_eq!(read(&mut device), "ACK 1\n");

    let _lock = site.database.begin("LOCK TABLE readings");
    send(&mut device, b"2 2 5\n");
    assert_eq!(read(&mut device), "", "a reading that is not stored must not be acknowledged");
    await_log(&worker, "lock timeout");
}

#[test]
fn a_reading_that_a_trigger_stores_in_another_table_is_acknowledged() {
    let site = Site::with_devices(1);
    site.sql(
        "CREATE TABLE recent (LIKE readings);
        CREATE FUNCTION route() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
            AS 'BEGIN INSERT INTO recent VALUES (NEW.*); RETURN NULL; END';
        CREATE TRIGGER route BEFORE INSERT ON readings FOR EACH ROW EXECUTE FUNCTION route()",
    );
    let _worker = site.start_worker();
    let mut device = site.accept(b"OK\n1 1 5\n");
    assert_eq!(read(&mut device), "ACK 1\n");
    assert_eq!(site.sql("SELECT value FROM recent"), "5");
}

#[test]
#[ignore = "real fault scenario"]
fn after_the_claim_of_a_later_owner_a_task_stores_nothing_and_does_not_log_in() {
    let site = Site::with_devices(1);
    let worker = site.start_worker();
    let mut device = site.accept(b"OK\n");
    // The write begins before the claim commits, so only its row lock lets it see the new token.
    let claim = site.database.begin("UPDATE claims SET token = token + 1");
    send(&mut device, b"1 1 5\n");
    eventually("the write waits", || {
        assert_eq!(site.sql("SELECT count(*) FROM readings"), "0", "it must wait for the claim");
        (site.sessions("wait_event_type = 'Lock'") > 0).then_some(())
    });
    claim.commit();
    assert_eq!(read(&mut device), "");
    assert_eq!(site.sql("SELECT count(*) FROM readings"), "0");

    eventually("the restarted task fails too", || (failures(&worker).len() > 1).then_some(()));
    assert!(site.listener.accept().is_err(), "a refused claim must prevent the login");
}
