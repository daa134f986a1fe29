//! Counts instructions with Valgrind's Callgrind, in a child process for each operation.

use std::hint::black_box;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Makes this program run the operation whose name follows.
pub(crate) const RUN_FLAG: &str = "--run";

/// Runs `work`. Callgrind finds this function by its name, and counts only what happens inside.
#[inline(never)]
pub fn counted(work: &mut dyn FnMut()) {
    black_box(work)();
    // Prevents a tail call, which would leave this function before the work is done.
    black_box(());
}

/// Returns the instructions of all repetitions of an operation.
pub(crate) fn instructions_of(name: &str, profiles: &str) -> Result<f64, String> {
    let program = env::current_exe().map_err(|error| format!("this program is gone: {error}"))?;
    let path = Path::new(profiles).join(format!("{name}.callgrind"));
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--collect-atstart=no"])
        .arg(concat!("--toggle-collect=", module_path!(), "::counted"))
        .arg(format!("--callgrind-out-file={}", path.display()))
        .arg(program)
        .args([RUN_FLAG, name])
        .status()
        .map_err(|error| format!("valgrind does not start, so install it: {error}"))?;
    if !status.success() {
        return Err(format!("{name} failed with {status}"));
    }

    let profile = fs::read_to_string(&path)
        .map_err(|error| format!("{} is unreadable: {error}", path.display()))?;
    let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
    // A count of zero would be within every budget.
    total.filter(|total| *total > 0.0).ok_or(format!("Callgrind counted nothing for {name}"))
}
