//! Decides from successive views when to send a command, and when it has taken effect. Does no I/O.
//!
//! The command line never talks to the worker. It writes a command into the store, and the worker
//! finds it there. The store can lose that command, so each view is checked for it, and a missing
//! command is sent again.

use n_and_i::partitions::{Command, PartitionSet, Phase, View, ViewRequest, WorkerView};
use n_and_i::{ServerTime, WorkerId};
use n_and_i_core::partitions::placement::Summary;

/// What the operator asks for.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Action {
    Drain,
    /// Drains the worker even if it is the last one, or if the other workers have no room for its
    /// partitions.
    ForceDrain,
    Resume,
}

/// What to do next, given the latest view. The text in a variant is printed after the worker's
/// name, with which it forms a sentence.
#[derive(PartialEq, Debug)]
pub(super) enum Step {
    Send(ViewRequest),
    Wait(String),
    Done(String),
    Fail(&'static str),
}

const LAST: &str =
    "is the last worker in service, so draining it stops all work. Use --force to do that";
const NO_ROOM: &str = "cannot be drained, because the other workers' partition limits would leave \
    some partitions without an owner. Start another worker first, or use --force";
const IGNORED: &str = "renews its lease but ignores the command. If the group has moved, \
    run the command at its new location. See docs/operations/reconfiguring.md";
const PENDING: &str = "has not obeyed yet";
const GONE: &str = "has left the group or was evicted before it obeyed";
const OVERRIDDEN: &str = "has since received the opposite command";

/// The state of one command.
pub(super) struct Progress {
    worker: WorkerId,
    action: Action,
    /// The stamp (the id) that the store gave our command, once it has accepted the command.
    sent: Option<u64>,
    has_obeyed: bool,
    /// The time since which every view has shown the worker renewing its lease, although it should
    /// already have obeyed the command.
    ignores_since: Option<ServerTime>,
    /// Every partition that the worker was seen to own.
    owned: PartitionSet,
}

impl Progress {
    pub(super) const fn new(worker: WorkerId, action: Action) -> Self {
        Self {
            worker,
            action,
            sent: None,
            has_obeyed: false,
            ignores_since: None,
            owned: PartitionSet::new(),
        }
    }

    /// Records that the request of [`Step::Send`] was accepted.
    pub(super) const fn accepted(&mut self, stamp: u64) {
        // This may be a command that we have sent again after the store lost its data. In that
        // case, a worker that had already drained appears as a member again while it reclaims its
        // partitions. Reset `has_obeyed`, or we would conclude that someone else has resumed the
        // worker.
        self.sent = Some(stamp);
        self.has_obeyed = false;
    }

    pub(super) fn next(&mut self, view: &View) -> Step {
        let drain = self.action != Action::Resume;
        let ignores_since = self.ignores_since.take().unwrap_or(view.last_request);
        let Some(worker) = view.workers.iter().find(|worker| worker.id == self.worker) else {
            return self.without_worker(view);
        };
        self.owned = self.owned.iter().chain(worker.partitions.iter()).collect();
        // If the store loses data, our command may disappear or be replaced by an earlier one. So
        // ignore a stored command that is older than the one we sent.
        let is_current = |command: &Command| self.sent.is_some_and(|sent| command.stamp >= sent);
        let Some(command) = worker.command.filter(is_current) else {
            if self.action == Action::Drain && is_in_service(worker) && !self.has_successor(view) {
                return self.without_successor(view);
            }
            if self.action == Action::Drain
                && !worker.partitions.is_empty()
                && self.lacks_room(view)
            {
                return Step::Fail(NO_ROOM);
            }
            let era = view.era;
            let expected = view.command_stamp;
            return Step::Send(ViewRequest::Command { era, expected, worker: worker.id, drain });
        };
        let obeys = is_in_service(worker) != drain;
        if command.drain != drain || (self.has_obeyed && !obeys) {
            return Step::Fail(OVERRIDDEN);
        }
        self.has_obeyed = obeys;
        match (obeys, drain) {
            (false, _) if worker.is_silent => Step::Wait("is silent".into()),
            (false, true) if is_overdue(view, command) => self.while_ignored(view, ignores_since),
            (false, _) => Step::Wait(PENDING.into()),
            (true, false) => Step::Done("is in service".into()),
            (true, true) if worker.partitions.is_empty() => self.after_release(view),
            (true, true) => Step::Wait(format!("still drains partitions {}", worker.partitions)),
        }
    }

    /// Decides what to do while the worker renews its lease, but has not obeyed an overdue command.
    ///
    /// A worker that was stalled receives the command late, and obeys only with its next request.
    /// So this waits for one more interval before it fails.
    fn while_ignored(&mut self, view: &View, since: ServerTime) -> Step {
        self.ignores_since = Some(since);
        if is_active_after(view, since.as_micros(), 1) {
            Step::Fail(IGNORED)
        } else {
            Step::Wait(PENDING.into())
        }
    }

    /// Decides what to do if no other worker can currently take over the partitions.
    ///
    /// If the other workers are silent, or the store is recovering from data loss, it is not yet
    /// clear whether this worker is the last one. Waiting settles that, because a silent worker
    /// soon renews or is evicted, and a recovery soon ends.
    fn without_successor(&self, view: &View) -> Step {
        let has_lost_data = self.sent.is_some() && !view.unknown.is_empty();
        if has_lost_data || self.candidates(view).next().is_some() {
            Step::Wait("was not sent the command, because the other workers are silent".into())
        } else {
            Step::Fail(LAST)
        }
    }

