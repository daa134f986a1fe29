//! The values that the worker returns to its caller.

use alloc::string::String;
use alloc::vec::Vec;

use super::directory::Peer;
use super::holds::Hold;
use super::steering::DrainStep;
use crate::partitions::{self, PartitionSet, Reason, Request, ViewRequest};
use crate::placement;
use crate::time::Instant;

/// An action for the caller to perform.
#[derive(Debug)]
#[non_exhaustive]
pub enum Output {
    /// Send this lease request now, and abandon any earlier one. Report the result with
    /// [`handle_answer`](super::Worker::handle_answer) or
    /// [`handle_failure`](super::Worker::handle_failure).
    Ask(Request),
    /// Send this view request now, without delaying lease requests. At most two are in flight: one
    /// for lookups, and one for the rest. Report the result with
    /// [`handle_view_reply`](super::Worker::handle_view_reply) or
    /// [`handle_view_failure`](super::Worker::handle_view_failure).
    ///
    /// Do not ignore it. A worker publishes its address and its loads with these requests. Without
    /// them, nobody can forward requests to the worker, and its whole group stops balancing.
    AskView {
        /// Identifies the request.
        number: u64,
        /// The request.
        request: ViewRequest,
    },
    /// From now on, [holds can begin](super::Worker::begin_hold) on exactly these partitions. This
    /// is news, not permission: the lease can expire before you poll again, so start work only
    /// under a hold.
    Own(PartitionSet),
    /// The worker owns nothing, so no hold can begin until the next `Own`.
    ///
    /// **An expired lease emits no `Revoke`**, and another worker may own the partitions before you
    /// poll this output. So no output can stop work in time. Long-lived work needs its own hold: it
    /// stops once [`is_live`](super::Worker::is_live) is false, and asks
    /// [`may_finish`](super::Worker::may_finish) before each side effect.
    Expire(Reason),
    /// These partitions go to another worker, and each comes with a hold that you must
    /// [end](super::Worker::end_hold). If some work runs without a hold of its own, stop that work
    /// first. Otherwise end these holds at once. A hold that you drop, as in a `_ => {}` arm,
    /// delays the move by the whole drain timeout.
    ///
    /// It announces only a planned move. A partition that is lost with an
    /// [expired](Self::Expire) lease is never revoked, so do not keep work running until `Revoke`.
    Revoke(Vec<Hold>),
    /// A refresh of the [cached owners](super::Worker::owner_of) has ended. Retry the lookups that
    /// found none.
    OwnersRefreshed,
    /// A diagnostic to log or ignore.
    Report(Diagnostic),
    /// Call `handle_timeout` at this instant. Replaces the previous deadline, and equals
    /// `poll_timeout`.
    ScheduleAt(Instant),
}

/// An event worth logging.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Diagnostic {
    /// An event of the lease.
    Lease(partitions::Diagnostic),
    /// An event of load balancing.
    Placement(placement::Diagnostic),
    /// A step in [taking the whole worker out of service](super::Worker::handle_drain), or in
    /// putting it back.
    Drain(DrainStep),
    /// Holds on revoked partitions have not ended within the drain timeout. The worker releases the
    /// partitions, and the holds are void. Log it as a warning: the next owner has waited for the
    /// whole [drain timeout](super::Settings::with_drain_timeout).
    ///
    /// Either a job is too slow, or a hold was dropped instead of [ended](super::Worker::end_hold).
    /// The holds in [`Output::Revoke`] and [`Owner::Local`](super::Owner::Local) are easy to
    /// overlook.
    DrainTimedOut {
        /// The partitions that still had a hold.
        partitions: PartitionSet,
    },
    /// A view request has failed or timed out. The worker retries with backoff, and its lease is
    /// not affected.
    ViewFailed {
        /// The request's number.
        number: u64,
        /// What the request was for.
        purpose: Purpose,
        /// The number of consecutive failures, including this one.
        attempt: u32,
    },
    /// The number of partitions that stay unowned because of
    /// [limits](super::Settings::with_max_partitions) has changed.
    NoRoom {
        /// The number in the whole group; 0 once there is room again, or the worker is no longer a
        /// member. Without a plan, the worker does not know the other members' limits, and assumes
        /// that they equal its own.
        partitions: u32,
    },
    /// The number of partitions that the worker keeps beyond its share, because they are
    /// [pinned](super::Worker::set_pinned), has changed.
    MovesPostponed {
        /// The number on this worker; 0 once no move waits any more.
        partitions: u32,
    },
    /// Several members have published one address, so requests reach the wrong worker. Only a
    /// worker that looks owners up notices this. A worker reports only its own address, and a
    /// [gateway](super::Worker::gateway) all. The report is not repeated while the address stays
    /// shared.
    AddressShared {
        /// The address.
        address: String,
        /// How many members have published it.
        workers: usize,
    },
    /// Another worker has gone on renewing its lease for four intervals, while every attempt to
    /// reach it [has failed](super::Worker::record_unreachable). It keeps its partitions, so
    /// requests for them fail until somebody repairs its address or the network. Log it as a
    /// warning.
    PeerUnreachable {
        /// The peer, which has an address.
        peer: Peer,
    },
    /// Ends a [`PeerUnreachable`](Self::PeerUnreachable). The peer has answered, or has left or
    /// stopped renewing its lease, or nobody has tried to reach it for twelve intervals.
    PeerNoLongerUnreachable {
        /// The peer.
        peer: Peer,
    },
}

/// What a view request is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Purpose {
    /// It publishes the address of a worker that has one, together with any loads and failures.
    Address,
    /// It reads or writes the plan, reads what planning needs, or publishes the loads and failures
    /// of a worker without an address.
    Placement,
    /// It refreshes the cached owners.
    Lookup,
}
