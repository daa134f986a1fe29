//! Escaping text from stores and users, so that it can neither control a terminal nor forge a line
//! of output.

use std::fmt::Display;

/// Control characters, line separators and bidirectional overrides.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replace(text: &str, escape: fn(char) -> String) -> String {
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unsafe(character) {
            safe.push_str(&escape(character));
        } else {
            safe.push(character);
        }
    }
    safe
}

/// Returns the text on one line, with escapes such as `\n` and `\u{1b}`.
pub(crate) fn line(text: impl Display) -> String {
    replace(&text.to_string(), |character| character.escape_default().to_string())
}

/// Like [`line()`], but keeps the newlines of a multi-line message.
pub(crate) fn lines(text: impl Display) -> String {
    text.to_string().split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Escapes the unsafe characters that compact JSON may contain. The decoded value is unchanged.
pub(crate) fn json(text: &str) -> String {
    replace(text, |character| format!("\\u{:04x}", u32::from(character)))
}
