//! The limiter's rules, one by one.

use super::*;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A limiter with a clock.
struct Subject {
    limiter: Limiter<()>,
    now: Instant,
    running: Vec<Call>,
    refused: usize,
}

impl Subject {
    fn with_loads(count: usize) -> Self {
        let mut subject =
            Self { limiter: Limiter::new(), now: Instant::ORIGIN, running: Vec::new(), refused: 0 };
        subject.add(count);
        subject
    }

    fn add(&mut self, count: usize) {
        for _ in 0..count {
            self.limiter.enqueue(self.now, Operation::Load, ());
            self.pass(0);
        }
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now.saturating_add(Duration::from_millis(millis));
        while let Some(verdict) = self.limiter.poll(self.now, TIMEOUT, Operation::Load) {
            match verdict {
                Verdict::Start((), call) => self.running.push(call),
                Verdict::Refuse(()) => self.refused += 1,
            }
        }
    }

    fn end_oldest(&mut self, end: CallEnd) {
        self.limiter.handle_end(self.now, TIMEOUT, self.running.remove(0), end);
    }

    /// Ends all running calls after this time, and returns how many start in their place.
    fn round(&mut self, millis: u64, end: CallEnd) -> usize {
        self.now = self.now.saturating_add(Duration::from_millis(millis));
        for _ in 0..1_000 {
            self.limiter.enqueue(self.now, Operation::Load, ());
        }
        for call in std::mem::take(&mut self.running) {
            self.limiter.handle_end(self.now, TIMEOUT, call, end);
            self.pass(0);
        }
        self.running.len()
    }
}

#[test]
fn the_concurrency_limit_rises_on_fast_calls_and_falls_on_slow_ones() {
    let mut subject = Subject::with_loads(1_000);
    assert_eq!(subject.running.len(), 50);
    assert_eq!([(); 4].map(|()| subject.round(100, CallEnd::Succeeded)), [100, 200, 400, 800]);
    assert_eq!(subject.round(100, CallEnd::Other), 800);
    assert!(subject.round(3_000, CallEnd::Succeeded) <= 51);
    assert_eq!([(); 3].map(|()| subject.round(10_000, CallEnd::TimedOut)), [12, 4, 4]);
    assert_eq!([(); 2].map(|()| subject.round(6_000, CallEnd::Succeeded)), [5, 6]);
    assert_eq!([(); 2].map(|()| subject.round(100, CallEnd::Succeeded)), [12, 24]);
}

#[test]
fn the_concurrency_limit_rises_on_slow_storage_until_latency_grows() {
    let mut subject = Subject::with_loads(1_000);
    subject.round(600, CallEnd::Succeeded);
    assert!(subject.round(600, CallEnd::Succeeded) > 150);
    assert!(subject.round(1_200, CallEnd::Succeeded) < 150);
}

#[test]
fn the_concurrency_limit_rises_while_no_call_returns_even_after_it_was_lowered() {
    let mut subject = Subject::with_loads(1_000);
    for (millis, running) in [(999, 50), (1, 75), (1_000, 112)] {
        subject.pass(millis);
        assert_eq!(subject.running.len(), running);
    }
    assert_eq!(subject.round(10_000, CallEnd::TimedOut), 12);
    // The overload refuses the calls that still wait, so new ones must ask for the added places.
    subject.pass(2_000);
    subject.add(100);
    subject.pass(1_000);
    assert_eq!(subject.running.len(), 18);
}

#[test]
fn a_timeout_lowers_the_limit_unless_a_later_call_was_answered_quickly() {
    for (latency, limit) in [(5_000, 50), (5_001, 12)] {
        let mut subject = Subject::with_loads(1);
        let hanging = subject.running.remove(0);
        subject.pass(100);
        subject.add(1);
        subject.pass(latency);
        subject.end_oldest(CallEnd::Succeeded);
        subject.pass(9_900 - latency);
        subject.limiter.handle_end(subject.now, TIMEOUT, hanging, CallEnd::TimedOut);
        subject.add(100);
        assert_eq!(subject.running.len(), limit);
    }
}

