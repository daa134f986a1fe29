//! The text format of plans, and of the notes that workers publish about themselves.
//!
//! A text is a list of `name=value` fields, separated by `&`. A value may be a list of *items*,
//! separated by `;`, and an item may consist of several *words*, separated by `:`.
//!
//! Workers of different releases can be in the same group, so readers skip any field that they do
//! not know, and any item that they cannot parse.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{Display, Write};

use super::load::Load;
use crate::worker_id::WorkerId;

/// Appends a field that lists `items`, unless there are none.
pub(super) fn put(text: &mut String, name: &str, items: impl IntoIterator<Item = impl Display>) {
    for (index, item) in items.into_iter().enumerate() {
        // Writing to a string cannot fail.
        let _ = match index {
            0 if text.is_empty() => write!(text, "{name}={item}"),
            0 => write!(text, "&{name}={item}"),
            _ => write!(text, ";{item}"),
        };
    }
}

/// Returns the value of the first field with this name.
pub(super) fn get<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    values(text, name).next()
}

/// Returns the values of all fields with this name.
fn values<'a>(text: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    text.split('&').filter_map(move |field| field.strip_prefix(name)?.strip_prefix('='))
}

/// Parses the field `name` as a list in which each item has `N` words.
///
/// If an item has fewer words, the missing ones are empty. If it has more, the last word contains
/// the rest of the item. Items for which `parse` returns `None` are skipped.
pub(super) fn list<'a, const N: usize, T, C: FromIterator<T>>(
    text: &'a str,
    name: &str,
    parse: impl Fn([&'a str; N]) -> Option<T>,
) -> C {
    // Read every field with this name, because a stored plan may have several fields `suspects`.
    let items = values(text, name).flat_map(|value| value.split(';'));
    let parse_item = |item: &'a str| {
        let mut words = item.splitn(N, ':');
        parse(core::array::from_fn(|_| words.next().unwrap_or("")))
    };
    items.filter_map(parse_item).collect()
}

/// Parses a worker id, which is stored in hexadecimal.
pub(super) fn worker(word: &str) -> Option<WorkerId> {
    u128::from_str_radix(word, 16).ok().map(WorkerId::from_u128)
}

/// Parses the hexadecimal [bits](Load::to_bits) of a load. Returns `None` if they are invalid, or
/// stand for a load that was never measured.
pub(super) fn load(word: &str) -> Option<Load> {
    u64::from_str_radix(word, 16).ok().map(Load::from_bits).filter(|load| load.is_known())
}

/// The maximum number of loads in a note, or in one worker's part of the plan. The limit is needed
/// because each of these texts must fit in 64 KiB.
pub(super) const MAX_LOADS: usize = 1_100;

/// Appends the field `loads`, with a `partition:load` item for each entry.
pub(super) fn put_loads(text: &mut String, loads: &BTreeMap<u16, Load>) {
    put(text, "loads", loads.iter().map(|(key, load)| format!("{key}:{:x}", load.to_bits())));
}

/// Reverses [`put_loads`].
pub(super) fn get_loads(text: &str) -> BTreeMap<u16, Load> {
    list(text, "loads", |[partition, bits]| Some((partition.parse().ok()?, load(bits)?)))
}

/// Appends `value` to `text`, percent-encoding `%`, the separators `&` and `;`, spaces, and every
/// byte that is not printable ASCII.
pub(super) fn escape(value: &str, text: &mut String) {
    for byte in value.bytes() {
        if byte.is_ascii_graphic() && !matches!(byte, b'%' | b'&' | b';') {
            text.push(byte.into());
        } else {
            // Writing to a string cannot fail.
            let _ = write!(text, "%{byte:02X}");
        }
    }
}

/// Reverses [`escape`]. Returns `None` for a broken escape or invalid UTF-8.
pub(super) fn unescape(value: &[u8]) -> Option<String> {
    let mut input = value.iter().copied();
    let mut bytes = Vec::new();
    while let Some(byte) = input.next() {
        let mut digit = || u8::try_from(char::from(input.next()?).to_digit(16)?).ok();
        bytes.push(if byte == b'%' { digit()? * 16 + digit()? } else { byte });
    }
    String::from_utf8(bytes).ok()
}
