//! The data of the lease table, and how a custom store keeps it.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::partitions::messages::Era;
use crate::partitions::set::PartitionSet;
use crate::partitions::terms::Terms;
use crate::partitions::view::Phase;
use crate::time::ServerTime;
use crate::worker_id::WorkerId;

/// The lease table of one group. A registry stores it, and applies each request to it atomically.
///
/// Any transactional database can store the table as text, in one row per group. In one
/// transaction, lock the row, read the clock, call [`answer`](Table::answer), and write the text
/// back. All of the logic runs in the worker:
///
/// ```
/// use n_and_i_core::ServerTime;
/// use n_and_i_core::partitions::{Answer, InvalidTable, Request, Table, Terms};
///
/// /// `row` is the group's stored text, if any.
/// fn lease(
///     row: &mut Option<String>,
///     terms: Terms,
///     request: &Request,
///     at: ServerTime,
/// ) -> Result<Answer, InvalidTable> {
///     let mut table = match row.as_deref().map(str::parse) {
///         // Treat damage as data loss: the workers reclaim their partitions.
///         None | Some(Err(InvalidTable::Damaged { .. })) => None,
///         Some(table) => Some(table?),
///     };
///     // The server's identity can be a constant, because this database never loses a commit.
///     let server = Some(0);
///     let answer = Table::answer(&mut table, terms, request, at, server);
///     *row = table.map(|table| table.to_string());
///     Ok(answer)
/// }
/// # use n_and_i_core::{WorkerId, partitions::Says};
/// # let (mut row, at) = (None, ServerTime::from_micros(1_800_000_000_000_000));
/// # let terms = Terms::new(std::time::Duration::from_secs(5), 12).unwrap();
/// # let request = Request::new(WorkerId::from_u128(1), Says::Stays);
/// # assert!(matches!(lease(&mut row, terms, &request, at), Ok(Answer::NewEra { .. })));
/// # assert!(matches!(lease(&mut row, terms, &request, at), Ok(Answer::NewEra { .. })));
/// ```
///
/// Return the answer only after the transaction has committed. The stored text has several lines,
/// and takes about 70 bytes per worker. You can delete it when the table [is
/// abandoned](Table::is_abandoned).
///
/// # The clock
///
/// The table uses the registry's clock to measure waiting periods, such as how long a departed
/// member's share is reserved. If the store can detect its own data loss, exclusive ownership never
/// depends on that clock, so the clock may step, or change in a failover. For other stores, see the
/// conditions in [`answer`](Table::answer).
///
/// A store without a clock, such as a compare-and-set store, can use each worker's wall clock.
#[doc(alias = "LeaseTable")]
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Table {
    pub(super) terms: Terms,
    pub(super) era: Era,
    /// The identity of the server on which the era started, or `None` if the registry cannot tell
    /// servers apart. If a request arrives with a different identity, writes may have been lost.
    pub(super) server: Option<u128>,
    /// The number of the latest answer to any worker.
    pub(super) answers: u64,
    /// The expiry watermark: a worker has reported that the leases renewed by the answer with this
    /// number, and by earlier ones, have expired.
    pub(super) watermark: u64,
    /// The greatest fencing token that was issued, or that a worker has reported.
    pub(super) token: i64,
    /// When the table last served a worker. After a long gap the table assumes an outage, and after
    /// a longer one it expires. A probe is recorded as if it had arrived one lease earlier.
    pub(super) last_request: ServerTime,
    /// The end of the grace period, which suspends evictions after an outage.
    ///
    /// `check_overdue` reuses this field to store when it last started a sweep, so that it can
    /// limit how often it does so. That is harmless, because a time in the past suspends nothing.
    /// The stored format has no separate field for that time.
    pub(super) grace_until: ServerTime,

    pub(super) records: BTreeMap<WorkerId, WorkerRecord>,
    /// The workers with a record. A sweep pages through them in this order over several requests.
    pub(super) slots: Vec<WorkerId>,
    /// A lower bound on the latest answer of every record. No sweep is needed until the watermark
    /// reaches this number.
    pub(super) oldest_answer: u64,
    /// The state of the current sweep, or `None` between sweeps. It holds the number of slots left
    /// to check, and the oldest answer found so far, which becomes `oldest_answer` when the sweep
    /// ends.
    pub(super) sweep: Option<(usize, u64)>,
    /// The queue of standbys. It may still list workers that have joined or gone.
    pub(super) standbys: VecDeque<WorkerId>,

    /// How many workers share the partitions, vacancies included.
    pub(super) members: u32,
    /// The membership generation. It rises when `members` changes, which invalidates all targets.
    pub(super) generation: u64,
    /// How many members have a target in this generation, and how many of those targets include an
    /// extra partition.
    pub(super) targets_assigned: u32,
    pub(super) extras_assigned: u32,
    /// The targets of members that left gracefully, each reserved for a successor until a deadline.
    pub(super) vacancies: Vec<(ServerTime, MemberTarget)>,

    /// Partitions without an owner.
    pub(super) free: PartitionSet,
    /// Partitions that may still be leased from an earlier era. Their holders can claim them, but
    /// nobody is granted one until those leases have expired.
    pub(super) unknown: PartitionSet,

    /// The workers that were refused because their parameters differ from the group's, most recent
    /// first. Each entry has the worker's parameters and the time at which the entry expires.
    pub(super) refused: Vec<(WorkerId, Terms, ServerTime)>,
}

/// One worker's entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct WorkerRecord {
    /// The worker's index in `Table::slots`.
    pub(super) slot: usize,
    /// The sequence number of the worker's latest request.
    pub(super) number: u64,
    /// The number of the answer to that request. The lease has expired once the watermark reaches
    /// it.
    pub(super) answer: u64,
    /// When that request arrived. For a standby that has lost its entry in the queue, this is
    /// `NOT_QUEUED` instead.
    pub(super) last_request: ServerTime,
    /// The version of `assigned`. An answer lists the partitions only if the worker names another
    /// version.
    pub(super) revision: u64,
    /// The fencing token of the latest grant.
    pub(super) token: i64,
    pub(super) phase: Phase,
    pub(super) target: MemberTarget,
    pub(super) assigned: PartitionSet,
}

/// How many partitions a member should own. Valid only while `generation` equals the table's.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct MemberTarget {
    pub(super) generation: u64,
    pub(super) count: u32,
}
