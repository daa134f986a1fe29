//! The address of the repository stands in the workspace's `Cargo.toml`, and pages repeat it.

use std::fs::{read_to_string, write};
use std::path::Path;

const ADDRESS: &str = env!("CARGO_PKG_REPOSITORY");

/// The page with this address wherever it gets something from git, and how often that is.
fn with_address(page: &str, address: &str) -> (String, usize) {
    let (mut text, mut count) = (page.to_owned(), 0);
    for (start, end) in [("{ git = \"", '"'), ("--git ", ' ')] {
        let mut pieces = text.split(start);
        let mut replaced = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (_, rest) = piece.split_once(end).expect("an address ends");
            replaced.extend([start, address, &end.to_string(), rest]);
            count += 1;
        }
        text = replaced;
    }
    (text, count)
}

#[test]
fn dependencies_name_the_repository() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (page, times) in [
        ("README.md", 2),
        ("docs/guides/getting-started.md", 2),
        ("docs/guides/getting-started-postgres.md", 2),
        ("docs/guides/pairs.md", 8),
        ("docs/guides/state.md", 3),
        ("docs/reference/command-line.md", 1),
    ] {
        let text = read_to_string(root.join(page)).unwrap();
        let (right, count) = with_address(&text, ADDRESS);
        assert_eq!(count, times, "{page}");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            write(root.join(page), right).unwrap();
        } else {
            assert!(text == right, "{page} must name {ADDRESS}: the top of Cargo.toml says how");
        }
    }
}

#[test]
fn another_address_is_replaced() {
    let page = "a = { git = \"https://old\" }\nb = { git = \"x\", features = [] }\n--git old a";
    let new = "a = { git = \"new\" }\nb = { git = \"new\", features = [] }\n--git new a";
    assert_eq!(with_address(page, "new"), (new.to_owned(), 3));
}
