//! Prints the cost of membership changes with pairs and with partitions as a Markdown table: `cargo
//! run --release -p n-and-i-sim --example rebalancing`. The optional argument is the number of runs
//! to average (default 20). Seeds start at 1.

use n_and_i_sim::{Faults, Outcome, Plan, Scenario};

const PARTITIONS: i32 = 256;
/// How many changes there are in a run.
const CHANGES: f64 = 500.0;

/// A label, a plan, its period in intervals, and the metric to read.
type Row = (&'static str, Plan, f64, fn(&Outcome) -> Option<f64>);

const ROWS: [Row; 6] = [
    ("served, a restart every interval", Plan::RollingRestart, 1.0, |run| Some(run.served_mean)),
    ("served, a restart every 4 intervals", Plan::RollingRestart, 4.0, |run| Some(run.served_mean)),
    ("served, a restart every 10 intervals", Plan::RollingRestart, 10.0, |run| {
        Some(run.served_mean)
    }),
    ("intervals lost by a join", Plan::JoinAndLeave, 10.0, |run| run.lost_per_join),
    ("intervals lost by a leave", Plan::JoinAndLeave, 10.0, |run| run.lost_per_leave),
    ("intervals lost by a restart", Plan::RollingRestart, 10.0, |run| run.lost_per_restart),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let asked = std::env::args().nth(1).unwrap_or("20".to_owned());
    let Ok(runs @ 1_u32..) = asked.parse() else {
        return Err(
            format!("the number of runs is {asked:?}, must be a whole number from 1").into()
        );
    };
    println!("| workers | | pairs | {PARTITIONS} partitions |\n|---|---|---|---|");
    for workers in [3, 10, 30] {
        for (name, plan, every, figure) in ROWS {
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "small")]
            let intervals = (CHANGES * every) as u64;
            let scenario = Scenario::new(workers, Faults::none()).with_plan(plan, every)?;
            let scenario = scenario.with_intervals(intervals);
            print!("| {workers} | {name} |");
            for partitions in [None, Some(PARTITIONS)] {
                let scenario = scenario.clone().with_partitions(partitions);
                let mut sum = 0.0;
                for seed in 1..=runs {
                    let outcome = scenario.run(seed.into());
                    if let Some(violation) = outcome.violation {
                        return Err(format!("{scenario:?}, seed {seed}: {violation}").into());
                    }
                    sum += figure(&outcome).ok_or("there was no such change")?;
                }
                print!(" {:.3} |", sum / f64::from(runs));
            }
            println!();
        }
    }
    Ok(())
}
