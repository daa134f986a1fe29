//! Counts the user-space instructions of operations, and holds them to their budgets. The counts do
//! not depend on the machine's load.
//!
//! gungraun could do this too, but its runner takes minutes to build in every run of `.ci/run`.

mod callgrind;
mod cycle;

use std::collections::BTreeMap;
use std::env;
use std::process::ExitCode;

pub use callgrind::counted;
pub use cycle::Cycle;

/// A piece of code with a budget. Add one only if its count repeats within 2 %.
#[derive(Debug)]
pub struct Operation {
    /// Its name in the table, and in the file name of its profile.
    pub name: &'static str,
    /// Sets the operation up, and repeats it inside [`counted`].
    pub run: fn(),
    /// How often `run` repeats it.
    pub repetitions: u32,
    /// The most instructions that one repetition may take: what Rust 1.100 needs on x86-64, plus up
    /// to 10 %. If another compiler needs more, set it to that count plus 10 %.
    pub budget: u32,
    /// The name of an earlier operation, to which this one is compared.
    pub baseline: Option<&'static str>,
}

/// Runs a benchmark's program. Fails if an operation exceeds its budget, or cannot be counted.
///
/// A command-line argument selects the operations with that word in their name. Each leaves the
/// file `NAME.callgrind` in the directory `profiles`, for `callgrind_annotate`.
pub fn run(operations: &[Operation], profiles: &str) -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).collect();
    if let [flag, name] = &arguments[..]
        && flag == callgrind::RUN_FLAG
    {
        let Some(operation) = operations.iter().find(|operation| operation.name == name) else {
            eprintln!("error: no operation is named {name:?}");
            return ExitCode::FAILURE;
        };
        (operation.run)();
        return ExitCode::SUCCESS;
    }
    // `cargo test --all-targets` runs this program too, without the flag.
    if !arguments.iter().any(|argument| argument == "--bench") {
        return ExitCode::SUCCESS;
    }
    let filter = arguments.iter().find(|argument| !argument.starts_with('-'));
    match check_budgets(operations, profiles, filter.map_or("", String::as_str)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Counts and prints each operation whose name contains `filter`.
fn check_budgets(operations: &[Operation], profiles: &str, filter: &str) -> Result<(), String> {
    let mut costs = BTreeMap::new();
    let mut over_budget = Vec::new();
    println!("{:<18} {:>12} {:>8}  ratio", "operation", "instructions", "budget");
    for operation in operations.iter().filter(|operation| operation.name.contains(filter)) {
        let Operation { name, repetitions, budget, baseline, .. } = *operation;
        let cost = callgrind::instructions_of(name, profiles)? / f64::from(repetitions);
        costs.insert(name, cost);

        print!("{name:<18} {cost:>12.0} {budget:>8}");
        if let Some((baseline, base)) = baseline.and_then(|name| costs.get_key_value(name)) {
            print!("  {:.2} times {baseline}", cost / base);
        }
        println!();
        if cost > f64::from(budget) {
            over_budget.push(name);
        }
    }
    if costs.is_empty() {
        return Err(format!("no operation has {filter:?} in its name"));
    }
    if !over_budget.is_empty() {
        return Err(format!("over the budget: {}", over_budget.join(", ")));
    }
    Ok(())
}
