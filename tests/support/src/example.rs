//! Finds the executables of examples.

use std::env;
use std::path::PathBuf;

/// Returns the path of an example's executable.
///
/// `cargo test` builds the examples with the tests. But `cargo test --test NAME` does not, so the
/// executable may then be outdated or missing.
pub fn example(name: &str) -> PathBuf {
    let test = env::current_exe().expect("a test has a program");
    let profile = test.ancestors().nth(2).expect("target/PROFILE/deps/TEST");
    let program = profile.join("examples").join(name);
    assert!(program.exists(), "no {}: cargo build --example {name}", program.display());
    program
}
