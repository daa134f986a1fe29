//! The values that the worker returns to its caller.
//!
//! A *hold* stands for one running job, and keeps the job's partition from moving. A *view request*
//! reads or writes what the store keeps beside the leases: addresses, loads and the plan.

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
    /// Send this view request now, without delaying lease requests. At most two are in flight.
    /// Report the result with [`handle_view_reply`](super::Worker::handle_view_reply) or
    /// [`handle_view_failure`](super::Worker::handle_view_failure).
    ///
    /// Do not ignore it. A worker that publishes nothing keeps its whole group from balancing.
    AskView {
        /// Identifies the request.
        number: u64,
        /// The request.
        request: ViewRequest,
    },
    /// From now on, [holds can begin](super::Worker::begin_hold) on exactly these partitions. This
    /// is news, not permission: the lease can expire before you poll again, and only a hold tells.
    Own(PartitionSet),
    /// The worker owns nothing, so no hold can begin until the next `Own`.
    ///
    /// **An expired lease emits no `Revoke`**, and another worker may own the partitions before you
    /// poll this output. So no output can stop work in time. Long-lived work needs its own hold: it
    /// stops once [`is_live`](super::Worker::is_live) is false, and asks
    /// [`may_finish`](super::Worker::may_finish) before each side effect.
    Expire(Reason),
    /// These partitions go to another worker, and each comes with a hold that you must
    /// [end](super::Worker::end_hold). If all work has its own hold, end these at once. A hold that
    /// you drop, as in a `_ => {}` arm, delays the move by the whole drain timeout.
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
    /// A step of a drain.
    Drain(DrainStep),
    /// Holds on revoked partitions have reached their drain deadline. The worker releases the
    /// partitions, and the holds are void. Log it as a warning: the next owner has waited for the
    /// whole [drain timeout](super::Settings::with_drain_timeout).
    ///
    /// Either a job is too slow, or a hold was dropped instead of [ended](super::Worker::end_hold).
    /// Holds also come with [`Output::Revoke`] and [`Owner::Local`](super::Owner::Local).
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
        /// member. By count, the worker assumes that all members have its own limit.
        partitions: u32,
    },
    /// The number of partitions that the worker keeps beyond its share, because they are
    /// [pinned](super::Worker::set_pinned), has changed.
    MovesPostponed {
        /// The number on this worker; 0 once no move waits any more.
        partitions: u32,
    },
    /// Several members have published one address, so requests reach the wrong worker. Only a
    /// worker that looks owners up notices this. It reports its own address, once.
    AddressShared {
        /// The address.
        address: String,
        /// How many members have published it.
        workers: usize,
    },
    /// A peer has gone on renewing for four intervals, while every attempt to reach it
    /// [has failed](super::Worker::record_unreachable). It keeps its partitions, so requests for
    /// them fail until somebody repairs its address or the network. Log it as a warning.
    PeerUnreachable {
        /// The peer, which has an address.
        peer: Peer,
    },
    /// Ends a [`PeerUnreachable`](Self::PeerUnreachable). The peer has answered, or is no longer an
    /// active member, or nobody has tried to reach it for twelve intervals.
    PeerNoLongerUnreachable {
        /// The peer.
        peer: Peer,
    },
}

/// What a view request is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Purpose {
    /// It publishes the worker's address.
    Address,
    /// It reports loads or failures, or reads or writes the plan.
    Placement,
    /// It refreshes the cached owners.
    Lookup,
}
