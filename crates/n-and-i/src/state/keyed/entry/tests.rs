//! The orders of events that only threads can produce, and the size of an idle key.

use super::*;

/// An entry whose values and versions are numbers, and whose callers are letters.
struct Key {
    entry: KeyEntry<u32, u32, char>,
    effects: Effects<u32, u32, char>,
}

/// A capital letter stands for a call that has been cancelled.
impl Waiter for char {
    fn is_waiting(&self) -> bool {
        self.is_lowercase()
    }
}

impl Key {
    /// Returns a key with one user, whose value 10 is stored as version 1.
    fn loaded() -> Self {
        let mut key = Self { entry: KeyEntry::new(), effects: Effects::new() };
        key.entry.add_user();
        assert_eq!(key.start_job(), Job::Load { is_alone: false });
        key.end_job(JobOutcome::Loaded(10, 1));
        key
    }

    /// Makes an update that adds one to the newest value.
    fn increment(&mut self, caller: char) {
        let value = self.entry.begin_edit().unwrap();
        self.end_edit(Some(value + 1), caller);
    }

    fn end_edit(&mut self, change: Option<u32>, caller: char) {
        self.entry.end_edit(change, caller, &mut self.effects);
    }

    fn start_job(&mut self) -> Job<u32, u32> {
        assert!(self.schedule());
        assert!(!self.schedule());
        self.entry.start_job(&mut self.effects).unwrap()
    }

    fn schedule(&mut self) -> bool {
        self.entry.schedule(&mut self.effects).is_some()
    }

    fn end_job(&mut self, outcome: JobOutcome<u32, u32>) -> Option<Duration> {
        self.entry.end_job(outcome, &mut self.effects)
    }

    /// Takes the answers so far, each as the caller's letter and its result.
    fn answers(&mut self) -> Vec<String> {
        let describe = |(caller, answer): (char, Result<(), StateError>)| match answer {
            Ok(()) => format!("{caller} ok"),
            Err(error) if error.may_be_stored() => format!("{caller} unknown"),
            Err(_) => format!("{caller} failed"),
        };
        self.effects.answers.drain(..).map(describe).collect()
    }
}

/// Returns the outcome of a save that may or may not have been stored.
fn ambiguous() -> JobOutcome<u32, u32> {
    JobOutcome::Failed(StateError::lease_ended_during_save())
}

#[test]
fn a_save_includes_all_updates_made_before_it_starts() {
    let mut key = Key::loaded();
    key.increment('a');
    key.increment('b');
    assert_eq!(key.start_job(), Job::Save { value: 12, previous: 10, from: 1 });
    key.increment('c');
    assert!(!key.schedule());
    assert_eq!(key.entry.stored(), Some(&10));

    key.end_job(JobOutcome::Saved(2));
    assert_eq!(key.answers(), ["a ok", "b ok"]);
    assert_eq!(key.entry.stored(), Some(&12));
    assert_eq!(key.start_job(), Job::Save { value: 13, previous: 12, from: 2 });
}

#[test]
fn a_second_edit_of_a_key_waits_until_the_first_ends() {
    let mut key = Key::loaded();
    assert_eq!(key.entry.begin_edit(), Some(10));
    assert_eq!(key.entry.begin_edit(), None);
    key.entry.block('b');
    key.end_edit(Some(11), 'a');
    assert_eq!(key.answers(), ["b ok"]);
    assert_eq!(key.entry.begin_edit(), Some(11));
}

#[test]
fn a_finished_edit_wakes_one_waiter_and_the_next_if_that_one_is_cancelled() {
    let mut key = Key::loaded();
    key.entry.begin_edit();
    for caller in ['B', 'c', 'd', 'e'] {
        key.entry.add_user();
        key.entry.block(caller);
    }
    key.end_edit(Some(11), 'a');
    assert_eq!(key.answers(), ["B ok", "c ok"]);
    key.entry.remove_user(&mut key.effects);
    assert_eq!(key.answers(), ["d ok"]);
}

#[test]
fn a_save_is_skipped_only_if_no_caller_awaits_it_and_no_edit_has_read_its_value() {
    for is_seen in [false, true] {
        let mut key = Key::loaded();
        key.increment('A');
        assert!(key.schedule());
        if is_seen {
            assert_eq!(key.entry.begin_edit(), Some(11));
        }
        assert_eq!(key.entry.start_job(&mut key.effects).is_some(), is_seen);
        assert_eq!(key.entry.stored(), Some(&10));
    }
}

