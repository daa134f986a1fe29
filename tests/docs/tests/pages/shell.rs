//! The commands on all pages survive pasting into an interactive zsh, the default shell of macOS.

use std::fs;

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TextMergeStream};

use crate::links::{pages, root};

/// Returns the blocks of shell commands on a page. A script that starts with `#!` is left out,
/// because readers save it to a file.
fn pasted_blocks(page: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut events = TextMergeStream::new(Parser::new(page));
    while let Some(event) = events.next() {
        if let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) = event
            && ["sh", "bash", "zsh", "shell"].contains(&language.as_ref())
            && let Some(Event::Text(block)) = events.next()
            && !block.starts_with("#!")
        {
            blocks.push(block.into_string());
        }
    }
    blocks
}

/// Fails with `advice` and a list of the lines for which `is_broken` holds, if there are any.
fn assert_no_command(is_broken: impl Fn(&str) -> bool, advice: &str) {
    let mut paths = Vec::new();
    pages(&root(), &mut paths);
    let mut checked = 0;
    let mut broken = Vec::new();
    for path in paths {
        for block in pasted_blocks(&fs::read_to_string(&path).unwrap()) {
            let lines = block.lines().filter(|line| is_broken(line));
            broken.extend(lines.map(|line| format!("{}: {line}", path.display())));
            checked += 1;
        }
    }
    assert!(checked > 0, "no page has shell commands");
    assert!(broken.is_empty(), "{advice}:\n{}", broken.join("\n"));
}

#[test]
fn no_command_has_a_comment() {
    assert_no_command(
        |line| line.split_whitespace().any(|word| word.starts_with('#')),
        "zsh passes a pasted comment on as arguments, so move it into the text",
    );
}

#[test]
fn no_array_of_process_ids_triggers_history_expansion() {
    assert_no_command(
        |line| line.contains("$!)"),
        "zsh takes `!)` for a reference to its history, so write `( $! )`",
    );
}
