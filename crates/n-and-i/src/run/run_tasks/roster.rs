//! Reconciles a partition's runs with its loaded tasks, as a pure state machine.
//!
//! | state | the task is changed | is removed | its run ends | the timer fires |
//! |---|---|---|---|---|
//! | `Running` | `Stopping` | `Stopping` | `Waiting` | |
//! | `Stopping` | | | `Running` if the task is listed, else forgotten | the run is cancelled |
//! | `Waiting` | `Running` | forgotten | | `Running` |
//!
//! With a rate limit, a task is `Queued` before each `Running`, until its turn comes.
//!
//! Only the end of a run leads out of the first two rows, so the runs of a key never overlap.

use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use n_and_i_core::Instant;

use crate::run::backoff::{Backoff, with_jitter};

/// The tasks of one partition, from one load.
pub(super) struct List<K, V> {
    tasks: BTreeMap<K, V>,
    /// The further values of keys that were loaded more than once.
    duplicates: BTreeMap<K, Vec<V>>,
}

impl<K: Ord + Clone, V: PartialEq> List<K, V> {
    pub(super) fn new() -> Self {
        Self { tasks: BTreeMap::new(), duplicates: BTreeMap::new() }
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        match self.tasks.entry(key) {
            MapEntry::Vacant(entry) => _ = entry.insert(value),
            MapEntry::Occupied(entry) => {
                self.duplicates.entry(entry.key().clone()).or_default().push(value);
            }
        }
    }

    pub(super) fn task_count(&self) -> usize {
        self.tasks.len()
    }

    /// Returns one of the keys that were loaded more than once.
    pub(super) fn duplicate(&self) -> Option<&K> {
        self.duplicates.keys().next()
    }

    /// Any value of a duplicate counts, so that the order of the rows restarts nothing.
    fn contains(&self, (key, value): &(K, V)) -> bool {
        self.tasks.get(key) == Some(value)
            || self.duplicates.get(key).is_some_and(|values| values.contains(value))
    }
}

#[derive(PartialEq, Debug)]
pub(super) enum Output<K, V> {
    Start(Arc<(K, V)>),
    /// The task is removed or changed. Its run, if any, must return by this deadline.
    Stop(K, Instant),
    /// The run has missed its deadline.
    Cancel(K),
}

pub(super) struct Roster<K, V> {
    entries: BTreeMap<K, Entry<K, V>>,
    timers: BTreeSet<(Instant, K)>,
    /// The tasks that wait for their turn, oldest first. `None` without a rate limit.
    queue: Option<BTreeSet<(Instant, K)>>,
    outputs: VecDeque<Output<K, V>>,
    time_to_finish: Duration,
    jitter_seed: u32,
}

struct Entry<K, V> {
    /// What the latest load says, or `None` if the task is removed.
    listed: Option<Arc<(K, V)>>,
    state: State,
    backoff: Backoff,
}

#[derive(Clone, Copy)]
enum State {
    Queued { since: Instant },
    Running { since: Instant },
    Stopping { until: Instant },
    Waiting { until: Instant },
}

impl<K: Ord + Clone, V: PartialEq> Roster<K, V> {
    pub(super) fn new(time_to_finish: Duration, jitter_seed: u32, is_paced: bool) -> Self {
        let (entries, timers, outputs) = Default::default();
        Self {
            entries,
            timers,
            queue: is_paced.then(BTreeSet::new),
            outputs,
            time_to_finish,
            jitter_seed,
        }
    }

    pub(super) fn poll_output(&mut self) -> Option<Output<K, V>> {
        self.outputs.pop_front()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.timers.first().map(|&(time, _)| time)
    }