#[test]
fn a_lowered_limit_returns_to_fifty_even_with_one_call_at_a_time() {
    let mut subject = Subject::with_loads(1);
    subject.pass(10_000);
    subject.end_oldest(CallEnd::TimedOut);
    for _ in 0..100 {
        subject.add(1);
        subject.pass(10);
        subject.end_oldest(CallEnd::Succeeded);
    }
    // The time without calls does not count towards a stall, which would raise the limit.
    subject.pass(900);
    subject.add(100);
    subject.pass(900);
    assert_eq!(subject.running.len(), 50);
}

#[test]
fn with_a_fixed_limit_a_stall_starts_no_more_calls_and_delays_no_refusal() {
    let mut subject = Subject::with_loads(51);
    subject.limiter.fixed_limit = NonZeroUsize::new(50);
    subject.pass(500);
    subject.add(30);
    for (millis, refused) in [(500, 0), (8_999, 0), (1, 31)] {
        subject.pass(millis);
        assert_eq!((subject.running.len(), subject.refused), (50, refused));
    }
}

#[test]
fn calls_may_queue_longer_in_a_burst_than_under_sustained_overload() {
    let mut subject = Subject::with_loads(51);
    subject.limiter.fixed_limit = NonZeroUsize::new(50);
    subject.pass(8_000);
    subject.add(1);
    subject.pass(1_500);
    subject.add(1);
    assert_eq!(subject.refused, 0);
    subject.pass(500);
    assert_eq!(subject.refused, 2);
    subject.pass(500);
    assert_eq!(subject.refused, 3);

    subject.add(1);
    subject.pass(4_000);
    assert_eq!(subject.refused, 3, "the queue was empty in between");
}

#[test]
fn load_shedding_starts_only_after_several_slow_calls_in_a_row_are_abandoned() {
    use CallEnd::{Abandoned, Succeeded};

    let cases = [
        (5_000, [Succeeded, Abandoned, Abandoned, Abandoned, Abandoned], 4),
        (4_999, [Succeeded, Abandoned, Abandoned, Abandoned, Abandoned], 0),
        (5_000, [Abandoned, Abandoned, Abandoned, Succeeded, Abandoned], 0),
    ];
    for (millis, ends, refused) in cases {
        let mut subject = Subject::with_loads(0);
        subject.limiter.fixed_limit = NonZeroUsize::new(1);
        subject.add(9);
        // All calls but the first spend this time in the queue, which counts too.
        subject.pass(millis);
        for end in ends {
            let call = subject.running.pop().unwrap();
            subject.limiter.handle_end(subject.now, TIMEOUT, call, end);
            subject.pass(0);
        }
        assert_eq!(subject.refused, refused);
    }
}

#[test]
fn calls_abandoned_during_a_single_stall_do_not_start_load_shedding() {
    let mut subject = Subject::with_loads(1_000);
    subject.round(6_000, CallEnd::Abandoned);
    assert_eq!(subject.refused, 0);
    subject.round(100, CallEnd::Abandoned);
    assert!(subject.refused > 0, "the calls after the stall are too late as well");
}

#[test]
fn a_timeout_is_attributed_to_its_key_only_if_another_storage_call_succeeds() {
    let mut subject = Subject::with_loads(3);
    subject.pass(10_000);
    let Subject { mut limiter, now, running, .. } = subject;
    assert!(!limiter.is_key_to_blame(running[0]));
    limiter.handle_end(now, TIMEOUT, running[0], CallEnd::TimedOut);
    assert!(!limiter.is_key_to_blame(running[1]));
    limiter.handle_end(now, TIMEOUT, running[2], CallEnd::Succeeded);
    assert!(limiter.is_key_to_blame(running[1]));
}
