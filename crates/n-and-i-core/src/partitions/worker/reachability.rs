//! The worker's interface for code that forwards requests to other workers: this worker's id, and
//! which peers cannot be reached.
//!
//! The forwarding code records the outcome of each attempt here. The [directory](super::directory)
//! keeps the peers that the latest attempt failed to reach as `suspects`, and decides whether such
//! a peer is running at an unreachable address.

use super::Worker;
use super::directory::Peer;
use crate::time::Instant;
use crate::worker_id::WorkerId;

impl Worker {
    /// Returns this worker's id, which other workers see as [`Peer::id`] in their lookups. Returns
    /// `None` for a [gateway](Self::gateway).
    pub fn id(&self) -> Option<WorkerId> {
        self.directory.local_id()
    }

    /// Records that a request could not be delivered to a peer, because connecting to its address
    /// failed or a different worker answered there. Poll the outputs afterwards, because the worker
    /// may ask the store whether the peer is still alive.
    ///
    /// Record every such failure. A peer that has crashed is not reported, because it soon loses
    /// its partitions. A peer that keeps renewing its lease at an unreachable address is reported
    /// as [`PeerUnreachable`](super::Diagnostic::PeerUnreachable).
    pub fn record_unreachable(&mut self, now: Instant, peer: &Peer) {
        self.now = self.now.max(now);
        self.directory.handle_failed_attempt(self.now, peer);
    }

    /// Records that a peer has answered at its address, whatever the answer was.
    ///
    /// Returns `true` if the peer had been reported as unreachable. In that case, the worker has
    /// queued a diagnostic that withdraws the report, so wake the loop that polls the outputs.
    pub fn record_reachable(&mut self, peer: &Peer) -> bool {
        let was_unreachable = self.directory.suspects.handle_answer(peer);
        self.report_reachability();
        was_unreachable
    }

    /// Returns whether the worker remembers any peer that the latest attempt failed to reach.
    ///
    /// While this is false, [`record_reachable`](Self::record_reachable) does nothing. So if you
    /// keep a copy of this flag outside the worker's lock, you can avoid taking the lock for every
    /// successful request.
    pub fn has_failed_attempts(&self) -> bool {
        !self.directory.suspects.is_empty()
    }

    /// Forgets the peers that nobody has tried to reach for a long time.
    pub(super) fn expire_failed_attempts(&mut self, now: Instant) {
        self.directory.suspects.handle_timeout(now);
        self.report_reachability();
    }

    /// Passes changes in the set of unreachable peers on to the caller, and to the worker's note.
    pub(super) fn report_reachability(&mut self) {
        let mut has_changed = false;
        while let Some(diagnostic) = self.directory.suspects.poll_diagnostic() {
            self.report(diagnostic);
            has_changed = true;
        }
        if has_changed {
            self.placer.set_unreachable(self.directory.suspects.unreachable().map(Peer::id));
        }
    }
}
