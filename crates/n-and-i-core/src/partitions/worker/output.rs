//! The values that the worker returns to its caller.

use alloc::string::String;
use alloc::vec::Vec;

use super::directory::Peer;
use super::holds::Hold;
use super::steering::DrainStep;
use crate::partitions::placement;
use crate::partitions::{self, PartitionSet, Reason, Request, ViewRequest};
use crate::time::Instant;

/// An action for the caller to perform.
#[derive(Debug)]
#[non_exhaustive]
pub enum Output {
    /// Send this lease request now, and abandon any earlier one. Report the result with
    /// [`handle_answer`](super::Worker::handle_answer) or
    /// [`handle_failure`](super::Worker::handle_failure).
    Ask(Request),
    /// Send this view request now, without delaying lease requests. Report the result with
    /// [`handle_view_reply`](super::Worker::handle_view_reply) or
    /// [`handle_view_failure`](super::Worker::handle_view_failure). At most two view requests are
    /// in flight at a time: one for owner lookups, and one for everything else.
    ///
    /// Do not ignore this output. A worker uses these requests to publish its address and its
    /// loads. If they are not sent, nobody can forward requests to the worker, and load balancing
    /// stops for its whole group.
    AskView {
        /// Identifies the request.
        number: u64,
        /// The request.
        request: ViewRequest,
    },
    /// From now on, [holds can begin](super::Worker::begin_hold) on exactly these partitions.
    ///
    /// This output is only a notification, and does not permit you to start work, because the lease
    /// can expire before you poll again. Start work only under a hold.
    Own(PartitionSet),
    /// The worker owns nothing, so no hold can begin until the next `Own`.
    ///
    /// **No `Revoke` is emitted when the lease expires**, and another worker may already own the
    /// partitions by the time you poll this output. So you cannot rely on any output to stop work
    /// in time. Instead, give long-lived work its own hold. The work must stop once
    /// [`is_live`](super::Worker::is_live) is false, and check
    /// [`may_finish`](super::Worker::may_finish) before each side effect.
    Expire(Reason),
    /// Partitions are moving to another worker. The output contains one hold for each of them, and
    /// you must [end](super::Worker::end_hold) these holds.
    ///
    /// If some work runs on a partition without a hold of its own, stop that work before you end
    /// the hold. Otherwise, end the holds immediately. Dropping a hold, for example in a `_ => {}`
    /// arm, delays the move by the whole drain timeout.
    ///
    /// This output is emitted only for planned moves. A partition that is lost because the lease
    /// [expires](Self::Expire) is never revoked, so do not rely on `Revoke` to stop your work.
    Revoke(Vec<Hold>),
    /// A refresh of the [cached owners](super::Worker::owner_of) has ended. Retry the lookups that
    /// found no owner.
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
    /// Some holds on revoked partitions did not end within the drain timeout. The worker releases
    /// the partitions anyway, and the holds become void. Log this as a warning, because the next
    /// owner has had to wait for the whole [drain timeout](super::Settings::with_drain_timeout).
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
        /// The number of such partitions in the whole group. It is 0 once there is room again, or
        /// once this worker is no longer a member.
        ///
        /// Without a load-balancing plan, the worker does not know the other members' limits, and
        /// assumes that they equal its own.
        partitions: u32,
    },
    /// The number of postponed moves has changed. A move is postponed when the worker has more than
    /// its share of partitions, but keeps them because they are
    /// [pinned](super::Worker::set_pinned).
    MovesPostponed {
        /// The number of partitions that this worker keeps beyond its share. It is 0 once no move
        /// is postponed.
        partitions: u32,
    },
    /// Several members have published the same address, so requests reach the wrong worker.
    ///
    /// Only a worker that looks up owners can detect this. A worker reports only a conflict over
    /// its own address, whereas a [gateway](super::Worker::gateway) reports all conflicts. The
    /// report is not repeated while the address stays shared.
    AddressShared {
        /// The address.
        address: String,
        /// How many members have published it.
        workers: usize,
    },
    /// Another worker has kept renewing its lease for four intervals, while every attempt to reach
    /// it [has failed](super::Worker::record_unreachable).
    ///
    /// That worker keeps its partitions, so requests for them fail until its address or the network
    /// is fixed. Log this as a warning.
    PeerUnreachable {
        /// The peer, which has an address.
        peer: Peer,
    },
    /// Withdraws an earlier [`PeerUnreachable`](Self::PeerUnreachable). This happens when the peer
    /// answers, leaves or stops renewing its lease, or when nobody has tried to reach it for twelve
    /// intervals.
    PeerNoLongerUnreachable {
        /// The peer.
        peer: Peer,
    },
}

/// What a view request is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Purpose {
    /// Publishing the worker's address, together with any loads and failures.
    Address,
    /// Load balancing: reading or writing the plan, or reading the data needed to compute it. For a
    /// worker without an address, this also covers publishing its loads and failures.
    Placement,
    /// Refreshing the cached owners.
    Lookup,
}
