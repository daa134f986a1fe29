//! The lines that `exec` and the program exchange.

use std::io::{self, BufRead, Read, Write};

use serde::{Deserialize, Serialize};

/// The longest message, including its newline.
const MESSAGE_BYTES: u64 = 65_536;
/// How much of a malformed message is logged.
const EXCERPT_BYTES: usize = 200;

/// A valid message, for error reports.
pub(super) const EXAMPLE: &str = r#"{"type":"released","partition":3,"id":17}"#;

/// A line to the program.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Event {
    Gained { partition: i32, token: i64 },
    Lost { partition: i32, token: i64, id: u64, drain_seconds: f64 },
}

/// A line from the program. Unknown fields are ignored.
#[derive(Clone, Copy, PartialEq, Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Message {
    Released { partition: i32, id: u64 },
    Load { partition: i32, amount: f64 },
}

/// A line that starts like a message, but is none. Both fields are short and escaped.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Malformed {
    pub(super) line: String,
    pub(super) error: String,
}

/// Reads the program's output to its end, in bounded memory. Parses the lines that start with `{`, and copies all
/// others to `prints`.
pub(super) fn split_output(
    mut output: impl BufRead,
    mut prints: impl Write,
    mut deliver: impl FnMut(Result<Message, Malformed>),
) -> io::Result<()> {
    let (mut chunk, mut starts_line, mut is_message) = (Vec::new(), true, false);
    while output.by_ref().take(MESSAGE_BYTES).read_until(b'\n', &mut chunk)? > 0 {
        if starts_line {
            is_message = trim_start(&chunk).starts_with(b"{");
        }
        if !is_message {
            // Acknowledgements must arrive even if our own output is closed.
            let _ = prints.write_all(&chunk).and_then(|()| prints.flush());
        } else if starts_line {
            deliver(parse(trim_start(&chunk)));
        }
        starts_line = chunk.ends_with(b"\n");
        chunk.clear();
    }
    Ok(())
}

/// Skips a byte order mark and whitespace.
fn trim_start(line: &[u8]) -> &[u8] {
    line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii_start()
}

fn parse(chunk: &[u8]) -> Result<Message, Malformed> {
    let parsed = match chunk.strip_suffix(b"\n").map(str::from_utf8) {
        Some(Ok(line)) => serde_json::from_str(line).map_err(|error| error.to_string()),
        Some(Err(error)) => Err(error.to_string()),
        None => Err(format!("must end with a newline within {MESSAGE_BYTES} bytes")),
    };
    parsed.map_err(|error| Malformed {
        line: excerpt(chunk.trim_ascii_end()),
        error: excerpt(error.as_bytes()),
    })
}

fn excerpt(text: &[u8]) -> String {
    let escape = |&byte: &u8| match byte {
        b' '..=b'~' => char::from(byte).to_string(),
        _ => byte.escape_ascii().to_string(),
    };
    let start: String = text.iter().take(EXCERPT_BYTES).map(escape).collect();
    if text.len() > EXCERPT_BYTES { start + "..." } else { start }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits a line, and checks that a valid message after it still arrives.
    fn split(line: &[u8]) -> (Vec<u8>, Vec<Result<Message, Malformed>>) {
        let output = [line, b"\n", EXAMPLE.as_bytes(), b"\r\n"].concat();
        let (mut prints, mut messages) = (Vec::new(), Vec::new());
        split_output(&output[..], &mut prints, |message| messages.push(message)).unwrap();
        assert_eq!(messages.pop(), Some(Ok(Message::Released { partition: 3, id: 17 })));
        (prints, messages)
    }

    #[test]
    fn prints_pass_through_unchanged() {
        let long = "x".repeat(65_536) + EXAMPLE;
        for line in [&b""[..], b"hello", b"\xff\0", long.as_bytes()] {
            assert_eq!(split(line), ([line, b"\n"].concat(), vec![]));
        }
    }

    #[test]
    fn a_malformed_message_is_named_once() {
        let long = "{".repeat(65_536) + EXAMPLE;
        for (bytes, line, error) in [
            (&br#"{"type":"lode"}"#[..], r#"{"type":"lode"}"#, "expected `released`"),
            (br#"{"type":"released","partition":3}"#, ":3}", "missing field `id`"),
            (br#"{"type":"released","partition":3,"id":-1}"#, ":-1}", "`-1`"),
            (b"{\xff\x1b[2J", r"{\xff\x1b[2J", "invalid utf-8"),
            (long.as_bytes(), "{{{...", "within 65536 bytes"),
        ] {
            let (prints, messages) = split(bytes);
            let [Err(found)] = &messages[..] else { panic!("{messages:?}") };
            assert!(found.line.ends_with(line) && found.error.contains(error), "{found:?}");
            assert!(prints.is_empty());
        }
    }
}
