//! The `simulate` command, which runs groups in virtual time and injects faults. It prints a table
//! of all runs, or a JSON object for each run.

pub(crate) mod table;

use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;

use n_and_i_sim::{Outcome, Scenario};
use serde::Serializer;
use serde_json::{Value, json};

use crate::output::ignore_closed_pipe;
use crate::simulate::table::Table;

/// The validated options of `simulate`.
pub(crate) struct Simulation {
    /// The runs to simulate, of which there is at least one. They are generated on demand, because
    /// there may be millions.
    pub(crate) runs: Box<dyn Iterator<Item = Run>>,
    pub(crate) json: bool,
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").field("json", &self.json).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) settings: Fields,
    pub(crate) scenario: Scenario,
    pub(crate) seed: u64,
}

impl Run {
    fn asks_for_faults(&self) -> bool {
        self.settings.iter().any(|(name, value)| *name == "faults" && value != "none")
    }
}

/// Names and values, as in a JSON object. All runs have the same names.
pub(crate) type Fields = Vec<(&'static str, Value)>;

/// Runs the simulation. Exits with 1 if any run had a violation.
pub(crate) fn run(simulation: Simulation) -> io::Result<ExitCode> {
    let mut output = io::stdout().lock();
    let mut table = None;
    let mut runs = 0_usize;
    let mut broken = 0;
    let mut without_faults = 0;
    for run in simulation.runs {
        let outcome = run.scenario.run(run.seed);
        runs += 1;
        broken += usize::from(outcome.violation.is_some());
        without_faults += usize::from(run.asks_for_faults() && outcome.faults.is_empty());
        let fields: Fields = run.settings.iter().cloned().chain(figures(&outcome)).collect();
        if simulation.json {
            let mut line = Vec::new();
            serde_json::Serializer::new(&mut line).collect_map(fields)?;
            line.push(b'\n');
            ignore_closed_pipe(output.write_all(&line))?;
        } else {
            table.get_or_insert_with(|| Table::new(run.settings.len())).push(&fields);
        }
    }
    if let Some(table) = table {
        ignore_closed_pipe(table.write(&mut output))?;
        if without_faults > 0 {
            let note = format!("No fault occurred in {without_faults} of {runs} runs.");
            ignore_closed_pipe(writeln!(output, "\n{note} Raise --intervals or the fault rates."))?;
        }
    }
    if broken > 0 {
        let alarm = format!("{broken} of {runs} runs broke an invariant: see the violation field");
        ignore_closed_pipe(writeln!(io::stderr(), "n-and-i: {alarm}"))?;
        return Ok(ExitCode::FAILURE);
    }
    if !simulation.json {
        writeln!(output, "\nNo task had two owners.")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn figures(outcome: &Outcome) -> Fields {
    let unsettled = to_f64(outcome.unsettled) / to_f64(outcome.peaces);
    let share = |time: f64| rounded(time / to_f64(outcome.worker_intervals));
    let idle = outcome.idle.iter().map(|(reason, time)| (reason.as_str(), share(*time)));
    let counts = outcome.faults.iter().map(|(fault, count)| (fault.as_str(), *count));
    vec![
        ("settled", rounded(1.0 - unsettled)),
        ("served_mean", rounded(outcome.served_mean)),
        ("served_min", rounded(outcome.served_min)),
        ("first_ownership", rounded(outcome.first_lease)),
        ("lost_per_join", rounded(outcome.lost_per_join)),
        ("lost_per_leave", rounded(outcome.lost_per_leave)),
        ("lost_per_restart", rounded(outcome.lost_per_restart)),
        ("lost_per_crash", rounded(outcome.lost_per_crash)),
        ("idle", idle.collect()),
        ("fault_counts", counts.collect()),
        ("violation", json!(outcome.violation.as_ref().map(ToString::to_string))),
    ]
}

/// Rounds to four decimal places. Missing values and NaN become null.
pub(crate) fn rounded(value: impl Into<Option<f64>>) -> Value {
    json!(value.into().map(|value| (value * 1e4).round() / 1e4))
}

#[expect(clippy::cast_precision_loss, reason = "rounded when it is shown")]
pub(crate) fn to_f64(count: u64) -> f64 {
    count as f64
}
