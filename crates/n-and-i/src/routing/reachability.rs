//! What code that forwards requests needs besides lookups: the worker's own id, and a way to report
//! failed attempts.

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::Worker;
use n_and_i_core::partitions::worker::Peer;

use crate::worker::Handle;

impl Handle {
    /// Returns the id under which other workers' lookups [name this worker](Peer::id).
    ///
    /// An address can pass to another process, even to one of another group. So send the id of the
    /// intended [`Peer`] with a forwarded request, and let the receiver refuse any but its own.
    ///
    /// It is `None` until the driver has first run, and if the registry records no owners, as with
    /// pairs. No lookup can name the worker then. Once there is an id it never changes, so you may
    /// keep it: it is the same during a [move between registries](crate::Moved), after data loss,
    /// and after the stop.
    pub fn worker_id(&self) -> Option<WorkerId> {
        self.hub.with_worker(|worker| Worker::id(worker)).flatten()
    }

    /// Records that a request could not be delivered to a peer: no connection to its address came
    /// about, or another worker answered there.
    ///
    /// Record every such attempt: the failures that a crash or a deployment causes raise no false
    /// alarm. The worker logs a warning, and `n-and-i inspect` names the address, only if attempts
    /// keep failing while the peer goes on renewing for four intervals. Lookups still return the
    /// peer.
    pub fn record_unreachable(&self, peer: &Peer) {
        self.hub.record_unreachable(peer);
    }

    /// Records that a peer has answered at its address, even with an error or a refusal of the key.
    /// That clears the peer's [failed attempts](Self::record_unreachable), and any warning about
    /// them.
    ///
    /// Call it for every response. Unless an attempt has failed recently, it only reads one atomic.
    #[inline]
    pub fn record_reachable(&self, peer: &Peer) {
        self.hub.record_reachable(peer);
    }
}
