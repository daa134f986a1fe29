//! The programs in the README and the tutorials of `830a5ce2` work with the current code.

use std::path::Path;
use std::process::Command;

use n_and_i_test_support::{Process, RedisServer};

use crate::v0_1_2::programs::{check_tutorial, check_tutorial_for_postgres, wait_for_pairs};
use crate::v0_1_2::shut_down;

/// Returns the command for one of that release's programs, built with the current crates.
fn program(name: &str, directory: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_programs-830a5ce2"));
    command.arg(name).current_dir(directory).env("NO_COLOR", "1");
    command
}

#[test]
fn the_tutorial() {
    check_tutorial(program);
}

#[test]
#[ignore = "long run in real time"]
fn the_tutorial_for_postgres() {
    check_tutorial_for_postgres(program);
}

#[test]
#[ignore = "long run in real time"]
fn two_copies_of_the_readme_program_divide_the_feeds() {
    let server = RedisServer::start();
    let mut command = program("pair-reader", Path::new("."));
    command.env("REDIS_URL", server.url());
    let mut one = Process::start(&mut command);
    let mut other = Process::start(&mut command);
    wait_for_pairs(&[&one, &other]);
    shut_down(&mut one);
    shut_down(&mut other);
}
