//! Counts the user-space instructions of requests and of a rebalance, and fails if one exceeds its
//! budget. `.ci/run instructions` runs this program:
//!
//! ```sh
//! cargo bench --profile release -p n-and-i-performance-requests
//! ```
//!
//! Add `-- read` to count only the operations with that word in their name. The budgets are for the
//! release profile, which users build with. The workspace's profile for benchmarks hides costs.

mod callgrind;
mod group;
mod http;
mod keyed;
mod partitions;

use std::collections::BTreeMap;
use std::env;
use std::process::ExitCode;

struct Operation {
    name: &'static str,
    /// Sets the operation up, and repeats it inside [`callgrind::count`].
    run: fn(),
    repetitions: u32,
    /// The most instructions that one repetition may take.
    budget: u32,
    /// The name of an earlier operation, to which this one is compared.
    baseline: Option<&'static str>,
}

/// The budgets are what Rust 1.95 needs on x86-64, plus 10 %. If another compiler needs more, set
/// them to its counts plus 10 %. Add an operation only if its count repeats within 2 %.
const OPERATIONS: [Operation; 9] = [
    Operation {
        name: "wait-among-25",
        run: || partitions::wait_for_loads(25),
        repetitions: 25 * partitions::REQUESTS_PER_PARTITION,
        budget: 12_200,
        baseline: None,
    },
    Operation {
        name: "wait-among-251",
        run: || partitions::wait_for_loads(251),
        repetitions: 251 * partitions::REQUESTS_PER_PARTITION,
        budget: 12_500,
        baseline: Some("wait-among-25"),
    },
    Operation {
        name: "first-read",
        run: keyed::first_read,
        repetitions: keyed::KEYS,
        budget: 31_700,
        baseline: None,
    },
    Operation {
        name: "warm-read",
        run: keyed::warm_read,
        repetitions: keyed::KEYS,
        budget: 2_440,
        baseline: None,
    },
    Operation {
        name: "update",
        run: keyed::update,
        repetitions: keyed::KEYS,
        budget: 23_400,
        baseline: None,
    },
    Operation {
        name: "http-plain-axum",
        run: http::plain_axum,
        repetitions: http::REQUESTS,
        budget: 15_300,
        baseline: None,
    },
    Operation {
        name: "http-local",
        run: http::local,
        repetitions: http::REQUESTS,
        budget: 22_900,
        baseline: Some("http-plain-axum"),
    },
    Operation {
        name: "http-forwarded",
        run: http::forwarded,
        repetitions: http::REQUESTS,
        budget: 87_700,
        baseline: Some("http-plain-axum"),
    },
    Operation {
        name: "rebalance",
        run: partitions::rebalance,
        repetitions: partitions::MOVED,
        budget: 38_500,
        baseline: None,
    },
];

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).collect();
    if let [flag, name] = &arguments[..]
        && flag == callgrind::RUN_FLAG
    {
        let operation = OPERATIONS.iter().find(|operation| operation.name == name);
        (operation.expect("the name of an operation").run)();
        return ExitCode::SUCCESS;
    }
    // `cargo test --all-targets` runs this program too, without the flag.
    if !arguments.iter().any(|argument| argument == "--bench") {
        return ExitCode::SUCCESS;
    }
    let filter = arguments.iter().find(|argument| !argument.starts_with('-'));
    match check_budgets(filter.map_or("", String::as_str)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Counts and prints each operation whose name contains `filter`.
fn check_budgets(filter: &str) -> Result<(), String> {
    let mut costs = BTreeMap::new();
    let mut over_budget = Vec::new();
    println!("{:<16} {:>12} {:>8}  ratio", "operation", "instructions", "budget");
    for operation in OPERATIONS.iter().filter(|operation| operation.name.contains(filter)) {
        let Operation { name, repetitions, budget, baseline, .. } = *operation;
        let cost = callgrind::instructions_of(name)? / f64::from(repetitions);
        costs.insert(name, cost);

        print!("{name:<16} {cost:>12.0} {budget:>8}");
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
        return Err(format!("over the budget in {}: {}", file!(), over_budget.join(", ")));
    }
    Ok(())
}
