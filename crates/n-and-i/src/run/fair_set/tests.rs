//! A stale key or waker does not reach the future that has taken its place.

use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use super::*;
use crate::runtime::Runtime;

struct WithoutTimers;

impl Runtime for WithoutTimers {
    fn sleep(&self, _: Duration) -> impl Future<Output = ()> + Send {
        pending()
    }
}

#[test]
fn a_stale_key_or_waker_does_not_reach_the_next_future() {
    let stale_waker = RefCell::new(Waker::noop().clone());
    let completes = poll_fn(|cx| {
        stale_waker.replace(cx.waker().clone());
        Poll::Ready(())
    });
    let polls = Cell::new(0);
    let waits = poll_fn(|_| {
        polls.set(polls.get() + 1);
        Poll::Pending
    });
    let mut cx = Context::from_waker(Waker::noop());
    let mut set = FairSet::new(&Time::of(&Arc::new(WithoutTimers)));
    let stale = set.push(completes.left_future());
    set.poll_turns(&mut cx, drop);
    let successor = set.push(waits.right_future());
    assert_eq!(successor.index(), stale.index());
    set.poll_turns(&mut cx, drop);

    stale_waker.borrow().wake_by_ref();
    assert!(!set.poll_turns(&mut cx, drop));
    assert_eq!(set.poll_now(stale), None);
    assert!(set.remove(stale).is_none());
    assert_eq!(polls.get(), 1);
    assert!(set.remove(successor).is_some());
}
