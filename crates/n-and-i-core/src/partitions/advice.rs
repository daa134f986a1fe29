//! Instructions that the registry stores for workers, together called *advice*.
//!
//! There are two kinds:
//!
//! - The load-balancing *plan* says which worker should own which partitions. It consists of a
//!   short *header*, a *body* for the worker that computes the next plan, and a *part* for each
//!   worker.
//! - An operator's *command* takes a worker out of service, or puts it back.
//!
//! Each write is identified by a *stamp*: the registry's time in microseconds, or the previous
//! stamp plus one if that is greater. So stamps do not repeat after data loss, unless the clock is
//! behind.
//!
//! The registry stores the texts without parsing them. Exclusive ownership does not depend on any
//! advice.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::worker_id::WorkerId;

/// The state of the load-balancing plan and of operators' commands, which the registry sends to a
/// worker with each renewal.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct Advice {
    /// The plan's header.
    pub plan: Stamped,
    /// The stamp of the write that stored this worker's part of the plan, or 0 if it has no part.
    /// When the stamp changes, the worker reads its part again.
    pub part: u64,
    /// The latest command to this worker. The registry deletes it when the worker is evicted, or
    /// when the lease table starts a new [era](super::Era).
    pub command: Option<Command>,
}

/// A stored text, with a stamp that identifies the write. The default value means that nothing is
/// stored.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Stamped {
    /// Identifies the write; 0 if nothing is stored.
    pub stamp: u64,
    /// The text, as it was proposed.
    pub text: String,
}

/// An operator's command to one worker.
///
/// The registry repeats the command in every renewal, so the worker obeys it only if the stamp is
/// new.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Command {
    /// Identifies the command.
    pub stamp: u64,
    /// `true` takes the worker out of service, and `false` puts it back.
    pub drain: bool,
}

impl Command {
    /// Returns the stored form: the stamp, negated if the command puts the worker back into
    /// service.
    pub fn to_signed(self) -> i64 {
        let stamp = i64::try_from(self.stamp).unwrap_or(i64::MAX);
        if self.drain { stamp } else { -stamp }
    }

    /// Decodes the stored form that [`Self::to_signed`] returns.
    ///
    /// Returns `None` for 0 and `i64::MIN`, which do not represent a command.
    pub fn from_signed(stored: i64) -> Option<Self> {
        if stored == 0 || stored == i64::MIN {
            return None;
        }
        Some(Self { stamp: stored.unsigned_abs(), drain: stored > 0 })
    }
}

/// An atomic change to the plan.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Proposal {
    expected: u64,
    header: String,
    body: Option<String>,
    parts: Vec<(WorkerId, String)>,
}

impl Proposal {
    /// The maximum length of the header, in bytes. Every renewal carries the header.
    pub const MAX_HEADER_LEN: usize = 96;
    /// The maximum length of a part, in bytes.
    pub const MAX_PART_LEN: usize = 65_536;
    /// The maximum number of parts.
    pub const MAX_PARTS: usize = 2_048;
    /// The maximum length of the body and the parts together, in bytes.
    pub const MAX_LEN: usize = 2 << 20;

    /// Creates a proposal, which the registry applies only if the stored plan's stamp is still
    /// `expected`.
    ///
    /// Workers that are not listed in `parts` keep their current parts. If a worker is listed
    /// twice, the last entry is used. If `body` is `None`, the stored body is kept.
    ///
    /// # Errors
    /// If a limit is exceeded, or a text is not printable ASCII.
    pub fn new(
        expected: u64,
        header: String,
        body: Option<String>,
        parts: Vec<(WorkerId, String)>,
    ) -> Result<Self, InvalidProposal> {
        let texts = || parts.iter().map(|(_, text)| text);
        for (field, size, limit) in [
            ("header length", header.len(), Self::MAX_HEADER_LEN),
            ("part length", texts().map(String::len).max().unwrap_or(0), Self::MAX_PART_LEN),
            ("part count", parts.len(), Self::MAX_PARTS),
            ("length", texts().chain(&body).map(String::len).sum(), Self::MAX_LEN),
        ] {
            if size > limit {
                return Err(InvalidProposal::TooLarge { field, size, limit });
            }
        }
        let characters = || texts().chain(&body).chain([&header]).flat_map(|text| text.chars());
        if let Some(character) = characters().find(|character| !matches!(character, ' '..='~')) {
            return Err(InvalidProposal::Character(character));
        }
        Ok(Self { expected, header, body, parts })
    }

    /// Returns the stamp of the plan to replace; 0 for none.
    pub const fn expected(&self) -> u64 {
        self.expected
    }

    /// Returns the new header.
    pub fn header(&self) -> &str {
        &self.header
    }

    /// Returns the new body, if it changes.
    pub fn body(&self) -> Option<&str> {
        self.body.as_deref()
    }

    /// Returns the parts that change. The registry ignores a part if its worker is not in the lease
    /// table.
    pub fn parts(&self) -> &[(WorkerId, String)] {
        &self.parts
    }
}

/// An argument of [`Proposal::new`] is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum InvalidProposal {
    /// A size exceeds its limit.
    TooLarge {
        /// What was measured.
        field: &'static str,
        /// Its value.
        size: usize,
        /// The greatest valid value.
        limit: usize,
    },
    /// A text contains this character, which is not printable ASCII.
    Character(char),
}

impl fmt::Display for InvalidProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge { field, size, limit } => {
                write!(f, "the plan's {field} is {size}, must be at most {limit}")
            }
            Self::Character(found) => {
                write!(f, "the plan contains {found:?}, must be printable ASCII")
            }
        }
    }
}

impl core::error::Error for InvalidProposal {}
