//! When a poll of the set ends.

use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::runtime::Runtime;

struct WithoutBudget;

impl Runtime for WithoutBudget {
    fn sleep(&self, _: Duration) -> impl Future<Output = ()> + Send {
        pending()
    }
}

#[test]
fn only_overdue_futures_exceed_the_turns_of_one_poll() {
    const OVERDUE: usize = Budget::POLLS + 10;
    let time = Time::of(&Arc::new(WithoutBudget));
    let mut set = FairSet::new(&time);
    for _ in 0..OVERDUE {
        set.push(ready(()));
        let key = set.push(ready(()));
        set.put_first(key);
    }
    let mut cx = Context::from_waker(Waker::noop());
    assert_eq!(set.poll_turns(&mut cx, drop), OVERDUE);
    assert_eq!(set.poll_turns(&mut cx, drop), Budget::POLLS);
}
