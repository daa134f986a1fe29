//! Fault kinds and rates.

use std::fmt;
use std::str::FromStr;

macro_rules! faults {
    ($($(#[doc = $doc:literal])+ $kind:ident $name:literal $usual:literal,)+) => {
        /// One kind of fault.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[non_exhaustive]
        pub enum Fault {
            $($(#[doc = $doc])+ $kind,)+
        }

        impl Fault {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind,)+];

            /// Returns the name in kebab case.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            /// Returns a short description.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$kind => concat!($($doc),+).trim_ascii(),)+
                }
            }

            /// Returns the default rate, which is low enough that a group of ten workers has time
            /// to recover.
            ///
            /// For [message faults](Self::is_of_messages), a rate is the probability per message.
            /// For the other faults, it is the expected number of occurrences per interval.
            pub const fn usual_rate(self) -> f64 {
                match self {
                    $(Self::$kind => $usual,)+
                }
            }
        }
    };
}

faults! {
    /// A message is delayed. Most delays are short, but some exceed an interval.
    SlowMessage "slow-message" 0.02,
    /// A request is lost before it reaches the server.
    LostRequest "lost-request" 0.01,
    /// A request is executed and its answer lost.
    LostReply "lost-reply" 0.01,
    /// A request is executed again after a delay.
    Duplicate "duplicate" 0.01,
    /// One worker's requests are silently dropped for a while.
    BlackHole "black-hole" 0.02,
    /// A worker's process stalls for less than a lease.
    ShortStall "short-stall" 0.05,
    /// A worker's process is suspended or starved for longer than a lease.
    LongStall "long-stall" 0.03,
    /// A worker crashes and is replaced later.
    Crash "crash" 0.03,
    /// A worker shuts down gracefully and is replaced later.
    Leave "leave" 0.02,
    /// One more worker joins; it leaves again some intervals later. If crashes are enabled too, it
    /// may crash instead.
    Join "join" 0.02,
    /// The server returns errors for a while.
    Refusal "refusal" 0.02,
    /// The server stalls, then executes the queued requests.
    ServerStop "server-stop" 0.02,
    /// The server restarts without any of its data.
    RestartEmpty "restart-empty" 0.02,
    /// The server loses its latest writes, up to some intervals' worth.
    Rollback "rollback" 0.02,
    /// The server's clock steps forwards or backwards, by 0.1 to 4 intervals.
    ClockStep "clock-step" 0.02,
    /// The server's clock steps by too little for workers to detect reliably.
    SmallStep "small-step" 0.05,
    /// Just after a registration, the server's clock jumps ahead and a worker joins. Many workers
    /// may join and crash just before, and some requests may be dropped afterwards.
    LeapAndJoin "leap-and-join" 0.02,
    /// The server loses the counter of the current interval's registrations.
    LoseOpen "lose-open" 0.05,
    /// The server loses the counter of the previous interval's registrations.
    LoseClosed "lose-closed" 0.05,
    /// The server loses the guard key, which holds the group's parameters.
    LoseGuard "lose-guard" 0.05,
    /// The server loses all its data.
    Flush "flush" 0.02,
    /// A worker with another interval length tries to register for a while, and may crash.
    OtherInterval "other-interval" 0.02,
    /// The server loses all its data just after refusing a worker with another interval length.
    LostAfterRefusal "lost-after-refusal" 0.02,
    /// For a while, the round trips of one worker or of all take 0.1 to 3 intervals.
    SlowLink "slow-link" 0.01,
}

impl Fault {
    /// Whether the rate is a probability per message.
    pub const fn is_of_messages(self) -> bool {
        matches!(self, Self::SlowMessage | Self::LostRequest | Self::LostReply | Self::Duplicate)
    }

    /// Returns whether the fault starts a worker whose interval length differs from the group's.
    ///
    /// If you enable such a fault, a task can have two owners when the server loses data. Tasks are
    /// guaranteed to stay exclusive only if the server loses no data, or loses it just after
    /// refusing the worker with the different interval.
    pub const fn is_of_other_intervals(self) -> bool {
        matches!(self, Self::OtherInterval | Self::LostAfterRefusal)
    }

    /// Returns the maximum rate, in the unit of [`usual_rate`](Fault::usual_rate): 1 per message or
    /// 100 per interval.
    pub const fn greatest_rate(self) -> f64 {
        if self.is_of_messages() { 1.0 } else { 100.0 }
    }

