//! A manifest turns off the unit tests or doctests of a package that has none, because even an
//! empty test program takes time to build. A test that is added there later would never run, and
//! Cargo would not say so.

use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};

/// Its macro writes tests into the packages that call it.
const WRITES_TESTS: &str = "tests/stores/src/lib.rs";

/// Returns the files in a directory and below it, without build output.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            found.push(path);
        } else if !path.ends_with("target") {
            found.extend(files(&path));
        }
    }
    found
}

/// Asserts that no source file has one of `signs` if its package's manifest has the line `setting`.
fn assert_nothing_is_skipped(setting: &str, signs: &[&str]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let all = [files(&root.join("crates")), files(&root.join("tests"))].concat();
    let mut checked = 0;
    for manifest in all.iter().filter(|path| path.ends_with("Cargo.toml")) {
        let text = read_to_string(manifest).unwrap();
        if !text.lines().any(|line| line == setting) {
            continue;
        }
        let sources = manifest.with_file_name("src");
        for path in all.iter().filter(|path| path.starts_with(&sources)) {
            if path.ends_with(WRITES_TESTS) {
                continue;
            }
            let source = read_to_string(path).unwrap();
            for sign in signs {
                let (path, manifest) = (path.display(), manifest.display());
                assert!(
                    !source.contains(sign),
                    "{path} has {sign}: delete `{setting}` in {manifest}"
                );
            }
            checked += 1;
        }
    }
    assert!(checked > 0, "no manifest has `{setting}`");
}

#[test]
fn no_unit_test_is_turned_off() {
    assert_nothing_is_skipped("test = false", &["#[test]", "#[tokio::test", "#[cfg(test)]"]);
}

#[test]
fn no_doctest_is_turned_off() {
    assert_nothing_is_skipped("doctest = false", &["/// ```", "//! ```", "doc = include_str!"]);
}
