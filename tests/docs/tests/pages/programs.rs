//! The programs on these pages are examples that the tests run.

use std::fs::read_to_string;
use std::path::Path;

#[test]
fn programs_are_those_of_the_examples() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (page, example) in [
        ("README.md", "device-poller"),
        ("crates/n-and-i/README.md", "device-poller"),
        ("docs/guides/getting-started.md", "feed-reader"),
        ("docs/guides/getting-started-postgres.md", "feed-reader-postgres"),
        ("docs/guides/pairs.md", "pairs"),
    ] {
        let path = root.join(format!("crates/examples/examples/{example}.rs"));
        let source = read_to_string(path).unwrap();
        let (_, program) = source.split_once("\n\nuse ").expect("a comment, then the program");
        let text = read_to_string(root.join(page)).unwrap();
        let quoted = format!("```rust,no_run\nuse {program}```\n");
        assert!(text.contains(&quoted), "{page} must have the program of the example {example}");
    }
}