    pub(super) fn wants_turn(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| !queue.is_empty())
    }

    /// Starts the task that has been queued for longest.
    pub(super) fn handle_turn(&mut self, now: Instant) {
        let Some((_, key)) = self.queue.as_mut().and_then(BTreeSet::pop_first) else { return };
        if let Some(Entry { listed: Some(task), state, .. }) = self.entries.get_mut(&key) {
            *state = State::Running { since: now };
            self.outputs.push_back(Output::Start(Arc::clone(task)));
        }
    }

    pub(super) fn handle_list(&mut self, now: Instant, list: List<K, V>) {
        let listed = self.entries.values_mut().map(|entry| &mut entry.listed);
        let outdated: Vec<_> =
            listed.filter_map(|task| task.take_if(|task| !list.contains(task))).collect();
        for (key, _) in outdated.iter().map(Arc::as_ref) {
            // A queued task keeps its place when its value changes, or it might never start.
            let state = self.entries.get(key).map(|entry| entry.state);
            if !(matches!(state, Some(State::Queued { .. })) && list.tasks.contains_key(key)) {
                self.stop(now, key);
            }
        }
        for task in list.tasks {
            match self.entries.get_mut(&task.0) {
                Some(entry) => _ = entry.listed.get_or_insert_with(|| Arc::new(task)),
                None => self.start(now, Arc::new(task), Backoff::default()),
            }
        }
    }

    /// A run has ended and was dropped. Returns the backoff, if it ended without being told to.
    pub(super) fn handle_end(&mut self, now: Instant, key: &K) -> Option<Duration> {
        let entry = self.entries.get_mut(key)?;
        match entry.state {
            State::Running { since } => {
                entry.backoff.ran_for(now.saturating_duration_since(since));
                let delay = entry.backoff.next_delay();
                let until = now.saturating_add(with_jitter(delay, self.jitter_seed));
                self.jitter_seed = self.jitter_seed.wrapping_add(1);
                entry.state = State::Waiting { until };
                self.timers.insert((until, key.clone()));
                Some(delay)
            }
            State::Stopping { until } => {
                self.timers.remove(&(until, key.clone()));
                let next = self.entries.remove(key)?.listed?;
                self.start(now, next, Backoff::default());
                None
            }
            State::Queued { .. } | State::Waiting { .. } => None,
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        while self.poll_timeout().is_some_and(|time| time <= now)
            && let Some((_, key)) = self.timers.pop_first()
        {
            match self.entries.get(&key) {
                Some(Entry { state: State::Waiting { .. }, listed: Some(task), backoff }) => {
                    self.start(now, Arc::clone(task), *backoff);
                }
                _ => self.outputs.push_back(Output::Cancel(key)),
            }
        }
    }

    /// The partition's lease has ended, so nothing starts again. Runs that are stopping keep their deadlines.
    pub(super) fn handle_close(&mut self) {
        self.outputs.retain(|output| !matches!(output, Output::Start(_)));
        self.entries.clear();
        self.queue = None;
    }

    fn start(&mut self, now: Instant, task: Arc<(K, V)>, backoff: Backoff) {
        let state = if let Some(queue) = &mut self.queue {
            queue.insert((now, task.0.clone()));
            State::Queued { since: now }
        } else {
            self.outputs.push_back(Output::Start(Arc::clone(&task)));
            State::Running { since: now }
        };
        self.entries.insert(task.0.clone(), Entry { listed: Some(task), state, backoff });
    }

    fn stop(&mut self, now: Instant, key: &K) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let deadline = now.saturating_add(self.time_to_finish);
        match entry.state {
            State::Running { .. } => {
                entry.state = State::Stopping { until: deadline };
                self.timers.insert((deadline, key.clone()));
            }
            State::Waiting { until } => {
                self.timers.remove(&(until, key.clone()));
                self.entries.remove(key);
            }
            State::Queued { since } => {
                if let Some(queue) = &mut self.queue {
                    queue.remove(&(since, key.clone()));
                }
                self.entries.remove(key);
            }
            State::Stopping { .. } => return,
        }
        self.outputs.push_back(Output::Stop(key.clone(), deadline));
    }
}
