//! Finds, in the simulator, the largest group that keeps its tasks owned, for each interval and
//! network delay.
//!
//! `cargo bench -p n-and-i-performance --bench groups` takes up to an hour, most of it for
//! partitions. It also draws `docs/images/group-size.svg`.

mod plot;

use std::time::Duration;

use n_and_i_sim::{Faults, Outcome, Scenario};

const INTERVALS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(30)];
/// Mean delays of a message, one way. Half of it is the same for all messages, the rest is
/// exponentially distributed.
const DELAYS: [Duration; 4] = [
    Duration::from_micros(100),
    Duration::from_micros(500),
    Duration::from_millis(2),
    Duration::from_millis(10),
];
/// No larger group is tried.
const LARGEST: u16 = 10_000;

/// The largest groups at one interval and delay.
struct Cell {
    sharing: &'static str,
    interval: Duration,
    delay: Duration,
    /// The largest group in which at least 99 % of the tasks have an owner, on average.
    mostly: u16,
    /// The largest group in which every task has an owner at every moment.
    always: u16,
}

fn main() {
    println!("| shares by | interval | delay, mean | 99 % served | all own, always |");
    println!("|---|---|---|---|---|");
    let mut cells = Vec::new();
    for sharing in ["pairs", "partitions"] {
        for interval in INTERVALS {
            for delay in DELAYS {
                let largest = |enough| largest(sharing, interval, delay, enough);
                // Allow for rounding errors in the sum of the shares.
                let always = largest(|outcome| outcome.served_min > 1.0 - 1e-9);
                let mostly = match always {
                    LARGEST => LARGEST,
                    _ => largest(|outcome| outcome.served_mean >= 0.99),
                };
                println!("| {sharing} | {interval:?} | {delay:?} | {mostly} | {always} |");
                cells.push(Cell { sharing, interval, delay, mostly, always });
            }
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/images/group-size.svg");
    plot::draw(path, &cells).expect("the file can be written");
}

/// Returns the largest group size whose outcome satisfies `enough`, to within about 2 %. Doubles
/// the size until that fails, and then bisects.
fn largest(
    sharing: &str,
    interval: Duration,
    delay: Duration,
    enough: fn(&Outcome) -> bool,
) -> u16 {
    let holds = |workers: u16| {
        let partitions = (sharing == "partitions").then_some(i32::from(2 * workers));
        let scenario = Scenario::new(workers.into(), Faults::none())
            .with_timing(interval, 0.15)
            .expect("a gap that will do")
            .with_delay(delay)
            .with_partitions(partitions)
            .with_intervals(25)
            .allow_unsettled();
        (1..=3).all(|seed| {
            let outcome = scenario.run(seed);
            assert_eq!(outcome.violation, None, "seed {seed}");
            enough(&outcome)
        })
    };
    let (mut good, mut bad) = (0, 1);
    while holds(bad) {
        if bad == LARGEST {
            return LARGEST;
        }
        (good, bad) = (bad, LARGEST.min(2 * bad));
    }
    while bad - good > 1.max(good / 50) {
        let middle = u16::midpoint(good, bad);
        if holds(middle) { good = middle } else { bad = middle }
    }
    good
}
