//! Generates the cases of a test, and shrinks one that fails.

use std::fmt;

use super::failure::Failure;
use crate::faults::{Fault, Faults};
use crate::random::Random;

/// The greatest drift of a process's clock.
const CLOCK_RATE: f64 = 0.001;

/// The number of seeds with which [`shrink`] tries each kind of fault on its own.
const SEEDS_PER_KIND: u64 = 6;

/// Everything that determines a run, apart from the loop and its configuration.
#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) seed: u64,
    pub(super) faults: Faults,
}

impl Case {
    /// Returns a case with about a third of all kinds of fault, at up to eight times their usual
    /// rates.
    ///
    /// With all kinds at once, the group would have little time to work, and a mistake in a loop
    /// shows only while the loop is working. Seed 1 has no faults, so that a mistake that shows
    /// even without faults is reported with the shortest possible timeline.
    pub(super) fn generate(seed: u64) -> Self {
        let mut random = Random::new(seed).fork();
        let mut faults = Faults::none();
        for &fault in Fault::ALL {
            if seed != 1 && random.chance(chance_of(fault)) {
                let factor = f64::from(1_u8 << random.index(4));
                faults = faults.with(fault, fault.usual_rate() * factor);
            }
        }
        Self { seed, faults }
    }

    /// Returns the size of the group.
    pub(super) fn processes(&self) -> usize {
        [2, 3, 4][(self.seed % 3) as usize]
    }

    /// Returns whether writes take time in this case. Like `has_late_replies`, this depends only on
    /// the seed, so that `with_case` reproduces it. Seed 1 has neither slow writes nor late
    /// replies.
    pub(super) fn has_slow_writes(&self) -> bool {
        self.seed.is_multiple_of(2)
    }

    pub(super) fn has_late_replies(&self) -> bool {
        self.seed % 5 >= 3
    }

    /// Returns the case's faults with clock drift added. Leaves out those that need a second
    /// interval length, because all processes of a test share one configuration.
    pub(super) fn supported_faults(&self) -> Faults {
        let mut faults = Faults::none();
        for fault in self.faults.kinds().filter(|fault| !fault.is_of_other_intervals()) {
            faults = faults.with(fault, self.faults.rate(fault));
        }
        faults.clock_rate = CLOCK_RATE;
        faults
    }
}

impl fmt::Display for Case {
    /// Writes the call that selects this case.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, ".with_case({}, Faults::none()", self.seed)?;
        for fault in self.faults.kinds() {
            write!(f, ".with(Fault::{fault:?}, {:?})", self.faults.rate(fault))?;
        }
        f.write_str(")")
    }
}

/// Returns the probability that a generated case has this kind of fault.
fn chance_of(fault: Fault) -> f64 {
    match fault {
        // Make long stalls common. Only they reveal a loop that checks its lease too late, or with
        // a stale reading of the clock.
        Fault::LongStall => 0.7,
        // This fault tests the protocol rather than the user's loop, and starts a dozen processes.
        // Its parts, such as clock steps and crashes, also occur as other kinds of fault.
        Fault::LeapAndJoin => 0.0,
        _ if fault.is_of_other_intervals() => 0.0,
        _ => 0.35,
    }
}

/// Looks for a case with the same problem and fewer kinds of fault.
///
/// Removing one kind of fault changes the times at which the others strike, so the problem may
/// vanish by chance. The search therefore first tries each kind on its own, with several seeds. If
/// no single kind causes the problem, it removes kinds from the original case one by one.
pub(super) fn shrink(
    mut failure: Failure,
    mut examine: impl FnMut(&Case) -> Result<(), Failure>,
) -> Failure {
    let problem = failure.problem();
    let mut reproduce =
        |case: Case| examine(&case).err().filter(|found| found.problem() == problem);
    if failure.faults().kinds().count() > 1 {
        for seed in 1..=SEEDS_PER_KIND {
            for fault in failure.faults().kinds() {
                let faults = Faults::none().with(fault, 4.0 * fault.usual_rate());
                if let Some(found) = reproduce(Case { seed, faults }) {
                    return found;
                }
            }
        }
    }
    for fault in failure.faults().clone().kinds() {
        let faults = failure.faults().clone().with(fault, 0.0);
        if let Some(found) = reproduce(Case { seed: failure.seed(), faults }) {
            failure = found;
        }
    }
    failure
}
