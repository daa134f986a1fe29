//! Run statistics: task coverage, idle time and time to the first lease.
//!
//! Coverage is the fraction of all tasks that have an owner. When a lease has ended, the event loop
//! reports it to the [`Account`], which adds the lease's fraction of the tasks to each interval
//! that the lease spanned. The cost of a planned membership change is the coverage that is missing
//! between that change and the next one.

use n_and_i::Reason;

use crate::claims::Claim;
use crate::clock::to_f64;
use crate::plan::Planned;

/// Sums over a run, in true time (nanoseconds).
#[derive(Debug)]
pub(crate) struct Account {
    interval: u64,
    /// The share of the tasks that had an owner, by interval.
    served: Vec<f64>,
    changes: Vec<Change>,
    /// The workers' idle time for each reason, indexed like [`Reason::ALL`].
    idle: [u64; Reason::ALL.len()],
    lived: u64,
    first_leases: u64,
    first_lease_waits: u64,
}

/// A planned change of membership.
#[derive(Debug)]
struct Change {
    at: u64,
    what: Planned,
    /// Task coverage integrated over the time until the next change.
    served: f64,
}

impl Account {
    pub(crate) fn new(interval: u64) -> Self {
        Self {
            interval,
            served: Vec::new(),
            changes: Vec::new(),
            idle: [0; Reason::ALL.len()],
            lived: 0,
            first_leases: 0,
            first_lease_waits: 0,
        }
    }

    /// Records a finished lease.
    pub(crate) fn served(&mut self, claim: &Claim) {
        let share = claim.tasks.part();
        self.served_after_changes(claim, share);
        let share = share / to_f64(self.interval);
        let mut from = claim.from;
        while from < claim.until {
            let number = from / self.interval;
            let until = claim.until.min((number + 1) * self.interval);
            let index = usize::try_from(number).unwrap_or(usize::MAX);
            if self.served.len() <= index {
                self.served.resize(index + 1, 0.0);
            }
            self.served[index] += share * to_f64(until - from);
            from = until;
        }
    }

    fn served_after_changes(&mut self, claim: &Claim, share: f64) {
        let mut until = claim.until;
        for change in self.changes.iter_mut().rev() {
            let from = claim.from.max(change.at);
            change.served += share * to_f64(until.saturating_sub(from));
            until = until.min(from);
            if until == claim.from {
                break;
            }
        }
    }

    /// Records a planned membership change.
    pub(crate) fn changes(&mut self, at: u64, what: Planned) {
        self.changes.push(Change { at, what, served: 0.0 });
    }

    /// Returns the mean work lost per change of this kind. The unit is the work of the whole group
    /// in one interval.
    ///
    /// Each change is measured until the next planned change of any kind. The last change has no
    /// next one, so it is measured until `end`, and is left out if `end` is `None`.
    pub(crate) fn lost_per(&self, what: Planned, end: Option<u64>) -> Option<f64> {
        let nexts = self.changes.iter().skip(1).map(|next| next.at).chain(end);
        let followed = self.changes.iter().zip(nexts);
        let mut lost = followed.filter(|(change, _)| change.what == what).map(|(change, next)| {
            (to_f64(next.saturating_sub(change.at)) - change.served) / to_f64(self.interval)
        });
        let first = lost.next()?;
        let (sum, count) = lost.fold((first, 1.0), |(sum, count), lost| (sum + lost, count + 1.0));
        Some(sum / count)
    }

    /// Records a worker's idle time.
    pub(crate) fn idle(&mut self, reason: Reason, span: u64) {
        if let Some(index) = Reason::ALL.iter().position(|known| *known == reason) {
            self.idle[index] += span;
        }
    }

    /// Records a worker's wait for its first lease.
    pub(crate) fn first_lease(&mut self, wait: u64) {
        self.first_leases += 1;
        self.first_lease_waits += wait;
    }

    /// Records a worker's lifetime.
    pub(crate) fn lived(&mut self, span: u64) {
        self.lived += span;
    }

