//! The worker's interface for code that forwards requests to other workers: this worker's id, and
//! which peers cannot be reached.
//!
//! That code records the outcome of each attempt here. The [directory](super::directory) keeps the
//! peers whose latest attempt has failed as `suspects`, and decides when one of them runs at an
//! unreachable address.

use super::Worker;
use super::directory::Peer;
use crate::time::Instant;
use crate::worker_id::WorkerId;

impl Worker {
    /// Returns the id under which other workers' lookups [name this worker](Peer::id), or `None`
    /// for a [gateway](Self::gateway).
    pub fn id(&self) -> Option<WorkerId> {
        self.directory.local_id()
    }

    /// Records that a request could not be delivered to a peer: no connection to its address came
    /// about, or another worker answered there. Poll the outputs afterwards, because the worker may
    /// ask the store whether the peer is still alive.
    ///
    /// Record every such attempt. A peer that has crashed soon loses its partitions, and is not
    /// reported. One that keeps renewing its lease at an unreachable address is reported as
    /// [`PeerUnreachable`](super::Diagnostic::PeerUnreachable).
    pub fn record_unreachable(&mut self, now: Instant, peer: &Peer) {
        self.now = self.now.max(now);
        self.directory.handle_failed_attempt(self.now, peer);
    }

    /// Records that a peer has answered at its address, whatever the answer was. Returns whether
    /// the peer had been reported as unreachable. An output then takes that back, so wake the loop
    /// that polls.
    pub fn record_reachable(&mut self, peer: &Peer) -> bool {
        let was_unreachable = self.directory.suspects.handle_answer(peer);
        self.report_reachability();
        was_unreachable
    }

    /// Returns whether the worker remembers a peer whose latest attempt has failed. While it is
    /// false, [`record_reachable`](Self::record_reachable) does nothing. So a caller that keeps a
    /// copy of this flag outside its lock need not lock the worker for each successful request.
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
