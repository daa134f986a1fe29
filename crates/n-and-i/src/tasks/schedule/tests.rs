use super::*;

const PERIOD: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Drives a schedule against a database in which some partitions are bad.
struct Bench {
    schedule: LoadSchedule,
    now: Instant,
    owned: Batch,
    bad: Batch,
    /// How long a failing call takes.
    latency: Duration,
    calls: Vec<Batch>,
    /// The partitions with a reported failure since their last load.
    failing: Batch,
}

impl Bench {
    /// Creates a worker that owns `count` partitions. Every call that includes a `bad` one fails.
    fn new(count: i32, bad: impl IntoIterator<Item = i32>) -> Self {
        Self {
            schedule: LoadSchedule::new(Instant::ORIGIN, PERIOD),
            now: Instant::ORIGIN,
            owned: (0..count).collect(),
            bad: bad.into_iter().collect(),
            latency: Duration::ZERO,
            calls: Vec::new(),
            failing: Batch::new(),
        }
    }

    /// Makes the next call. Returns its partitions, and those that it reports as failing.
    fn call(&mut self, requests: &[&Batch]) -> (Batch, Batch) {
        let call = self.schedule.poll_call(self.now, &self.owned, requests).expect("a call");
        assert!(!call.partitions.is_empty() && call.partitions.is_subset(&self.owned));
        let mut reported = Batch::new();
        if call.partitions.is_disjoint(&self.bad) {
            self.schedule.handle_success(self.now, &call, &self.owned);
            self.failing = &self.failing - &call.partitions;
        } else {
            self.now = self.now.saturating_add(self.latency);
            reported = self.schedule.handle_failure(self.now, &call);
            self.failing.extend(&reported);
        }
        self.calls.push(call.partitions.clone());
        (call.partitions, reported)
    }

    /// Runs the next round, and returns its calls.
    fn round(&mut self) -> Vec<Batch> {
        self.now = self.now.max(self.schedule.due());
        self.calls.clear();
        let mut reported = Batch::new();
        while self.schedule.due() <= self.now {
            for partition in self.call(&[]).1 {
                assert!(reported.insert(partition), "partition {partition} is reported twice");
            }
        }
        let failures = self.calls.iter().filter(|call| !call.is_disjoint(&self.bad));
        assert!(failures.count() <= 16);
        self.calls.clone()
    }

    /// Runs rounds until only the bad partitions fail, and returns how many that took.
    fn settle(&mut self) -> usize {
        let is_settled = |_: &usize| {
            self.round();
            self.failing == self.bad
        };
        (1..200).find(is_settled).expect("the search ends")
    }

    /// Returns the seconds until the next call is due.
    fn pause(&self) -> u64 {
        self.schedule.due().saturating_duration_since(self.now).as_secs()
    }

    fn healthy(&self) -> Batch {
        &self.owned - &self.bad
    }
}

#[test]
fn all_partitions_are_loaded_in_one_call_when_none_fails() {
    let mut bench = Bench::new(63, []);
    assert!(bench.schedule.poll_call(bench.now, &bench.owned, &[]).is_none());
    assert_eq!(bench.round(), [bench.owned.clone()]);
    assert_eq!(bench.pause(), 10);
}

#[test]
fn bisection_isolates_one_failing_partition_in_one_pass_unless_it_is_probed_first() {
    for count in [2, 3, 63, 64] {
        let rounds: usize = (0..count).map(|bad| Bench::new(count, [bad]).settle()).sum();
        assert_eq!(rounds, count.unsigned_abs() as usize + 1, "{count} partitions");
    }
    let mut bench = Bench::new(16_384, [16_383]);
    assert_eq!(bench.settle(), 1);
    assert!(bench.calls.len() <= 3 + 2 * 14);
}

#[test]
fn bisection_isolates_any_set_of_failing_partitions() {
    for bits in 0..1 << 9 {
        let mut bench = Bench::new(9, (0..9).filter(|partition| bits >> partition & 1 == 1));
        assert!(bench.settle() <= 9, "{:?}", bench.bad);
    }
    assert!(Bench::new(63, [3, 30, 60]).settle() <= 2);
    assert!(Bench::new(251, 0..125).settle() <= 3);
}

#[test]
fn failing_partitions_are_loaded_separately_until_each_is_repaired() {
    let mut bench = Bench::new(63, [3, 60]);
    bench.settle();
    for pause in [2, 4, 8, 10, 10] {
        assert_eq!(bench.round(), [bench.healthy(), [60].into(), [3].into()]);
        assert_eq!(bench.pause(), pause);
    }
    bench.bad.remove(&60);
    assert_eq!(bench.settle(), 1);
    assert_eq!(bench.round(), [bench.healthy(), [3].into()]);
    bench.bad.clear();
    assert_eq!(bench.settle(), 1);
    assert_eq!(bench.round(), [bench.owned.clone()]);
}

#[test]
fn each_of_many_failing_partitions_is_eventually_retried() {
    let mut bench = Bench::new(63, 0..40);
    for _ in 0..20 {
        bench.round();
    }
    let calls: BTreeSet<_> = (0..3).flat_map(|_| bench.round()).collect();
    assert!((0..40).all(|partition| calls.contains(&Batch::from([partition]))));
}

#[test]
fn a_repaired_partition_loads_even_if_all_others_fail() {
    let mut bench = Bench::new(4, [0]);
    bench.settle();
    bench.bad = [1, 2, 3].into();
    assert!(bench.settle() <= 4);
}

