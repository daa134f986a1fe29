//! What `bbe39788` offered, stored and sent works with the current code. Its own builds are tested in
//! `balancing.rs` and in `v0_1_1/rolling_update.rs`.

mod format_5;
mod keyed_state;
pub(crate) mod programs;
mod recipient_header;
mod replica;

use std::path::Path;
use std::process::Command;

use n_and_i_test_support::Process;
use rustix::process::Signal;

/// Returns the command for one of that release's programs, built with the current crates.
fn program(name: &str, directory: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_programs-bbe39788"));
    command.arg(name).current_dir(directory).env("NO_COLOR", "1");
    command
}

pub(crate) fn shut_down(process: &mut Process) {
    process.signal(Signal::TERM);
    assert!(process.end().success(), "the program shuts down gracefully");
}
