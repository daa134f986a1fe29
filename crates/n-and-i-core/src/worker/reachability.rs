//! The worker's interface for forwarders: who it is, and which peers they cannot reach.
//!
//! Code that forwards requests records each attempt here. The [directory](super::directory) decides
//! when failed attempts mean that a peer runs at an unreachable address.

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
    /// about, or another worker answered there. Like a lookup, it may start a refresh.
    ///
    /// Record every such attempt. The worker tells a crash from a lasting fault, and reports only
    /// the latter, as [`PeerUnreachable`](super::Diagnostic::PeerUnreachable).
    pub fn record_unreachable(&mut self, now: Instant, peer: &Peer) {
        self.now = self.now.max(now);
        self.directory.handle_failed_attempt(self.now, peer);
    }

    /// Records that a peer has answered at its address, whatever the answer was. Returns whether
    /// that causes an output: then wake the loop that polls.
    pub fn record_reachable(&mut self, peer: &Peer) -> bool {
        let was_unreachable = self.directory.suspects.handle_answer(peer);
        self.report_reachability();
        was_unreachable
    }

    /// Returns whether the latest attempt to reach any peer has failed. While it is false,
    /// [`record_reachable`](Self::record_reachable) does nothing, so a caller can skip its lock.
    pub fn has_failed_attempts(&self) -> bool {
        !self.directory.suspects.is_empty()
    }

    /// Forgets the peers that nobody has tried to reach for a long time.
    pub(super) fn expire_failed_attempts(&mut self, now: Instant) {
        self.directory.suspects.handle_timeout(now);
        self.report_reachability();
    }

    /// Passes changes in the set of unreachable peers on to the caller, and to the worker's note,
    /// the line of text that it publishes for the rest of the group.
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