    pub(crate) fn worker_intervals(&self) -> u64 {
        self.lived / self.interval
    }

    /// Returns the mean and the minimum coverage per interval. Leaves out the first `skipped`
    /// intervals, and counts only intervals that are complete at `end`.
    pub(crate) fn share(&self, end: u64, skipped: u64) -> (f64, f64) {
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        let whole = usize::try_from(end / self.interval).unwrap_or(usize::MAX);
        let share = |index| self.served.get(index).map_or(0.0, |share: &f64| share.min(1.0));
        let shares = (skipped..whole).map(share);
        let count = to_f64(u64::try_from(whole.saturating_sub(skipped)).unwrap_or(u64::MAX));
        if count == 0.0 {
            return (0.0, 0.0);
        }
        (shares.clone().sum::<f64>() / count, shares.fold(1.0, f64::min))
    }

    /// How long a worker waited for its first lease, in intervals, on average.
    pub(crate) fn first_lease_wait(&self) -> Option<f64> {
        let count = to_f64(self.first_leases);
        if count > 0.0 {
            Some(to_f64(self.first_lease_waits) / count / to_f64(self.interval))
        } else {
            None
        }
    }

    /// Returns the worker-intervals spent idle for each reason. Omits the reasons that never
    /// occurred.
    pub(crate) fn idle_by_reason(&self) -> Vec<(Reason, f64)> {
        let sums = Reason::ALL.iter().zip(self.idle).filter(|(_, span)| *span > 0);
        sums.map(|(reason, span)| (*reason, to_f64(span) / to_f64(self.interval))).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use n_and_i_core::{Pair, Share};

    use super::*;
    use crate::tasks::Tasks;

    /// Returns a claim on half of the tasks.
    fn claim(from: u64, until: u64) -> Claim {
        let interval = Duration::from_nanos(100);
        let pair = Pair::new(0, 2).unwrap();
        let share = Share::new(pair, pair);
        let tasks = Tasks::Pair(pair);
        let worker = 0;
        let life = 1;
        let stage = 1;
        let token = None;
        let drain_until = 0;
        Claim { worker, life, share, tasks, stage, token, interval, from, until, drain_until }
    }

    fn is_close(a: Option<f64>, b: f64) -> bool {
        a.is_some_and(|a| (a - b).abs() < 1e-9)
    }

    #[test]
    fn the_served_share_is_summed_per_interval() {
        let mut account = Account::new(100);
        account.served(&claim(150, 300));
        account.served(&claim(200, 400));
        let close = |(mean, least): (f64, f64), expected: (f64, f64)| {
            assert!((mean - expected.0).abs() < 1e-9 && (least - expected.1).abs() < 1e-9);
        };
        // The coverage of the four intervals is 0, 0.25, 1 and 0.5.
        close(account.share(400, 0), (1.75 / 4.0, 0.0));
        close(account.share(499, 2), (0.75, 0.5));
        close(account.share(100, 1), (0.0, 0.0));
    }

    #[test]
    fn lost_work_is_attributed_to_the_latest_membership_change() {
        let mut account = Account::new(100);
        account.changes(100, Planned::Join);
        assert_eq!(account.lost_per(Planned::Join, None), None);
        assert!(is_close(account.lost_per(Planned::Join, Some(150)), 0.5));
        account.served(&claim(50, 150));
        account.changes(300, Planned::Leave);
        // This lease begins before the first change and ends after the second.
        account.served(&claim(0, 350));
        account.changes(400, Planned::Join);
        account.changes(500, Planned::Leave);
        account.served(&claim(450, 450));
        assert!(is_close(account.lost_per(Planned::Leave, None), 0.75));
        assert!(is_close(
            account.lost_per(Planned::Join, None),
            f64::midpoint(2.0 - 0.25 - 1.0, 1.0)
        ));
        assert_eq!(account.lost_per(Planned::Restart, None), None);
    }
}
