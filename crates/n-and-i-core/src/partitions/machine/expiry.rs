//! Times the leases of other workers, because the registry's clock is not trusted to expire them.
//!
//! The registry numbers its answers. A lease counts from when its request was sent, so when this
//! worker receives answer N, every lease from answer N or earlier has already begun. One lease
//! later by this worker's clock, they have all expired. The worker then reports N as the expiry
//! watermark, and the registry evicts the workers that have had no later answer.
//!
//! A group with other terms under the same name is timed likewise. Each refusal carries a
//! fingerprint of that group's data, which changes with every renewal. Once the fingerprint has
//! been the same for a lease, the worker may take the name over.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::partitions::messages::{Request, Seen};
use crate::time::Instant;

/// How many answers are timed per lease at most, which bounds their queue. Skipping an answer only
/// delays the watermark, which is safe.
const SAMPLES_PER_LEASE: u32 = 16;

/// Tracks which leases have certainly expired, in this group (rule 4 in `rules/partitions.md`) and
/// in a conflicting group (rule 10).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct ExpiryTracker {
    /// The length of a lease in this group.
    lease: Duration,
    /// A sample of the answers' numbers with their arrival times, oldest first. The watermark has
    /// not reached these yet.
    answers: VecDeque<(u64, Instant)>,
    /// Every lease renewed by this answer or an earlier one has expired.
    watermark: Option<u64>,
    /// The fingerprint of the conflicting group, and since when it has been unchanged.
    conflict: Option<(Seen, Instant)>,
    /// The length of the longest lease that may still be running. After a refusal, this covers the
    /// conflicting group's leases too. They run on even if the registry loses that group's data and
    /// admits this worker.
    longest_lease: Duration,
}

impl ExpiryTracker {
    pub(super) const fn new(lease: Duration) -> Self {
        Self {
            lease,
            answers: VecDeque::new(),
            watermark: None,
            conflict: None,
            longest_lease: lease,
        }
    }

    /// Returns when the watermark can next advance, or `None` if no answer is being timed.
    pub(super) fn next_advance(&self) -> Option<Instant> {
        self.answers.front().map(|&(_, at)| at.saturating_add(self.wait()))
    }

    /// Returns the latest sampled answer that had arrived by `time`, or else the watermark. A
    /// worker that waits to replace a member sends this number, to ask whether some member has not
    /// renewed since and may have crashed.
    pub(super) fn latest_answer_by(&self, time: Instant) -> Option<u64> {
        let sample = self.answers.iter().rfind(|&&(_, at)| at <= time);
        sample.map(|&(number, _)| number).or(self.watermark)
    }

    /// Starts timing an answer, unless it follows the previous sample too closely.
    pub(super) fn record_answer(&mut self, now: Instant, number: u64) {
        let spacing = self.lease / SAMPLES_PER_LEASE;
        if self.answers.back().is_none_or(|&(_, at)| now.saturating_duration_since(at) >= spacing) {
            self.answers.push_back((number, now));
        }
    }

    /// Raises the watermark to the latest sampled answer whose leases have all expired.
    pub(super) fn advance_watermark(&mut self, now: Instant) {
        let wait = self.wait();
        while let Some(&(number, at)) = self.answers.front()
            && now.saturating_duration_since(at) >= wait
        {
            self.watermark = Some(number);
            // This wait has also outlasted the leases of any conflicting group from before the
            // answer. From now on, only this group's leases matter.
            self.longest_lease = self.lease;
            self.answers.pop_front();
        }
    }

    /// Forgets all answers, whose numbers mean nothing outside their era.
    pub(super) fn reset_watermark(&mut self) {
        self.watermark = None;
        self.answers.clear();
    }

    /// Records a refusal by a conflicting group whose leases last `lease`. Returns when its leases
    /// will have expired if its fingerprint stays the same.
    pub(super) fn record_conflict(
        &mut self,
        now: Instant,
        fingerprint: Seen,
        lease: Duration,
    ) -> Instant {
        let since = match self.conflict {
            Some((previous, since)) if previous == fingerprint => since,
            _ => now,
        };
        self.conflict = Some((fingerprint, since));
        self.longest_lease = self.longest_lease.max(lease);
        // The answers so far were numbered by the table of the worker's own group, which is gone.
        self.reset_watermark();
        since.saturating_add(self.wait())
    }

    /// Forgets the conflicting group, because the registry no longer refuses the worker.
    pub(super) const fn clear_conflict(&mut self) {
        self.conflict = None;
    }

    /// Fills in the watermark as `over`. If a conflicting group's leases have expired, also fills
    /// in its fingerprint as `silent`, which asks to take the name over.
    pub(super) fn write_to(&self, request: &mut Request, sent_at: Instant) {
        request.over = self.watermark.unwrap_or(0);
        request.silent = match self.conflict {
            Some((fingerprint, since))
                if sent_at.saturating_duration_since(since) >= self.wait() =>
            {
                Some(fingerprint)
            }
            _ => None,
        };
    }

    /// Returns how long a running lease can last, allowing for clock drift of one part in 64.
    fn wait(&self) -> Duration {
        self.longest_lease + self.longest_lease / 64
    }
}
