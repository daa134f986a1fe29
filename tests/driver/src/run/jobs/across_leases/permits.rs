//! The deadline and the fencing token of a job's permit.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use n_and_i::{Handle, Owner, Permit};
use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{join, partitions, pass};

use super::{DONE, PARTITIONS, SECOND, one_key_each, options, run_for, spawn_neighbour};

async fn token_of_request(handle: &Handle, key: i32) -> i64 {
    match handle.owner_of(&key).await {
        Ok(Owner::Local(permit)) => permit.token(),
        other => panic!("{key} is not local: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_spans_a_join_may_finish() {
    let server = Server::new();
    let peers = join(server.link(), partitions(PARTITIONS));
    let handle = peers.handle();
    let answers = RefCell::new(Vec::new());
    let job = async |_, (), permit: Permit| {
        pass(19.0).await;
        answers.borrow_mut().push(permit.may_finish());
        DONE
    };
    let options = options(8, SECOND);
    let mut work = pin!(peers.run_jobs(&options, one_key_each, job));
    run_for(12.0, &mut work).await;
    spawn_neighbour(server.link());
    run_for(14.0, &mut work).await;
    assert_eq!(handle.status().partitions.len(), 4);
    assert_eq!(answers.take(), []);

    run_for(10.0, &mut work).await;
    assert_eq!(answers.take(), [true; 7]);
}

#[tokio::test(start_paused = true)]
async fn jobs_and_requests_of_a_partition_keep_one_token_while_the_worker_gains_others() {
    let server = Server::new();
    let neighbours = [(); 2].map(|()| spawn_neighbour(server.link()));
    let peers = join(server.link().with_views(), partitions(PARTITIONS));
    let handle = peers.handle();
    let tokens = RefCell::new(BTreeMap::<i32, BTreeSet<i64>>::new());
    let job = async |key, (), permit: Permit| {
        pass(3.0).await;
        let both = [permit.token(), token_of_request(&handle, key).await];
        tokens.borrow_mut().entry(key).or_default().extend(both);
        DONE
    };
    let options = options(8, SECOND);
    let mut work = pin!(peers.run_jobs(&options, one_key_each, job));
    run_for(30.0, &mut work).await;
    for neighbour in neighbours {
        neighbour.stop();
        run_for(30.0, &mut work).await;
    }

    let tokens = tokens.take();
    assert_eq!(tokens.values().map(BTreeSet::len).collect::<Vec<_>>(), [1; 7], "{tokens:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_from_before_the_loop_fence_off_no_job_and_no_later_request() {
    // After some of these outages the lease has ended, but the worker still keeps its partitions.
    for outage in [0.0, 7.5, 8.0, 8.5, 9.0, 9.5] {
        start_after_requests(outage).await;
    }
}

async fn start_after_requests(outage: f64) {
    let server = Server::new();
    let neighbour = spawn_neighbour(server.link());
    let link = server.link().with_views();
    let peers = join(link.clone(), partitions(PARTITIONS));
    let handle = peers.handle();
    pass(20.0).await;
    let key = handle.status().partitions[0];
    let first = token_of_request(&handle, key).await;
    neighbour.stop();
    pass(20.0).await;
    let greatest = token_of_request(&handle, key).await;
    assert!(greatest > first);
    link.cut_for(outage).await;

    let tokens = RefCell::new(Vec::new());
    let job = async |key, (), permit: Permit| {
        tokens.replace(vec![permit.token(), token_of_request(&handle, key).await]);
        DONE
    };
    let load = |_, skipped| one_key_each(vec![key], skipped);
    run_for(30.0, peers.run_jobs(&options(8, SECOND), load, job)).await;
    let tokens = tokens.take();
    assert!(tokens[0] >= greatest && tokens[0] == tokens[1], "{tokens:?} after {greatest}");
}

#[tokio::test(start_paused = true)]
async fn a_kept_permit_holds_only_its_partition_until_it_is_dropped_or_expires() {
    let server = Server::new();
    let peers = join(server.link(), partitions(PARTITIONS));
    let handle = peers.handle();
    let kept = RefCell::new(BTreeMap::new());
    let job = async |key, (), permit| {
        if key < 2 {
            kept.borrow_mut().entry(key).or_insert(permit);
        }
        DONE
    };
    let options = options(8, SECOND);
    let mut work = pin!(peers.run_jobs(&options, one_key_each, job));
    run_for(30.0, &mut work).await;
    let successor = spawn_neighbour(server.link());
    handle.stop();
    run_for(12.0, &mut work).await;
    assert_eq!(successor.status().partitions, [2, 3, 4, 5, 6]);

    kept.borrow_mut().remove(&1);
    run_for(5.0, &mut work).await;
    assert_eq!(successor.status().partitions, [1, 2, 3, 4, 5, 6]);
    assert!(kept.borrow()[&0].may_finish());

    work.await;
    assert!(!kept.borrow()[&0].may_finish());
    pass(5.0).await;
    assert_eq!(successor.status().partitions.len(), 7);
}
