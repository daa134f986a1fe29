//! The messages between a worker and the registry.
//!
//! There is one kind of [`Request`], which joins, renews, releases and leaves. Each repeats all
//! that the registry has not acknowledged, so a lost request needs no special retry. An [`Answer`]
//! carries the assignment only if the worker's revision is outdated.
//!
//! | word | meaning |
//! |---|---|
//! | intent | what a request is for: standing by, staying, claiming or leaving. The API calls it `Says` |
//! | view request | a request that reads the view, or writes a note, a plan or an operator's command. The worker emits it as `AskView` |
//! | fingerprint | a digest of another group's state, which shows whether that group is idle. The API calls it `Seen`, or `silent` |
//! | detects data loss | the store can tell by itself that it has lost writes. The API calls it `is_sure` |

use core::fmt;
use core::num::ParseIntError;
use core::str::FromStr;
use core::time::Duration;

use super::advice::Advice;
use super::set::PartitionSet;
use super::terms::Terms;
use super::version::ViewVersion;
use crate::time::ServerTime;
use crate::worker_id::WorkerId;

/// An epoch, or one lifetime, of the registry's lease table. A new era starts whenever the registry
/// has lost data, the table has expired, or the group's parameters change. The fields only serve to
/// tell eras apart.
#[doc(alias = "epoch")]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Era {
    /// The high 64 bits of the id of the worker whose request started the era.
    pub by: u64,
    /// The start time, by the registry's clock.
    pub at: ServerTime,
}

impl Era {
    /// Returns the era that `worker` starts at server time `at`.
    pub fn new(worker: WorkerId, at: ServerTime) -> Self {
        let by = u64::try_from(worker.as_u128() >> 64).unwrap_or(u64::MAX);
        Self { by, at }
    }
}

/// Formats as `4b1c00000000002a-1800000060123456`.
impl fmt::Display for Era {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016}", self.by, self.at.as_micros())
    }
}

impl FromStr for Era {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let (by, at) = text.split_once('-').unwrap_or((text, ""));
        let by = u64::from_str_radix(by, 16)?;
        Ok(Self { by, at: ServerTime::from_micros(at.parse()?) })
    }
}

/// A worker's lease request. The protocol tolerates delayed, duplicated and lost requests.
#[doc(alias = "heartbeat")]
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Request {
    /// The sender.
    pub worker: WorkerId,
    /// The sequence number. The registry refuses a request that is not newer than the worker's
    /// previous one.
    pub number: u64,
    /// The latest era (epoch) that the worker has seen. `None` in its first request, and while it
    /// only probes a link that has kept failing. Such a request must renew nothing.
    pub era: Option<Era>,
    /// The revision of the assignment that the worker holds; 0 for none.
    pub revision: u64,
    /// The [number of the answer](Renewed::number) up to which all leases are over; 0 for none.
    /// This is the expiry watermark. The sender has waited out a whole lease since it received that
    /// answer, so the registry evicts the workers that have had no later one.
    #[doc(alias = "watermark")]
    pub over: u64,
    /// The number of the latest answer that renewed the sender's lease. If the registry has only
    /// recorded an earlier one, it has lost writes. 0 before the era's first renewal, or if the
    /// registry detects data loss by itself.
    pub latest: u64,
    /// The greatest fencing token that the worker has seen; 0 if the registry cannot have lost it.
    /// The registry issues only greater ones, so that tokens keep rising after data loss.
    pub token: i64,
    /// What the worker says that it wants to do: its intent.
    #[doc(alias = "intent")]
    pub says: Says,
    /// The partitions that the worker returns to the registry, or releases, because no work runs on
    /// them any more.
    #[doc(alias = "released")]
    pub returns: PartitionSet,
    /// The partitions that the worker had before the registry lost its data, or before its own
    /// lease expired. After data loss it still leases them, and [claims](Says::Claims) them. After
    /// an expiry it only prefers them to other free partitions.
    #[doc(alias = "previous")]
    pub had: PartitionSet,
    /// Set if a conflicting group has gone silent: its fingerprint in [`Answer::Occupied`] has
    /// stayed the same for so long that its leases have expired. This is that fingerprint. If it
    /// still matches, the worker takes over the group's name.
    #[doc(alias = "takeover")]
    pub silent: Option<Seen>,
    /// The partitions that the plan of load balancing assigns to the worker, and that it lacks. The
    /// registry grants those that are free and no others, and revokes none. `None` asks for an even
    /// share of the partitions instead.
    pub planned: Option<PartitionSet>,
    /// Whether a worker that [leaves](Says::Leaves) is drained: it is out of service, but keeps
    /// running. The registry then keeps its record, and does not reserve its share for a successor.
    pub is_drained: bool,
    /// The number of an answer since which every healthy worker has renewed; 0 for none. A worker
    /// that has not is overdue, and may have crashed.
    ///
    /// A [standby](Says::StandsBy) sends this when its wait is about to end. While any worker is
    /// overdue, the registry keeps the standby waiting even if it asks to [join](Says::Stays), so
    /// that it can take that worker's place.
    pub overdue: u64,
    /// The parameters by which the sender times its lease. A registry must apply the request on
    /// these terms, or fail it. A [`Machine`](super::Machine) always sets them. With `None`, the
    /// registry uses those of the group that the request is sent for.
    pub terms: Option<Terms>,
    /// The number of the sender's latest successful request, or 0, and the time since its answer by
    /// the sender's clock. [`Table::answer`](super::Table::answer) uses that time to advance the
    /// table's own time if the clock that it is given is behind. `None` unless a `Machine` has
    /// built the request.
    ///
    /// A store that can lose writes unnoticed should pass this on, with all other fields. The table
    /// needs the number to tell the renewal `latest` from a delayed request that has replaced it
    /// after a rollback.
    pub elapsed: Option<(u64, Duration)>,
}

