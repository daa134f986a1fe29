//! The length of a slice, and the time between two checks of the runtime's sockets.

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);

/// A set that always has woken futures, and its clock.
struct BusySet {
    slices: TimeSlices,
    now: Instant,
}

impl BusySet {
    fn new() -> Self {
        Self { slices: TimeSlices::default(), now: Instant::ORIGIN }
    }

    /// Runs a slice whose turns spend no budget. Returns how many turns it had.
    fn run_slice(&mut self, waiting: usize, turn: Duration, has_budget: bool) -> (usize, NextPoll) {
        let mut slice = self.slices.begin(self.now, waiting, has_budget);
        let mut turns = 0;
        while !slice.is_over() {
            turns += 1;
            self.now = self.now.saturating_add(turn);
            slice.end_turn(self.now, has_budget);
        }
        (turns, self.slices.end(&slice, self.now))
    }

    /// Returns how long the set works until it asks for a check.
    fn work_until_check(&mut self) -> Duration {
        let began = self.now;
        while self.run_slice(1, MILLISECOND / 10, true).1 == NextPoll::AtOnce {}
        self.now.saturating_duration_since(began)
    }
}

#[test]
fn a_slice_has_one_turn_for_each_waiting_future() {
    assert_eq!(BusySet::new().run_slice(5, Duration::ZERO, true).0, 5);
}

#[test]
fn on_a_paused_clock_a_slice_ends_after_128_turns() {
    assert_eq!(BusySet::new().run_slice(1_000, Duration::ZERO, true).0, 128);
}

#[test]
fn no_turn_begins_after_ten_milliseconds() {
    assert_eq!(BusySet::new().run_slice(1_000, MILLISECOND, true).0, 10);
    assert_eq!(BusySet::new().run_slice(1_000, 50 * MILLISECOND, true).0, 1);
}

#[test]
fn a_spent_budget_ends_the_slice_and_shows_a_backlog_only_in_the_first_turn() {
    let now = Instant::ORIGIN;
    for (earlier_turns, expected) in [(0, Interruption::Backlog), (1, Interruption::PartialBudget)]
    {
        let mut slice = TimeSlices::default().begin(now, 5, true);
        for _ in 0..earlier_turns {
            assert_eq!(slice.end_turn(now, true), None);
        }
        assert_eq!(slice.end_turn(now, false), Some(expected));
        assert!(slice.is_over());
    }
}

#[test]
fn a_turn_that_begins_without_budget_shows_no_backlog() {
    let mut slice = TimeSlices::default().begin(Instant::ORIGIN, 5, false);
    assert_eq!(slice.end_turn(Instant::ORIGIN, false), Some(Interruption::PartialBudget));
}

#[test]
fn after_eight_slices_in_a_row_without_budget_all_futures_get_their_turns() {
    let mut set = BusySet::new();
    for _ in 0..2 {
        let turns: Vec<_> = (0..300).map(|_| set.run_slice(5, Duration::ZERO, false).0).collect();
        assert_eq!(turns[..8], [1; 8]);
        assert_eq!(turns[8..], [5; 292]);
        set.run_slice(5, Duration::ZERO, true);
    }
}

#[test]
fn a_slice_that_began_without_budget_is_followed_by_a_check() {
    assert_eq!(BusySet::new().run_slice(5, Duration::ZERO, true).1, NextPoll::AtOnce);
    assert_eq!(BusySet::new().run_slice(5, Duration::ZERO, false).1, NextPoll::AfterIo);
}

#[test]
fn the_set_works_as_long_as_the_last_check_took_but_from_1_to_100_milliseconds() {
    let mut set = BusySet::new();
    assert_eq!(set.work_until_check(), MILLISECOND);
    for (check, work) in [(30, 30), (600, 100), (0, 1)] {
        set.now = set.now.saturating_add(check * MILLISECOND);
        assert_eq!(set.work_until_check(), work * MILLISECOND, "after a check of {check} ms");
    }
}