    fn without_worker(&self, view: &View) -> Step {
        if !view.unknown.is_empty() {
            Step::Wait("has not returned since the server lost its data".into())
        } else if self.has_obeyed {
            self.after_release(view)
        } else {
            Step::Fail(GONE)
        }
    }

    fn after_release(&self, view: &View) -> Step {
        let is_unowned =
            |&partition: &u16| view.free.contains(partition) || view.unknown.contains(partition);
        let unowned: PartitionSet = self.owned.iter().filter(is_unowned).collect();
        let waiting = format!("is drained, and partitions {unowned} have no owner");
        if self.owned.is_empty() {
            Step::Done("is drained, and had no partitions".into())
        } else if unowned.is_empty() {
            Step::Done(format!("is drained, and partitions {} have moved", self.owned))
        } else if self.action == Action::ForceDrain
            && (!self.has_successor(view) || self.lacks_room(view))
        {
            Step::Done(waiting)
        } else {
            Step::Wait(waiting)
        }
    }

    fn has_successor(&self, view: &View) -> bool {
        self.candidates(view).any(|other| !other.is_silent)
    }

    /// Returns whether the limits of the other workers would leave partitions unowned.
    fn lacks_room(&self, view: &View) -> bool {
        let summary = Summary::of(view);
        let limit = |id| summary.workers.iter().find(|worker| worker.id == id)?.max_partitions;
        let limits = self.candidates(view).map(|other| limit(other.id).map_or(u64::MAX, u64::from));
        let limits: Vec<_> = limits.collect();
        let capacity = match limits.iter().min() {
            None => return false,
            // Without a load-balancing plan, all workers get equal shares, so the lowest limit
            // applies to each of them.
            Some(lowest) if !summary.is_planned => lowest.saturating_mul(limits.len() as u64),
            Some(_) => limits.into_iter().fold(0, u64::saturating_add),
        };
        capacity < view.terms.partitions.into()
    }

    /// Returns the other workers that are in service and not about to drain.
    ///
    /// Commands are stored by compare-and-set. So if two workers are drained concurrently, the
    /// later drain sees the earlier one's command here, and does not count on that worker.
    fn candidates<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a WorkerView> {
        view.workers.iter().filter(move |other| {
            let will_drain =
                other.command.is_some_and(|command| command.drain && !is_overdue(view, command));
            other.id != self.worker && is_in_service(other) && !will_drain
        })
    }
}

fn is_in_service(worker: &WorkerView) -> bool {
    matches!(worker.phase, Phase::Member | Phase::Standby)
}

/// Returns whether any worker with a live lease must have received the command by now. That is the
/// case once the group's latest request is more than three intervals newer than the command.
fn is_overdue(view: &View, command: Command) -> bool {
    is_active_after(view, command.stamp, 3)
}

fn is_active_after(view: &View, micros: u64, intervals: u64) -> bool {
    let millis = view.last_request.as_micros().saturating_sub(micros) / 1_000;
    millis > intervals * u64::from(view.terms.interval_millis)
}

#[cfg(test)]
mod tests {
    use n_and_i::partitions::ViewReply;
    use n_and_i::{Config, LeaseStore, Partitions};
    use n_and_i_test_support::Server;
    use n_and_i_test_support::paused::{join, partitions, pass};

    use super::*;

    /// Returns the view of two settled workers, with an interval of five seconds.
    async fn settled(config: Config<Partitions>) -> View {
        let registry = Server::new().registry();
        for _ in 0..2 {
            let mut peers = join(registry.clone(), config.clone());
            tokio::spawn(async move { while peers.next().await.is_some() {} });
        }
        pass(60.0).await;
        match registry.execute_view(config.group(), ViewRequest::Read).await {
            Ok(ViewReply::View(view)) => *view,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_needs_force_if_the_other_workers_would_exceed_max_partitions() {
        for config in [partitions(4), partitions(4).with_load_balancing()] {
            let view = settled(config.with_max_partitions(3).unwrap()).await;
            let first_step = |action| Progress::new(view.workers[0].id, action).next(&view);
            assert_eq!(first_step(Action::Drain), Step::Fail(NO_ROOM));
            assert!(matches!(first_step(Action::ForceDrain), Step::Send(_)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_data_loss_a_drain_waits_before_deciding_that_its_worker_is_the_last() {
        let mut view = settled(partitions(4)).await;
        let mut progress = Progress::new(view.workers[0].id, Action::Drain);
        progress.accepted(1);
        view.unknown = view.workers.pop().unwrap().partitions;
        assert!(matches!(progress.next(&view), Step::Wait(_)));
        view.free = std::mem::replace(&mut view.unknown, PartitionSet::new());
        assert_eq!(progress.next(&view), Step::Fail(LAST));
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_fails_if_the_worker_keeps_renewing_its_lease_but_ignores_the_command() {
        let mut view = settled(partitions(4)).await;
        let stamp = view.at.as_micros();
        view.workers[0].command = Some(Command { stamp, drain: true });
        let mut progress = Progress::new(view.workers[0].id, Action::Drain);
        progress.accepted(stamp);
        let failure = (0..60).find(|seconds| {
            view.last_request = ServerTime::from_micros(stamp + seconds * 1_000_000);
            progress.next(&view) == Step::Fail(IGNORED)
        });
        assert_eq!(failure, Some(22));
    }
}