    /// Whether the server loses data at the moment of the fault.
    pub(crate) const fn loses_data(self) -> bool {
        matches!(
            self,
            Self::RestartEmpty
                | Self::Rollback
                | Self::LoseOpen
                | Self::LoseClosed
                | Self::LoseGuard
                | Self::Flush
        )
    }

    pub(crate) const fn number(self) -> usize {
        self as usize
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// There is no fault of this name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no fault is called {name:?}: must be one of {}", names())]
pub struct UnknownFault {
    name: String,
}

fn names() -> String {
    let names: Vec<_> = Fault::ALL.iter().map(|fault| fault.as_str()).collect();
    names.join(", ")
}

impl FromStr for Fault {
    type Err = UnknownFault;

    fn from_str(name: &str) -> Result<Self, UnknownFault> {
        let found = Self::ALL.iter().copied().find(|fault| fault.as_str() == name);
        found.ok_or_else(|| UnknownFault { name: name.to_owned() })
    }
}

/// How often each kind of fault happens, and how the workers of the group differ from each other.
#[derive(Clone, PartialEq)]
pub struct Faults {
    rates: [f64; Fault::ALL.len()],
    /// The maximum clock drift of each worker: 0.01 is one percent. It is capped at 0.5.
    ///
    /// A clock may run fast or slow, so the rates of two clocks can differ by twice this value.
    /// n-and-i's guarantees allow a difference of 1.5 %, so the greatest supported value is 0.0075.
    pub clock_rate: f64,
    /// Whether the workers have different [gaps](n_and_i::Config::with_gap), from a fifth of the
    /// configured gap to three times that gap.
    ///
    /// With pairs, this weakens the check that the group recovers from faults. The simulator
    /// [extends](crate::Scenario::with_weather) each recovery period until it first finds the group
    /// settled. So a group that keeps flapping between settled and unsettled often passes the
    /// check. To catch such a group, also assert on [`served_mean`](crate::Outcome::served_mean).
    pub mixed_gaps: bool,
    /// The number of additional workers that run another implementation of the protocol. The
    /// simulator models them only by their registrations, which increment the group's counters in
    /// the store.
    ///
    /// With pairs, such workers turn off the check that the group recovers from faults, because the
    /// simulator cannot see whether their tasks have an owner.
    pub foreign: u32,
}

impl Faults {
    /// Disables all faults.
    pub const fn none() -> Self {
        Self { rates: [0.0; Fault::ALL.len()], clock_rate: 0.0, mixed_gaps: false, foreign: 0 }
    }

    /// Enables the faults at their default rates, with up to 0.1 % clock drift.
    ///
    /// This excludes the faults that start a worker with a [different interval
    /// length](Fault::is_of_other_intervals). Such a worker's leases can overlap with those of the
    /// group if the server loses the key that holds the group's parameters.
    pub fn all() -> Self {
        let mut faults = Self::none();
        for &fault in Fault::ALL {
            if !fault.is_of_other_intervals() {
                faults = faults.with(fault, fault.usual_rate());
            }
        }
        faults.clock_rate = 0.001;
        faults
    }

    /// Enables one fault at its default rate.
    pub fn only(fault: Fault) -> Self {
        Self::none().with(fault, fault.usual_rate())
    }

    /// Sets a fault's rate, capped at [`Fault::greatest_rate`]. Negative values and NaN count as 0.
    #[must_use]
    pub fn with(mut self, fault: Fault, rate: f64) -> Self {
        self.rates[fault.number()] = rate.max(0.0).min(fault.greatest_rate());
        self
    }

    /// Returns the rate of this fault. [`Fault::usual_rate`] explains the unit.
    pub fn rate(&self, fault: Fault) -> f64 {
        self.rates[fault.number()]
    }

    /// Returns the enabled faults.
    pub fn kinds(&self) -> impl Iterator<Item = Fault> {
        Fault::ALL.iter().copied().filter(|fault| self.rate(*fault) > 0.0)
    }
}

impl fmt::Debug for Faults {
    /// Lists only the enabled faults.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut faults = f.debug_struct("Faults");
        for fault in self.kinds() {
            faults.field(fault.as_str(), &self.rate(fault));
        }
        faults
            .field("clock_rate", &self.clock_rate)
            .field("mixed_gaps", &self.mixed_gaps)
            .field("foreign", &self.foreign)
            .finish_non_exhaustive()
    }
}
