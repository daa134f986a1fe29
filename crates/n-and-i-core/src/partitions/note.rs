//! The text that a worker publishes to its group.

use alloc::string::String;
use core::fmt;

/// One line of text that a worker publishes, such as its address. The registry stores it without
/// parsing it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Note {
    number: u64,
    text: String,
}

impl Note {
    /// The maximum length of the text, in bytes.
    pub const MAX_LEN: usize = 65_536;
    /// The greatest valid sequence number. It is small enough to be represented exactly in the
    /// Redis script, where all numbers are floating-point.
    pub const MAX_NUMBER: u64 = 999_999_999_999_999;

    /// Creates a note with the sequence number `number`.
    ///
    /// The registry only replaces a stored note with one that has a greater number, so a delayed
    /// duplicate is harmless.
    ///
    /// # Errors
    /// If the number is 0 or too great, or if the text is too long or contains a control character.
    pub fn new(number: u64, text: impl Into<String>) -> Result<Self, InvalidNote> {
        let text = text.into();
        if !(1..=Self::MAX_NUMBER).contains(&number) {
            Err(InvalidNote::Number(number))
        } else if text.len() > Self::MAX_LEN {
            Err(InvalidNote::Length(text.len()))
        } else if let Some(control) = text.chars().find(|character| character.is_control()) {
            Err(InvalidNote::Character(control))
        } else {
            Ok(Self { number, text })
        }
    }

    /// Returns the sequence number.
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Returns the text.
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// An argument of [`Note::new`] is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum InvalidNote {
    /// The sequence number is out of range.
    Number(u64),
    /// The text has this many bytes, which is too long.
    Length(usize),
    /// The text contains this control character.
    Character(char),
}

impl fmt::Display for InvalidNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => {
                write!(f, "note number is {number}, must be from 1 to {}", Note::MAX_NUMBER)
            }
            Self::Length(bytes) => {
                write!(f, "note is {bytes} bytes long, must be at most {}", Note::MAX_LEN)
            }
            Self::Character(control) => {
                write!(f, "note contains {control:?}, must have no control characters")
            }
        }
    }
}

impl core::error::Error for InvalidNote {}
