//! The addressing fields of a worker's note. Registries store a note without parsing it.

use alloc::string::String;
use alloc::vec::Vec;

use super::fields::{self, escape, unescape};
use crate::worker_id::WorkerId;

const ADDRESS: &str = "address=";
const UNREACHABLE: &str = "unreachable";

/// The information that a worker publishes in the registry so that requests can reach it.
///
/// The stored note may have further fields, such as loads, which this type ignores.
///
/// The encoding is a list of `name=value` fields, separated by `&`. Values are percent-encoded, so
/// a note is printable ASCII without blanks.
///
/// ```
/// use n_and_i_core::partitions::placement::Note;
///
/// let note = Note::decode("zone=b&address=10.0.0.7:8080");
/// assert_eq!(note.address.as_deref(), Some("10.0.0.7:8080"));
/// assert_eq!(note.encode(), "address=10.0.0.7:8080");
/// ```
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct Note {
    /// Where other processes reach the worker. Readers ignore an address that is not
    /// [valid](Note::is_valid_address).
    pub address: Option<String>,
    /// The members that this worker cannot reach at their addresses, although they keep renewing
    /// their leases. `n-and-i inspect` reports them. A note lists at most [`Note::MAX_UNREACHABLE`]
    /// of them.
    pub unreachable: Vec<WorkerId>,
}

impl Note {
    /// The maximum length of an address, in bytes.
    pub const MAX_ADDRESS: usize = 255;
    /// The maximum number of unreachable members that a note lists.
    pub const MAX_UNREACHABLE: usize = 8;

    /// Returns whether `address` has 1 to [`Note::MAX_ADDRESS`] bytes and no control characters.
    pub fn is_valid_address(address: &str) -> bool {
        (1..=Self::MAX_ADDRESS).contains(&address.len()) && !address.contains(char::is_control)
    }

    /// Parses a stored note. Skips unknown and damaged fields.
    pub fn decode(stored: impl AsRef<[u8]>) -> Self {
        let fields = || stored.as_ref().split(|&byte| byte == b'&');
        let address = fields()
            .filter_map(|field| unescape(field.strip_prefix(ADDRESS.as_bytes())?))
            .find(|address| Self::is_valid_address(address));
        let listed =
            fields().find_map(|field| fields::get(str::from_utf8(field).ok()?, UNREACHABLE));
        let ids = listed.into_iter().flat_map(|list| list.split(';')).filter_map(fields::worker);
        Self { address, unreachable: ids.take(Self::MAX_UNREACHABLE).collect() }
    }

    /// Returns the text to store.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        if let Some(address) = &self.address {
            text.push_str(ADDRESS);
            escape(address, &mut text);
        }
        fields::put(&mut text, UNREACHABLE, self.unreachable.iter().take(Self::MAX_UNREACHABLE));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_valid_address_round_trips_as_printable_ascii() {
        for address in ["[fe80::1%eth0]:80", "https://grüße/?a=b&address=c", &" ".repeat(255)] {
            let note = Note { address: Some(address.into()), ..Note::default() };
            assert!(note.encode().bytes().all(|byte| byte.is_ascii_graphic()));
            assert_eq!(Note::decode(note.encode()), note);
        }
    }

    #[test]
    fn a_note_lists_a_bounded_number_of_unreachable_members() {
        let unreachable: Vec<_> = (1..100).map(WorkerId::from_u128).collect();
        let text = Note { address: Some("a".into()), unreachable: unreachable.clone() }.encode();
        assert!(text.len() < 300, "{text}");
        assert_eq!(Note::decode(text).unreachable, unreachable[..Note::MAX_UNREACHABLE]);
        assert_eq!(Note::decode(b"\xff&unreachable=;x;2").unreachable, [WorkerId::from_u128(2)]);
    }

    #[test]
    fn damaged_fields_are_skipped() {
        for value in ["", "%", "%4", "%zz", "%FF", "a%0Ab", "\u{1b}[2J", &"a".repeat(256)] {
            assert_eq!(Note::decode([ADDRESS, value].concat()), Note::default(), "{value:?}");
        }
        assert_eq!(Note::decode(b"\xff&&=&load=%&address=a").address.as_deref(), Some("a"));
    }
}