#[test]
fn an_outage_costs_two_calls_per_backoff_step_and_one_call_ends_it() {
    for latency in [Duration::ZERO, TIMEOUT] {
        let mut bench = Bench { latency, ..Bench::new(63, 0..63) };
        for pause in [1, 2, 4, 8, 10, 10, 10] {
            let sizes: Vec<_> = bench.round().iter().map(Batch::len).collect();
            assert_eq!((sizes, bench.pause()), (vec![63, 1], pause));
        }
        bench.bad.clear();
        assert_eq!(bench.round(), [bench.owned.clone()]);
    }
}

#[test]
fn a_new_failure_is_retried_after_a_second_however_long_an_earlier_one_lasted() {
    let all: Batch = (0..8).collect();
    let (none, one) = (Batch::new(), Batch::from([3]));
    // Each case has the partitions that are still bad after an outage, and those that fail next.
    for (still_bad, next_bad) in [(&one, &all), (&none, &all), (&none, &one)] {
        let mut bench = Bench::new(8, []);
        for bad in [&one, &one, &one, &all, &all, &all, still_bad, next_bad] {
            bench.bad.clone_from(bad);
            bench.round();
        }
        assert_eq!(bench.pause(), 1, "{still_bad:?}, then {next_bad:?}");
    }
}

#[test]
fn an_outage_that_ends_before_the_probe_needs_no_bisection() {
    let mut bench = Bench { latency: TIMEOUT, ..Bench::new(63, 0..63) };
    bench.now = bench.schedule.due();
    bench.call(&[]);
    bench.bad.clear();
    assert_eq!(bench.round().iter().map(Batch::len).collect::<Vec<_>>(), [1, 62]);
    assert_eq!(bench.pause(), 10);
}

#[test]
fn an_outage_stops_the_bisection_and_is_reported_for_all_partitions() {
    let mut bench = Bench::new(251, [7]);
    bench.now = bench.schedule.due();
    for _ in 0..4 {
        bench.call(&[]);
    }
    bench.bad = bench.owned.clone();
    bench.round();
    for _ in 0..5 {
        bench.failing.clear();
        assert_eq!(bench.round().len(), 2);
        assert_eq!(bench.failing, bench.owned);
    }
    bench.bad.clear();
    assert_eq!(bench.settle(), 1);
}

#[test]
fn each_task_reload_makes_only_one_loader_call_for_a_hanging_partition() {
    let mut bench = Bench { latency: TIMEOUT, ..Bench::new(63, [7]) };
    assert_eq!(bench.round().len(), 3);
    for _ in 0..7 {
        assert_eq!(bench.round().iter().filter(|call| call.contains(&7)).count(), 1);
    }
    assert_eq!(bench.round(), [bench.healthy(), [7].into()]);
}

#[test]
fn a_failing_partition_is_forgotten_when_lost_and_loaded_separately_when_gained() {
    let mut bench = Bench::new(8, [3, 20]);
    bench.round();
    bench.round();
    bench.owned.remove(&3);
    assert_eq!(bench.round(), [bench.healthy()]);
    bench.owned.insert(20);
    bench.call(&[&[20].into()]);
    assert_eq!(bench.pause(), 1);
    assert_eq!(bench.round(), [bench.healthy(), [20].into()]);
}

#[test]
fn a_reload_ends_when_the_worker_loses_all_its_partitions() {
    let mut bench = Bench::new(8, [3]);
    bench.now = bench.schedule.due();
    bench.call(&[]);
    assert!(bench.schedule.poll_call(bench.now, &Batch::new(), &[]).is_none());
    assert!(bench.pause() > 0);
}

#[test]
fn reload_requests_share_a_call_unless_their_partition_has_been_failing() {
    let mut bench = Bench::new(8, [3]);
    bench.settle();
    let all = bench.owned.clone();
    let one = Batch::from([1]);
    let bad = Batch::from([3]);
    assert_eq!(bench.call(&[&one, &bad, &[2].into()]).0, [1, 2].into());
    assert_eq!(bench.call(&[&bad, &one]).0, bad);
    assert_eq!(bench.call(&[&all]).0, bench.healthy());
}

#[test]
fn requested_reloads_alternate_with_the_calls_of_a_bisection() {
    let mut bench = Bench::new(63, [7]);
    bench.now = bench.schedule.due();
    bench.owned.insert(100);
    let request = Batch::from([100]);
    while bench.schedule.due() <= bench.now {
        assert_ne!(bench.call(&[&request]).0, request);
        assert_eq!(bench.call(&[&request]).0, request);
    }
    assert_eq!(bench.failing, bench.bad);
}

#[test]
fn a_requested_reload_that_fails_during_a_full_reload_is_retried_after_it() {
    let mut bench = Bench::new(8, 0..9);
    bench.now = bench.schedule.due();
    bench.call(&[]);
    bench.owned.insert(8);
    bench.call(&[&[8].into()]);
    bench.bad.clear();
    bench.round();
    assert_eq!(bench.pause(), 1);
    assert_eq!(bench.round(), [bench.owned.clone()]);
}

#[test]
fn reload_requests_that_keep_failing_do_not_starve_the_bisection() {
    let mut bench = Bench { latency: Duration::from_secs(2), ..Bench::new(63, [7]) };
    let all = bench.owned.clone();
    for _ in 0..60 {
        bench.call(&[&all]);
        bench.now = bench.now.saturating_add(Duration::from_millis(100));
    }
    assert_eq!(bench.schedule.suspects, [bench.bad]);
}
