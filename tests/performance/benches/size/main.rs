//! Compares the size of the README's program with that of `plain.rs`, which uses only redis-rs.
//!
//! `cargo bench -p n-and-i-performance --bench size` builds both as a user would: each in a package
//! of its own, with Cargo's default release profile. It then runs `strip` on them, and fails if the
//! ratio exceeds the budget.

use std::fs;
use std::path::Path;
use std::process::Command;

const BUDGET: f64 = 1.65;
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const README: &str = include_str!("../../../../README.md");
/// The default features of redis-rs are off, as in `n-and-i-redis`. They would make the plain program
/// larger, and so lower the ratio.
const PLAIN_DEPENDENCIES: &str = r#"
redis = { version = "1", default-features = false, features = ["tokio-comp"] }
tokio = { version = "1", features = ["macros", "rt-multi-thread", "signal", "time"] }
tracing-subscriber = "0.3"
"#;

fn main() {
    let dependencies: Vec<_> = readme_block("toml").lines().map(use_this_checkout).collect();
    let readme = stripped_size("readme", &dependencies.join("\n"), readme_block("rust"));
    let plain = stripped_size("plain", PLAIN_DEPENDENCIES, include_str!("plain.rs"));
    let ratio = f64::from(readme) / f64::from(plain);
    println!("| the README's program, bytes | plain redis-rs, bytes | ratio (at most {BUDGET}) |");
    println!("|---|---|---|");
    println!("| {readme} | {plain} | {ratio:.2} |");
    assert!(ratio <= BUDGET, "the README's program must be at most {BUDGET} times as large");
}

/// Returns the README's first code block in this language.
fn readme_block(language: &str) -> &'static str {
    let mut blocks = README.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.starts_with(language)).expect("a block in the README");
    block.split_once('\n').expect("code after the language").1
}

/// Replaces the git URL in a line of the README's dependencies by the crate's path.
fn use_this_checkout(line: &str) -> String {
    let Some((start, url_and_rest)) = line.split_once("git = \"") else { return line.to_owned() };
    let (_url, rest) = url_and_rest.split_once('"').expect("a quoted URL");
    let (name, _) = start.split_once(' ').expect("a crate's name");
    format!("{start}path = '{REPOSITORY}/crates/{name}'{rest}")
}

/// Builds a package with this source, and returns the size of its stripped binary in bytes.
fn stripped_size(name: &str, dependencies: &str, source: &str) -> u32 {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("size");
    let package = folder.join(name);
    let manifest = format!(
        "[workspace]\n[package]\nname = '{name}'\nedition = '2024'\n[dependencies]\n{dependencies}"
    );
    fs::create_dir_all(package.join("src")).expect("a writable target directory");
    fs::write(package.join("Cargo.toml"), manifest).expect("a writable manifest");
    fs::write(package.join("src/main.rs"), source).expect("a writable source file");
    // Both programs get the versions of the repository's lock file.
    fs::copy(Path::new(REPOSITORY).join("Cargo.lock"), package.join("Cargo.lock"))
        .expect("a lock file");

    let target = folder.join("target");
    let mut build = Command::new(env!("CARGO"));
    run(build.current_dir(&package).args(["build", "--release", "--target-dir"]).arg(&target));
    let stripped = package.join("stripped");
    run(Command::new("strip").arg("-o").arg(&stripped).arg(target.join("release").join(name)));
    let size = fs::metadata(stripped).expect("a stripped binary").len();
    size.try_into().expect("less than 4 GiB")
}

fn run(command: &mut Command) {
    let status = command.status().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(status.success(), "{command:?} must succeed");
}
