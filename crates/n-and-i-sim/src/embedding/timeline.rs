//! Keeps the events of a case, and selects the few that explain a failure.
//!
//! A period of faults has hundreds of events, and the latest ones are rarely the cause of a
//! failure. So if a failure concerns one task, its timeline shows the task's last two writers, what
//! has happened to those two processes, and only a few other events.

use super::ledger::{Tenure, seconds};

/// The maximum number of events that a failure about the whole group shows.
const GROUP_LINES: usize = 12;
/// The maximum number of events that a failure about one task shows for each [`Subject`].
const SUBJECT_LINES: usize = 3;

/// The events of a case, oldest first.
#[derive(Default)]
pub(super) struct Timeline(Vec<Event>);

/// Whom an event concerns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Group,
    Process(usize),
    Task(usize),
}

#[derive(Clone)]
struct Event {
    at: u64,
    subject: Subject,
    text: String,
}

impl Timeline {
    pub(super) fn push(&mut self, at: u64, subject: Subject, text: String) {
        self.0.push(Event { at, subject, text });
    }

    /// Returns the lines for a failure at `now` that concerns no single task.
    pub(super) fn of_group(&self, now: u64) -> Vec<String> {
        lines(self.latest(GROUP_LINES, |subject| !matches!(subject, Subject::Task(_))), now)
    }

    /// Returns the lines for a failure at `now` that concerns this task.
    pub(super) fn of_task(
        &self,
        now: u64,
        task: usize,
        name: &str,
        tenures: &[Tenure],
    ) -> Vec<String> {
        // Show the last three series of writes. A case of two owners needs them all: the old
        // owner's writes, the successor's, and the old owner's late write.
        let tenures = &tenures[tenures.len().saturating_sub(3)..];
        let mut subjects = vec![Subject::Group, Subject::Task(task)];
        subjects
            .extend(tenures.iter().rev().take(2).map(|tenure| Subject::Process(tenure.process)));
        let mut events = Vec::new();
        for wanted in subjects {
            events.extend(self.latest(SUBJECT_LINES, |subject| subject == wanted));
        }
        for &Tenure { process, token, from, until } in tenures {
            let end =
                if until > from { format!(" until {}", seconds(until)) } else { String::new() };
            let text = format!("process {process} writes to {name}{end}, with token {token}");
            events.push(Event { at: from, subject: Subject::Task(task), text });
        }
        lines(events, now)
    }

    fn latest(&self, count: usize, is_wanted: impl Fn(Subject) -> bool) -> Vec<Event> {
        let wanted = self.0.iter().rev().filter(|event| is_wanted(event.subject));
        let mut events: Vec<_> = wanted.take(count).cloned().collect();
        events.reverse();
        events
    }
}

fn lines(mut events: Vec<Event>, now: u64) -> Vec<String> {
    events.push(Event { at: now, subject: Subject::Group, text: "the check fails".to_owned() });
    events.sort_by_key(|event| event.at);
    events.iter().map(|event| format!("{:>12}  {}", seconds(event.at), event.text)).collect()
}
