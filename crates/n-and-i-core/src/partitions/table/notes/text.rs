//! The stored form of [`Notes`]: three lines for the group, and three for each worker.
//!
//! The group's lines contain:
//!
//! 1. the lease table's era, and the stamps of the latest published note and the latest command
//! 2. the header of the load-balancing plan
//! 3. the body of the plan
//!
//! Each worker's lines contain:
//!
//! 1. its id, and an operator's latest command to it
//! 2. the note that it has published
//! 3. its part of the plan

use alloc::borrow::ToOwned;
use core::fmt;
use core::str::FromStr;

use super::{Notes, WorkerNotes};
use crate::partitions::advice::{Command, Stamped};
use crate::partitions::note::Note;
use crate::partitions::table::text::InvalidTable;
use crate::worker_id::WorkerId;

/// Writes nothing if nothing was ever stored.
impl fmt::Display for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(era) = self.era else { return Ok(()) };
        writeln!(f, "{era} {} {}", self.stamp, self.command_stamp)?;
        writeln!(f, "{} {}\n{}", self.plan.stamp, self.plan.text, self.plan_body)?;
        self.by_worker.iter().try_for_each(|(id, WorkerNotes { note, part, command })| {
            let (number, text) = note.as_ref().map_or((0, ""), |note| (note.number(), note.text()));
            writeln!(f, "{id} {}", command.map_or(0, Command::to_signed))?;
            writeln!(f, "{number} {text}\n{} {}", part.stamp, part.text)
        })
    }
}

impl FromStr for Notes {
    type Err = InvalidTable;

    fn from_str(text: &str) -> Result<Self, InvalidTable> {
        // Valid notes contain no carriage returns. Strip any at the end of a line now, because they
        // would not survive writing the notes and reading them again.
        let mut lines = text.lines().map(|line| line.trim_end_matches('\r'));
        parse(&mut lines).ok_or(InvalidTable::Damaged { part: "notes" })
    }
}

/// Parses what `Display` writes, or returns `None` if the text is damaged.
fn parse<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<Notes> {
    let Some(header) = lines.next() else { return Some(Notes::default()) };
    let mut words = header.split(' ');
    let mut notes = Notes {
        era: Some(words.next()?.parse().ok()?),
        stamp: words.next()?.parse().ok()?,
        command_stamp: words.next()?.parse().ok()?,
        plan: parse_stamped(lines)?,
        plan_body: lines.next()?.to_owned(),
        ..Notes::default()
    };
    while let Some(line) = lines.next() {
        let (id, command) = line.split_once(' ')?;
        let note = parse_stamped(lines)?;
        let part = parse_stamped(lines)?;
        // A worker without a note is stored with number 0, which `Note::new` rejects.
        let note = Note::new(note.stamp, note.text).ok();
        let entry =
            WorkerNotes { note, part, command: Command::from_signed(command.parse().ok()?) };
        notes.by_worker.insert(WorkerId::from_u128(u128::from_str_radix(id, 16).ok()?), entry);
    }
    Some(notes)
}

/// Parses the next line as a number, a space and a text. For a note, the number is its sequence
/// number.
fn parse_stamped<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<Stamped> {
    let (stamp, text) = lines.next()?.split_once(' ')?;
    Some(Stamped { stamp: stamp.parse().ok()?, text: text.to_owned() })
}
