//! The settings that decide how many partitions a worker gets: load balancing, weights and limits.

use std::num::NonZeroU32;
use std::sync::Arc;

use super::{Config, ConfigError, Partitions};

/// The settings that describe one worker, and may differ within a group.
#[derive(Clone, Default, Debug)]
pub(crate) struct Profile {
    /// The address that owner lookups in other processes return for this worker.
    pub(crate) address: Option<Arc<str>>,
    /// `None` if load balancing is off.
    pub(crate) balancing: Option<Balancing>,
    /// The most partitions that the worker holds at once, or `None` for no limit.
    pub(crate) max_partitions: Option<NonZeroU32>,
    /// The argument of `with_announced_stop`, or `None` for the default of the protocol.
    pub(crate) announces_stop: Option<bool>,
}

impl Profile {
    pub(crate) fn announces_stop_with_pairs(&self) -> bool {
        self.announces_stop.unwrap_or(true)
    }

    /// Returns whether the user turned load balancing on. Only then does the worker log that it
    /// cannot balance. A singleton (a group with one partition) has it on by default, so its user
    /// would not expect such warnings.
    pub(crate) fn asks_for_balancing(&self) -> bool {
        self.balancing.is_some_and(|balancing| balancing.is_explicit)
    }
}

/// The settings of a worker that has load balancing on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Balancing {
    /// The worker's capacity, relative to the other workers.
    pub(crate) weight: NonZeroU32,
    /// Whether the user asked for load balancing. It is false for a singleton's default.
    is_explicit: bool,
}

impl Balancing {
    /// Load balancing with a weight of 1, as a singleton has it without being asked.
    pub(super) const DEFAULT: Self = Self { weight: NonZeroU32::MIN, is_explicit: false };
}

impl Config {
    /// The maximum [weight](Config::with_weight) of a worker.
    pub const MAX_WEIGHT: u32 = 1_000;
}

impl Config<Partitions> {
    /// Balances partitions by their [load](crate::Partition::record_load) instead of their number,
    /// and moves them off workers on which their work keeps failing.
    ///
    /// It takes effect once all members have it, so a rolling update turns it on or off. Until
    /// then, all workers get equally many partitions, and log why. The same holds on a registry
    /// that cannot store the balancer's plan of who should own which partitions.
    ///
    /// ```
    /// let config = n_and_i::Config::partitioned("feeds", 251)?.with_load_balancing();
    /// # Ok::<(), n_and_i::ConfigError>(())
    /// ```
    ///
    /// # Limits
    ///
    /// Work that keeps failing moves in trials, which are undone if it fails on the other worker
    /// too. Work that has already restarted successfully does not move.
    ///
    /// - A slow worker is noticed only if it has three partitions with load, and reported only with
    ///   four. It is not noticed if only its heaviest partitions fall behind. Record time spent or
    ///   arriving work in those cases.
    /// - A slowdown is reported only if the loads stay more than 30 % down for three minutes, while
    ///   most other workers carry a steady load.
    /// - A worker that is ten times slower than the others keeps causing some moves.
    /// - A backlog that is worked off oldest first can make a healthy worker look slow, because all
    ///   its loads fall together when it catches up before the others.
    /// - Work that fails alike on all workers does not move, except with the clients for Python and
    ///   Node: while no worker can load its keys, balancing tries other workers.
    /// - A move must be cheap after a minute or two. If a cold cache multiplies a partition's cost
    ///   for longer, and workers have only a few busy partitions each, one move can cause the next
    ///   indefinitely.
    /// - Work that fails every few minutes on any worker looks like a slow failure. It causes a few
    ///   trials an hour, during which balancing waits. Retry routine errors inside the work.
    /// - A trial can overload a healthy worker until it is undone. This matters if work takes a
    ///   minute to fail, and the healthy workers lack room for a broken worker's share. In the
    ///   first hour, the trials can then cost more than the failover gains. A
    ///   [limit](Config::with_max_partitions) prevents it.
    /// - While all workers are at their limit, no trial can tell a broken worker from bad input. A
    ///   worker on which most partitions fail then takes no load off the others.
    /// - A worker that runs a few partitions, but fails at its full share, gets that share back
    ///   about three times an hour, and loses it again. Give it a lower
    ///   [weight](Config::with_weight) or a [limit](Config::with_max_partitions).
    #[must_use]
    #[doc(alias = "placement")]
    pub fn with_load_balancing(mut self) -> Self {
        self.profile.balancing.get_or_insert(Balancing::DEFAULT).is_explicit = true;
        self
    }

    /// Gives all workers equally many partitions, and leaves failing work where it is. That is the
    /// default, except for a [singleton](Config::singleton). It also undoes
    /// [`with_weight`](Config::with_weight).
    #[must_use]
    pub fn without_load_balancing(mut self) -> Self {
        self.profile.balancing = None;
        self
    }

    /// Sets this worker's relative capacity, and turns [load
    /// balancing](Config::with_load_balancing) on. A worker of weight 2 gets twice the load of one
    /// with the default weight, 1.
    ///
    /// # Errors
    /// If the weight is zero or above [`Config::MAX_WEIGHT`]. To give a worker nothing,
    /// [drain](crate::Handle::drain) it.
    #[doc(alias = "capacity")]
    pub fn with_weight(mut self, weight: u32) -> Result<Self, ConfigError> {
        let weight = match NonZeroU32::new(weight) {
            Some(valid) if weight <= Config::MAX_WEIGHT => valid,
            _ => return Err(ConfigError::Weight { weight }),
        };
        self.profile.balancing = Some(Balancing { weight, is_explicit: true });
        Ok(self)
    }

    /// Limits how many partitions this worker holds at once, including revoked ones whose work is
    /// still finishing. Use it if a worker would crash under more, so that the loss of some workers
    /// does not take down the others.
    ///
    /// Partitions that nobody has room for stay unowned until a worker joins, and the workers log a
    /// warning. Without [load balancing](Config::with_load_balancing), a worker with spare room
    /// does not take what exceeds another's limit. So give all workers the same limit, or turn load
    /// balancing on.
    ///
    /// Running work does not make way for an unowned partition, and failing work moves only as far
    /// as healthy workers have room. While partitions lack room, a new worker with the same
    /// settings joins without standing by.
    ///
    /// ```
    /// // Three workers can serve everything, so run four.
    /// let config = n_and_i::Config::partitioned("rooms", 24)?.with_max_partitions(9)?;
    /// # Ok::<(), n_and_i::ConfigError>(())
    /// ```
    ///
    /// # Errors
    /// If the limit is zero. To give a worker nothing, [drain](crate::Handle::drain) it.
    #[doc(alias("limit", "capacity"))]
    pub fn with_max_partitions(mut self, max: u32) -> Result<Self, ConfigError> {
        let valid = NonZeroU32::new(max).ok_or(ConfigError::MaxPartitions { max })?;
        self.profile.max_partitions = Some(valid);
        Ok(self)
    }
}