#[test]
fn a_refused_save_keeps_the_stored_value_and_fails_the_edit_based_on_the_unsaved_one() {
    let mut key = Key::loaded();
    key.increment('a');
    assert!(key.schedule());
    assert_eq!(key.entry.begin_edit(), Some(11));
    assert_eq!(key.end_job(JobOutcome::Refused(StateError::Overloaded)), None);
    key.end_edit(Some(12), 'b');
    assert_eq!(key.answers(), ["a failed", "b failed"]);
    assert!(!key.schedule());
    assert_eq!(key.entry.begin_edit(), Some(10));
}

#[test]
fn a_value_marked_outdated_during_an_edit_is_reloaded_only_after_the_edit_is_saved() {
    let mut key = Key::loaded();
    key.entry.begin_edit();
    key.entry.mark_outdated();
    assert!(!key.schedule());
    assert_eq!(key.entry.stored(), None);
    key.end_edit(Some(11), 'a');
    assert_eq!(key.start_job(), Job::Save { value: 11, previous: 10, from: 1 });
    key.end_job(JobOutcome::Saved(2));
    assert_eq!(key.start_job(), Job::Load { is_alone: false });
}

#[test]
fn an_edit_based_on_an_unsaved_value_is_saved_after_that_value() {
    let mut key = Key::loaded();
    key.increment('a');
    key.start_job();
    assert_eq!(key.entry.begin_edit(), Some(11));
    key.end_job(JobOutcome::Saved(2));
    assert!(!key.schedule());
    key.end_edit(Some(12), 'b');
    assert_eq!(key.start_job(), Job::Save { value: 12, previous: 11, from: 2 });
}

#[test]
fn an_edit_based_on_a_value_whose_save_failed_fails_even_after_a_reload() {
    let mut key = Key::loaded();
    key.increment('a');
    key.start_job();
    assert_eq!(key.entry.begin_edit(), Some(11));
    key.entry.block('c');
    key.end_job(ambiguous());
    assert_eq!(key.answers(), ["a unknown"]);
    key.end_job(JobOutcome::BackedOff);
    assert_eq!(key.start_job(), Job::Load { is_alone: false });
    key.end_job(JobOutcome::Loaded(10, 1));

    key.end_edit(Some(12), 'b');
    assert_eq!(key.answers(), ["c ok", "b failed"]);
    assert!(!key.schedule());
    assert_eq!(key.entry.begin_edit(), Some(10));
}

#[test]
fn abandoning_a_key_returns_an_error_to_every_waiting_caller() {
    let mut key = Key::loaded();
    key.increment('a');
    key.start_job();
    key.increment('b');
    key.entry.block('c');
    key.entry.abandon(0, &mut key.effects);
    assert_eq!(key.answers(), ["c failed", "a unknown", "b failed"]);
}

#[test]
fn the_backoff_of_failed_saves_is_reset_by_a_successful_save_but_not_by_a_load() {
    let mut key = Key::loaded();
    for millis in [50, 100, 200, 400, 800, 1000, 1000] {
        key.increment('a');
        key.start_job();
        assert_eq!(key.end_job(ambiguous()), Some(Duration::from_millis(millis)));
        assert!(!key.schedule());
        key.end_job(JobOutcome::BackedOff);
        key.start_job();
        key.end_job(JobOutcome::Loaded(10, 1));
        assert!(!key.schedule());
    }
    for (outcome, millis) in [(JobOutcome::Saved(2), None), (ambiguous(), Some(50))] {
        key.increment('a');
        key.start_job();
        assert_eq!(key.end_job(outcome), millis.map(Duration::from_millis));
    }
}

#[test]
fn a_key_whose_callers_were_cancelled_during_the_backoff_becomes_idle() {
    let mut key = Key::loaded();
    key.increment('a');
    key.start_job();
    key.end_job(ambiguous());
    key.entry.block('b');
    key.entry.remove_user(&mut key.effects);
    assert!(!key.entry.is_idle());
    key.end_job(JobOutcome::BackedOff);
    assert!(!key.schedule());
    assert!(key.entry.is_idle());
}

#[test]
fn an_idle_key_takes_four_words() {
    assert!(size_of::<KeyEntry<std::sync::Arc<u8>, usize, char>>() <= 4 * size_of::<usize>());
}
