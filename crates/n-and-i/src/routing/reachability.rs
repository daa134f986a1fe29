//! What code that forwards requests needs besides lookups: the worker's own id, and a way to report
//! failed attempts.

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::Worker;
use n_and_i_core::partitions::worker::Peer;

use crate::worker::Handle;

impl Handle {
    /// Returns the id under which other workers' lookups [name this worker](Peer::id).
    ///
    /// An address can pass to another process, even to one that belongs to another group. So when
    /// you forward a request, send the id of the intended [`Peer`] with it. The receiver should
    /// compare that id with its own, and refuse the request if they differ.
    ///
    /// Returns `None` before the driver has first run, and if the registry does not record owners,
    /// which is the case with pairs. In both cases, no lookup can return this worker.
    ///
    /// Once the worker has an id, the id never changes, so you may cache it. It stays the same
    /// during a [move between registries](crate::Moved), after the registry loses data, and after
    /// the worker stops.
    pub fn worker_id(&self) -> Option<WorkerId> {
        self.hub.with_worker(|worker| Worker::id(worker)).flatten()
    }

    /// Records that a request could not be delivered to a peer, because connecting to its address
    /// failed or a different worker answered there.
    ///
    /// Record every such attempt. The failures that a crash or a deployment causes do not raise a
    /// false alarm, because the worker reports a peer only if attempts keep failing for four
    /// intervals while that peer keeps renewing its lease. The worker then logs a warning, and
    /// `n-and-i inspect` shows the address.
    ///
    /// This does not affect lookups, which still return the peer.
    pub fn record_unreachable(&self, peer: &Peer) {
        self.hub.record_unreachable(peer);
    }

    /// Records that a peer has answered at its address. Any response from that peer counts, even an
    /// error or a refusal to serve the key.
    ///
    /// This clears the peer's [failed attempts](Self::record_unreachable), and any warning about
    /// them.
    ///
    /// Call this for every response. It is cheap: unless an attempt has failed recently, it only
    /// reads one atomic variable.
    #[inline]
    pub fn record_reachable(&self, peer: &Peer) {
        self.hub.record_reachable(peer);
    }
}
