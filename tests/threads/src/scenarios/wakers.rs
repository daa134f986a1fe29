//! Other threads wake the tasks of `run_tasks`: before, during and after their turns, and when they
//! have ended.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use n_and_i::{BoxError, Task, TaskSource};
use shuttle::future::spawn_local as spawn;
use std_on_shuttle::SWITCHES_IN_WAKERS;

use crate::clock::{TICK, ends_within, up_to};
use crate::group::{churn, job, partitions};
use crate::scheduler::preempt;
use crate::search::{expect, search};

#[test]
fn no_wake_from_another_thread_is_lost() {
    SWITCHES_IN_WAKERS.set(Some(0));
    search(40, wakers);
    assert_ne!(SWITCHES_IN_WAKERS.take(), Some(0), "`std` no longer recognizes the wakers' lock");
}

async fn wakers() {
    churn(partitions, async |worker, peers| {
        let source = TaskSource::new(async |keys: Vec<i32>| {
            Ok::<_, BoxError>(keys.into_iter().map(|key| (key, ())))
        });
        let work = peers.run_tasks(source, async move |task: Task<i32>| {
            while task.is_live() {
                expect(ends_within(1, reply_from_another_thread()).await, "a wake is prompt");
                job(worker, *task.key()).await;
                task.pause(TICK * 3).await;
            }
            Ok::<_, BoxError>(())
        });
        expect(work.await.is_ok(), "the work succeeds");
    })
    .await;
}

/// Waits for a thread that replies at once, and later uses the waker again.
async fn reply_from_another_thread() {
    let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let has_replied = Rc::new(Cell::new(false));
    let reply = Rc::clone(&has_replied);
    spawn(async move {
        reply.set(true);
        waker.wake_by_ref();
        up_to(8).await;
        waker.wake();
    });
    poll_fn(|_| {
        let polled = if has_replied.get() { Poll::Ready(()) } else { Poll::Pending };
        preempt();
        polled
    })
    .await;
}
