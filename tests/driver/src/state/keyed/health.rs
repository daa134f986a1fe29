//! A storage that is broken as a whole counts as failing work. A bad key does not.

use std::ops::Range;

use futures_util::future::join_all;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::operations::Failure;

use super::database::{Database, Fault, State, add, alone, get, serve, start};

const KEYS: Range<i32> = 0..36;

/// Updates every key once a second, on each worker. Returns how many succeeded in the last round.
async fn update_all(workers: &[State], seconds: u32) -> usize {
    let mut succeeded = 0;
    for _ in 0..seconds {
        let updates = workers.iter().flat_map(|state| KEYS.map(move |key| add(state, key, 1)));
        let (results, ()) = tokio::join!(join_all(updates), pass(1.0));
        succeeded = results.into_iter().flatten().count();
    }
    succeeded
}

#[tokio::test(start_paused = true)]
async fn a_storage_that_fails_for_every_key_is_reported_as_failing_until_it_recovers() {
    // The last case is a read-only database.
    for (fault, hits_loads) in [(Fault::Reject, true), (Fault::Hang, true), (Fault::Reject, false)]
    {
        let (state, database) = alone().await;
        database.lock().save_faults.extend(KEYS.map(|key| (key, fault)));
        if hits_loads {
            database.lock().load_faults.extend(KEYS.map(|key| (key, fault)));
        }
        let workers = [state];
        let failures = || workers[0].handle().status().failing;
        update_all(&workers, 1).await;
        assert_eq!(failures(), [], "a short fault is not reported");

        update_all(&workers, 15).await;
        assert_eq!(failures().len(), 4, "{fault:?}");
        assert!(failures()[0].error().starts_with("the storage fails for every key: "));

        database.lock().save_faults.clear();
        database.lock().load_faults.clear();
        assert_eq!(update_all(&workers, 2).await, KEYS.len());
        assert_eq!(failures(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn the_storage_is_broken_once_ten_keys_have_failed_by_its_fault_for_ten_seconds() {
    for (keys, fault, hits_loads, partitions) in [
        (10, Fault::Reject, false, 4),
        (10, Fault::Reject, true, 4),
        (9, Fault::Reject, false, 0),
        (9, Fault::Reject, true, 0),
        (10, Fault::RefuseKey, false, 0),
        (10, Fault::RefuseKey, true, 0),
        (10, Fault::Conflict, false, 0),
    ] {
        println!("{keys} keys, {fault:?}, hits loads: {hits_loads}");
        let (state, database) = alone().await;
        database.lock().is_instant = true;
        database.lock().save_faults.extend(KEYS.map(|key| (key, fault)));
        if hits_loads {
            database.lock().load_faults.extend(KEYS.map(|key| (key, fault)));
        }
        // The last three rounds show that many keys which fail together count as one failure.
        for (pause, count) in [(0.0, 0), (9.9, 0), (0.2, 1), (2.0, 2), (2.0, 3)] {
            pass(pause).await;
            join_all((0..keys).map(|key| add(&state, key, 1))).await;
            pass(0.001).await;
            let counts: Vec<_> =
                state.handle().status().failing.iter().map(Failure::count).collect();
            assert_eq!(counts, vec![count; if count == 0 { 0 } else { partitions }]);
        }
        pass(70.0).await;
        assert_eq!(
            state.handle().status().failing,
            [],
            "a minute without failures must end the report"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_storage_that_breaks_long_after_the_start_is_reported_for_the_partitions_that_stay() {
    let (link, database) = (Server::new().link(), Database::default());
    let state = start(&link, &database, 4);
    pass(400.0).await;
    database.lock().save_faults.extend(KEYS.map(|key| (key, Fault::Reject)));
    let workers = [state];
    update_all(&workers, 15).await;
    assert_eq!(workers[0].handle().status().failing.len(), 4);
    let _second = start(&link, &database, 4);
    pass(15.0).await;
    let status = workers[0].handle().status();
    let failing: Vec<_> = status.failing.iter().map(Failure::partition).collect();
    assert_eq!((failing.len(), failing), (2, status.partitions));
}

#[tokio::test(start_paused = true)]
async fn bad_keys_are_named_in_a_warning_but_not_reported_as_failing_work() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let (state, database) = alone().await;
    database.lock().load_faults.insert(7, Fault::Reject);
    for _ in 0..60 {
        add(&state, 7, 1).await.unwrap_err();
    }
    assert_eq!(log.find("key not loaded").unwrap().fields["key"], "7");
    assert_eq!(state.handle().status().failing, []);

    database.lock().load_faults.extend((10..30).map(|key| (key, Fault::Reject)));
    let workers = [state];
    update_all(&workers, 30).await;
    assert_eq!(workers[0].handle().status().failing, []);
}

#[tokio::test(start_paused = true)]
#[ignore = "long run in virtual time"]
async fn load_balancing_moves_the_keys_of_a_worker_that_has_lost_its_database() {
    let server = Server::new();
    // Each worker has a database of its own, because this test is not about values.
    let workers = [(); 3].map(|()| {
        let config = partitions(6).with_load_balancing();
        serve(join(server.link().with_views(), config), &Database::default())
    });
    pass(30.0).await;
    assert_eq!(update_all(&workers, 30).await, KEYS.len());

    let broken = workers[0].storage();
    broken.lock().load_faults.extend(KEYS.map(|key| (key, Fault::Reject)));
    broken.lock().save_faults.extend(KEYS.map(|key| (key, Fault::Reject)));
    update_all(&workers, 120).await;
    // The worker gets a partition back now and then, to find out whether it has recovered.
    let mut succeeded = 0;
    for _ in 0..300 {
        succeeded += update_all(&workers, 1).await;
    }
    assert!(succeeded * 100 >= 95 * 300 * KEYS.len(), "{succeeded}");
}

#[tokio::test(start_paused = true)]
async fn save_failures_minutes_apart_are_not_reported_as_failing_work() {
    let (state, database) = alone().await;
    database.lock().save_faults.extend(KEYS.map(|key| (key, Fault::Reject)));
    join_all(KEYS.map(|key| add(&state, key, 1))).await;
    pass(400.0).await;
    database.lock().load_faults.insert(1, Fault::Reject);
    get(&state, 1).await.unwrap_err();
    assert_eq!(state.handle().status().failing, []);
    add(&state, 0, 1).await.unwrap_err();
    assert_eq!(state.handle().status().failing, []);
}

#[tokio::test(start_paused = true)]
async fn failed_loads_are_failing_work_only_if_a_key_in_memory_fails_to_load_too() {
    let (state, database) = alone().await;
    // The keys below 1 are read from memory in both rounds.
    for (unreadable, failing) in [(1..=40, 0), (-99..=40, 4)] {
        database.lock().load_faults.extend(unreadable.map(|key| (key, Fault::Reject)));
        for _ in 0..15 {
            tokio::join!(join_all((-99..=40).map(|key| get(&state, key))), pass(1.0));
        }
        assert_eq!(state.handle().status().failing.len(), failing);
    }
}

#[tokio::test(start_paused = true)]
async fn a_readable_key_shows_that_the_storage_works_only_while_it_is_in_use() {
    for (is_in_use, failing) in [(false, 4), (true, 0)] {
        let (state, database) = alone().await;
        get(&state, 100).await.unwrap();
        database.lock().load_faults.extend(KEYS.map(|key| (key, Fault::Reject)));
        let workers = [state];
        for _ in 0..15 {
            update_all(&workers, 1).await;
            if is_in_use {
                // The closure fails, so this update makes no call of the storage.
                workers[0].update(&100, |_| Err::<(), _>(())).await.unwrap().unwrap_err();
            }
        }
        assert_eq!(workers[0].handle().status().failing.len(), failing);
    }
}
