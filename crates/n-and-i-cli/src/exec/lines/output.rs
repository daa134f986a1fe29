//! With `--json-lines`, separates the protocol messages in the program's standard output from its
//! ordinary output.

use std::io::{self, BufRead, Read};

use serde::Deserialize;
use serde_json::{Deserializer, Value};

use super::messages::{MESSAGE_BYTES, Malformed, Message, parse, trim_start};

/// Reads the program's output until EOF. Messages are passed to `deliver`, and all other bytes to
/// `print`. Memory use is bounded, however long a line is.
pub(super) fn split_output(
    mut output: impl BufRead,
    mut print: impl FnMut(&[u8]),
    mut deliver: impl FnMut(Result<Message, Malformed>),
) -> io::Result<()> {
    let mut chunk = Vec::new();
    let mut starts_line = true;
    while output.by_ref().take(MESSAGE_BYTES).read_until(b'\n', &mut chunk)? > 0 {
        if starts_line && trim_start(&chunk).starts_with(b"{") {
            split_line(&chunk, &mut print, &mut deliver);
        } else {
            print(&chunk);
        }
        starts_line = chunk.ends_with(b"\n");
        chunk.clear();
    }
    Ok(())
}

fn split_line(
    line: &[u8],
    print: &mut impl FnMut(&[u8]),
    deliver: &mut impl FnMut(Result<Message, Malformed>),
) {
    let Some(objects) = objects(trim_start(line)) else {
        // The line contains something other than complete JSON objects, so it is not a message. But
        // it may be a garbled acknowledgement, which the user should hear about.
        if String::from_utf8_lossy(line).contains("released")
            && let Err(malformed) = parse(trim_start(line))
        {
            deliver(Err(malformed));
        }
        return print(line);
    };
    let mut others = Vec::new();
    for (object, text) in &objects {
        if matches!(object["type"].as_str(), Some("released" | "load")) {
            let message = Message::deserialize(object);
            let is_valid = message.is_ok();
            deliver(message.map_err(|error| Malformed::new(text, &error.to_string())));
            if is_valid {
                continue;
            }
        }
        others.push(*text);
    }
    if others.len() == objects.len() {
        print(line);
    } else if !others.is_empty() {
        others.push(b"\n");
        print(&others.concat());
    }
}

/// Splits a line into JSON objects, and returns each with its source text. Returns `None` if the
/// line is incomplete, or contains anything other than JSON objects.
///
/// A line may contain several objects, because Python's `print` writes its text and its newline
/// separately, so that the output of two threads can end up on one line. An object next to plain
/// text is not accepted. It may be a message that is merely quoted in a log line, and that must not
/// release a partition.
fn objects(line: &[u8]) -> Option<Vec<(Value, &[u8])>> {
    let mut stream = Deserializer::from_slice(line.strip_suffix(b"\n")?).into_iter::<Value>();
    let mut objects = Vec::new();
    let mut start = 0;
    while let Some(value) = stream.next() {
        objects.push((value.ok().filter(Value::is_object)?, &line[start..stream.byte_offset()]));
        start = stream.byte_offset();
    }
    Some(objects)
}

#[cfg(test)]
mod tests {
    use n_and_i_core_support::damage::search;

    use super::super::messages::EXAMPLE;
    use super::*;

    const RELEASED: Result<Message, Malformed> = Ok(Message::Released { partition: 3, id: 17 });

    fn split(output: &[u8]) -> (Vec<u8>, Vec<Result<Message, Malformed>>) {
        let mut prints = Vec::new();
        let mut messages = Vec::new();
        let print = |bytes: &[u8]| prints.extend_from_slice(bytes);
        split_output(output, print, |message| messages.push(message)).unwrap();
        (prints, messages)
    }

    /// Checks that the line is printed unchanged, also as an unterminated last line, and hides no
    /// later message.
    fn passed_on(line: &[u8]) -> Vec<Result<Message, Malformed>> {
        assert_eq!(split(line).0, line);
        let (prints, mut messages) = split(&[line, b"\n", EXAMPLE.as_bytes(), b"\r\n"].concat());
        assert_eq!((prints, messages.pop()), ([line, b"\n"].concat(), Some(RELEASED)));
        messages
    }

    #[test]
    fn ordinary_program_output_passes_through_unchanged() {
        for line in [
            "x".repeat(65_536) + EXAMPLE,
            "{".repeat(65_536) + EXAMPLE,
            format!("about to send {EXAMPLE}"),
            format!(r#" {{"level":30,"sent":{EXAMPLE}}} "#),
            r#"{"type":"request"}{"type":7}"#.into(),
            r#"{"type":"alive","within_seconds":1}"#.into(),
            r#"{"type":"failed","partition":3,"error":"refused"}"#.into(),
            r#"{"type":"failed","partition":3,"error":"not released \ud83d"}"#.into(),
            r#"{"type":"recovered","partition":3}"#.into(),
            "{ a: 1 }".into(),
            String::new(),
        ] {
            assert_eq!(passed_on(line.as_bytes()), []);
        }
        for line in [&b"\xff\0"[..], b"{\xff"] {
            assert_eq!(passed_on(line), []);
        }
    }

    #[test]
    fn a_malformed_message_is_reported_once_and_passed_through() {
        let quoted = format!("{EXAMPLE} is next");
        let long = EXAMPLE.to_owned() + &" ".repeat(65_536);
        for (bytes, line, error) in [
            (&br#"{"type":"released","partition":3}"#[..], ":3}", "missing field `id`"),
            (br#"{"type":"released","partition":3,"id":-1}"#, ":-1}", "`-1`"),
            (br#"{"type":"load"}"#, r#""load"}"#, "missing field `partition`"),
            (b"{released\xff\x1b[2J", r"\xff\x1b[2J", "invalid utf-8"),
            (quoted.as_bytes(), "is next", "trailing characters"),
            (long.as_bytes(), "17}", "within 65536 bytes"),
        ] {
            let messages = passed_on(bytes);
            let [Err(found)] = &messages[..] else { panic!("{messages:?}") };
            assert!(found.line.ends_with(line) && found.error.contains(error), "{found:?}");
        }
    }

    #[test]
    fn protocol_messages_are_separated_from_other_json_on_the_same_line() {
        let (prints, messages) = split(format!("{EXAMPLE}{{\"a\": 1}}{EXAMPLE}\n").as_bytes());
        assert_eq!(prints, b"{\"a\": 1}\n");
        assert_eq!(messages, [RELEASED, RELEASED]);
    }

    #[test]
    fn a_damaged_line_is_printed_unchanged_unless_it_contains_a_valid_message() {
        let shared =
            format!(r#"{{"level":30}}{EXAMPLE}{{"type":"load","partition":3,"amount":2}}"#);
        search(|damage| {
            let valid = damage.random.pick(&[EXAMPLE, &shared]);
            let line = [damage.bytes(valid.as_bytes()), b"\n".to_vec()].concat();
            let (prints, mut messages) = split(&[&line, EXAMPLE.as_bytes(), b"\n"].concat());
            assert_eq!(messages.pop(), Some(RELEASED));
            assert!(prints == line || messages.iter().any(Result::is_ok));
        });
    }
}