impl Request {
    /// Creates a worker's first request.
    pub const fn new(worker: WorkerId, says: Says) -> Self {
        Self {
            worker,
            number: 1,
            era: None,
            revision: 0,
            over: 0,
            latest: 0,
            token: 0,
            says,
            returns: PartitionSet::new(),
            had: PartitionSet::new(),
            silent: None,
            planned: None,
            is_drained: false,
            overdue: 0,
            terms: None,
            elapsed: None,
        }
    }
}

/// The intent of a request.
#[doc(alias("intent", "command"))]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Says {
    /// Wait as a standby to replace a member that leaves.
    #[doc(alias = "standby")]
    StandsBy,
    /// Join the group, or renew the lease.
    #[doc(alias("join", "renew"))]
    Stays,
    /// Reclaim the still leased partitions after the registry lost data.
    Claims,
    /// Leave the group once all partitions are released.
    Leaves,
}

/// What a refused worker has seen of a *conflicting group*, one that uses the same name with other
/// parameters or another protocol. It is a fingerprint of that group's data, and changes while the
/// group is active, so the worker can tell when the group has stopped.
#[doc(alias = "fingerprint")]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Seen(pub u128);

/// The registry's reply to a [`Request`].
#[doc(alias("reply", "response"))]
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Answer {
    /// The lease was renewed.
    Renewed(Renewed),
    /// The request did not name the current era. The lease was not renewed, and the worker must ask
    /// again with this era.
    NewEra {
        /// The current era.
        era: Era,
        /// The sequence number of this answer within the era.
        number: u64,
        /// Whether the registry is sure to detect its own data loss. If not, a grant or renewal
        /// counts only once a later answer confirms it.
        #[doc(alias = "detects_data_loss")]
        is_sure: bool,
    },
    /// The registry has already seen this request or a newer one from the worker. A
    /// [`Table`](super::Table) also gives this answer to a request that could make its counters
    /// overflow: one whose revision exceeds 2^62, or whose token exceeds both 2^62 and the table's
    /// own.
    Stale,
    /// A conflicting group, with other parameters or another protocol, holds the name.
    #[doc(alias("conflict", "mismatch"))]
    Occupied {
        /// The parameters of the conflicting group.
        terms: Terms,
        /// Whether that group runs the older, deprecated legacy protocol, which derives each
        /// worker's partitions from its index instead of leasing them.
        is_older: bool,
        /// The fingerprint of that group's data.
        seen: Seen,
    },
}

impl Answer {
    /// Validates the answer against the group's parameters.
    ///
    /// # Errors
    /// If the answer grants a partition that is out of range.
    pub fn check(&self, terms: Terms) -> Result<(), InvalidAnswer> {
        let Self::Renewed(Renewed { has: Some(granted), .. }) = self else { return Ok(()) };
        match granted.partitions.last() {
            Some(partition) if u32::from(partition) >= terms.partitions => {
                Err(InvalidAnswer { partition, partitions: terms.partitions })
            }
            _ => Ok(()),
        }
    }
}

/// The registry granted a partition that is out of range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct InvalidAnswer {
    /// The highest granted partition.
    pub partition: u16,
    /// The group's partition count.
    pub partitions: u32,
}

impl fmt::Display for InvalidAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, partitions } = self;
        write!(f, "the registry gave partition {partition}, must be less than {partitions}")
    }
}

impl core::error::Error for InvalidAnswer {}

/// The reply to a successful renewal.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct Renewed {
    /// The sequence number of this answer within the era.
    pub number: u64,
    /// The current revision of the worker's assignment.
    pub revision: u64,
    /// The partitions that the worker now has (its assignment), or `None` if it already holds the
    /// current revision.
    #[doc(alias = "assignment")]
    pub has: Option<Granted>,
    /// How many partitions the worker must give up, including those that it has begun to give up
    /// but not yet released. The worker chooses which.
    #[doc(alias = "revoke")]
    pub give: u32,
    /// Whether the worker is due more partitions than it has, so that it should poll faster.
    pub more: bool,
    /// Whether the worker is a standby, which waits to replace a member.
    #[doc(alias = "standby")]
    pub waits: bool,
    /// Whether the table is recovering from data loss, and still filling up with the workers'
    /// [claims](Says::Claims). Unclaimed partitions stay unowned until the leases of earlier eras
    /// have expired. A new group starts in this state too, because a missing table may have been
    /// lost.
    #[doc(alias = "recovering")]
    pub is_filling: bool,
    /// The number of members in the group, including vacancies: shares of departed members that are
    /// reserved for a successor. A [drained](Request::is_drained) worker gets 0 if only vacancies
    /// are left, so that it can tell that nobody does the work.
    pub members: u32,
    /// The number of workers recently refused for conflicting parameters, and the parameters of one
    /// of them.
    pub refused: Option<(u32, Terms)>,
    /// The version of the group's view (its list of workers and partitions) after this request, or
    /// `None` if the registry offers no view.
    pub version: Option<ViewVersion>,
    /// The number of the worker's stored note, the text that it publishes; 0 for none. If that is
    /// not the number of its latest note, the worker publishes that note again.
    pub note: u64,
    /// The latest news of the plan of load balancing, and of operators' commands to this worker.
    pub advice: Advice,
}

/// A worker's complete assignment.
#[doc(alias = "assignment")]
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Granted {
    /// Every partition assigned to the worker.
    pub partitions: PartitionSet,
    /// The fencing token, greater than that of any previous owner of these partitions. If the
    /// registry has lost that token, as after data loss, this holds only if its clock is not
    /// behind.
    pub token: i64,
}
