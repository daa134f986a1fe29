//! The content of a worker's note, which registries store without parsing it.

use alloc::string::String;

use super::fields::{escape, unescape};

const ADDRESS: &str = "address=";

/// What a worker publishes about itself.
///
/// The encoding is a list of `name=value` fields, separated by `&`. Values are percent-encoded, so a note is printable
/// ASCII without blanks.
///
/// ```
/// use n_and_i_core::placement::Note;
///
/// let note = Note::decode("zone=b&address=10.0.0.7:8080");
/// assert_eq!(note.address.as_deref(), Some("10.0.0.7:8080"));
/// assert_eq!(note.encode(), "address=10.0.0.7:8080");
/// ```
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct Note {
    /// Where other processes reach the worker. Readers ignore an address that is not [valid](Note::is_valid_address).
    pub address: Option<String>,
}

impl Note {
    /// The maximum length of an address, in bytes.
    pub const MAX_ADDRESS: usize = 255;

    /// Returns whether `address` has 1 to [`Note::MAX_ADDRESS`] bytes and no control characters.
    pub fn is_valid_address(address: &str) -> bool {
        (1..=Self::MAX_ADDRESS).contains(&address.len()) && !address.contains(char::is_control)
    }

    /// Parses a stored note. Skips unknown and damaged fields.
    pub fn decode(stored: impl AsRef<[u8]>) -> Self {
        let fields = stored.as_ref().split(|&byte| byte == b'&');
        let address = fields
            .filter_map(|field| unescape(field.strip_prefix(ADDRESS.as_bytes())?))
            .find(|address| Self::is_valid_address(address));
        Self { address }
    }

    /// Returns the text to store.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        if let Some(address) = &self.address {
            text.push_str(ADDRESS);
            escape(address, &mut text);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_valid_address_round_trips_as_printable_ascii() {
        for address in ["[fe80::1%eth0]:80", "https://grüße/?a=b&address=c", &" ".repeat(255)] {
            let note = Note { address: Some(address.into()) };
            assert!(note.encode().bytes().all(|byte| byte.is_ascii_graphic()));
            assert_eq!(Note::decode(note.encode()), note);
        }
    }

    #[test]
    fn damaged_fields_are_skipped() {
        for value in ["", "%", "%4", "%zz", "%FF", "a%0Ab", "\u{1b}[2J", &"a".repeat(256)] {
            assert_eq!(Note::decode([ADDRESS, value].concat()), Note::default(), "{value:?}");
        }
        assert_eq!(Note::decode(b"\xff&&=&load=%&address=a").address.as_deref(), Some("a"));
    }
}
