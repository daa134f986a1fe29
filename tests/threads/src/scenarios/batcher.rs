//! A batch answers in parts, as that of `PostgresStorage` does after it was split.

use std::future::poll_fn;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use n_and_i::batcher::{Batcher, Pending};
use shuttle::future::spawn_local as spawn;

use crate::clock::{ends_within, up_to};
use crate::scheduler::{one_in, preempt};
use crate::search::{expect, search};

#[test]
fn a_cancelled_call_does_not_stall_the_other_callers() {
    search(10_000, batcher);
}

async fn batcher() {
    let batcher = Arc::new(Batcher::new(fastrand::usize(1..=2), fastrand::usize(2..=6)));
    let calls = (0..6).map(|_| {
        let batcher = Arc::clone(&batcher);
        spawn(async move {
            let call = batcher.call((), answer_one_by_one);
            let gives_up = one_in(5);
            let has_ended = ends_within(if gives_up { 1 } else { 60 }, call).await;
            expect(has_ended || gives_up, "a batched call is prompt");
        })
    });
    join_all(calls).await;
}

async fn answer_one_by_one(batch: Vec<Pending<(), ()>>) {
    for ((), response) in batch {
        let mut query = spawn(up_to(1));
        let reply = poll_fn(|cx| {
            let polled = query.poll_unpin(cx);
            // The reply may arrive while the batch is still being polled.
            preempt();
            polled
        });
        reply.await.unwrap();
        response.send(()).ok();
    }
}
