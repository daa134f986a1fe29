//! The table as text: a line for the group, one for each worker, and a checksum.
//!
//! To keep the text short, most times and counters are written as their difference from the group's
//! latest value, and derived values are omitted.
//!
//! The workers' lines are in the order of their slots.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::fmt::{self, Write};
use core::str::{FromStr, SplitAsciiWhitespace};

use super::state::{MemberTarget, Table, WorkerRecord};
use crate::partitions::checksum::Checksum;
use crate::partitions::set::PartitionSet;
use crate::partitions::terms::Terms;
use crate::partitions::view::Phase;
use crate::time::ServerTime;
use crate::worker_id::WorkerId;

/// The version of the format, which is the first word of the text.
const VERSION: u32 = 1;

/// The length of a worker's id as text. The queue of standbys is stored as a mix of ids and slot
/// numbers, and the parser tells them apart by this length.
const WORKER_ID_DIGITS: usize = 32;

/// The error from parsing a [`Table`] or its [`Notes`](super::Notes).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum InvalidTable {
    /// A newer release wrote the text. Fail the worker's request, and leave the text unchanged.
    Later {
        /// The version of the text.
        version: u32,
    },
    /// The text is corrupt. You can treat that as data loss: the workers then reclaim their
    /// partitions.
    #[doc(alias = "Corrupt")]
    Damaged {
        /// The invalid field.
        part: &'static str,
    },
}

impl fmt::Display for InvalidTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Later { version } => write!(
                f,
                "the lease table is of version {version}, but this version of n-and-i reads only version {VERSION}"
            ),
            Self::Damaged { part } => write!(f, "the lease table is damaged: wrong {part}"),
        }
    }
}

impl core::error::Error for InvalidTable {}

/// A writer that checksums its output.
struct ChecksumWriter<'a, 'b> {
    out: &'a mut fmt::Formatter<'b>,
    sum: Checksum,
}

impl Write for ChecksumWriter<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.sum = self.sum.add(text);
        self.out.write_str(text)
    }
}

/// The placeholder for an empty value.
const NONE: &str = "-";

/// Joins items with commas. An empty list gets a placeholder, because spaces separate the fields.
fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<_> = items.collect();
    if items.is_empty() { NONE.into() } else { items.join(",") }
}

/// Formats a set, with a placeholder if it is empty.
fn set(partitions: &PartitionSet) -> String {
    if partitions.is_empty() { NONE.into() } else { partitions.to_string() }
}

/// Returns how far `number` is before `near`, which takes fewer digits to write than the number
/// itself. The subtraction wraps, so that `after` can restore any value.
const fn before(near: u64, number: u64) -> i64 {
    near.wrapping_sub(number).cast_signed()
}

/// Reverses [`before`].
const fn after(near: u64, difference: i64) -> u64 {
    near.wrapping_sub(difference.cast_unsigned())
}

/// Writes the stored form, which begins with the format's version, the interval and the partition
/// count: `1 5000 12 …`. [`Table::from_str`] parses it on any platform and in any later release.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = ChecksumWriter { out: f, sum: Checksum::EMPTY };
        self.write_group(&mut text)?;
        for worker in &self.slots {
            if let Some(record) = self.records.get(worker) {
                self.write_record(&mut text, *worker, record)?;
            }
        }
        let sum = text.sum;
        write!(f, "\n{sum}")
    }
}

impl Table {
    /// Writes the first line, with the fields in the order in which `from_str` reads them.
    fn write_group(&self, text: &mut impl Write) -> fmt::Result {
        let last_request = self.last_request.as_micros();
        let Terms { interval_millis, partitions } = self.terms;
        write!(text, "{VERSION} {interval_millis} {partitions} {}", self.era)?;
        match self.server {
            Some(server) => write!(text, " {server:x}")?,
            None => write!(text, " {NONE}")?,
        }
        write!(text, " {} {} {} {}", self.answers, self.watermark, self.oldest_answer, self.token)?;
        write!(text, " {last_request} {}", before(last_request, self.grace_until.as_micros()))?;
        let sweep =
            self.sweep.iter().map(|(left, oldest_answer)| format!("{left}:{oldest_answer}"));
        let vacancies = self.vacancies.iter().map(|(until, MemberTarget { generation, count })| {
            let until = before(last_request, until.as_micros());
            format!("{until}:{}:{count}", before(self.generation, *generation))
        });
        // Write each standby's slot, which is shorter than its id. But the queue may still list a
        // worker whose record is gone. Such a worker has no slot, so write its id instead.
        let standbys = self.standbys.iter().map(|worker| match self.records.get(worker) {
            Some(record) => record.slot.to_string(),
            None => worker.to_string(),
        });
        let refused = self.refused.iter().map(|(worker, terms, until)| {
            let until = before(last_request, until.as_micros());
            format!("{worker}:{}:{}:{until}", terms.interval_millis, terms.partitions)
        });
        write!(text, " {} {} {}", self.generation, set(&self.free), set(&self.unknown))?;
        write!(text, " {} {} {} {}", list(sweep), list(vacancies), list(standbys), list(refused))
    }

    /// Writes one worker's line, with the fields in the order in which `read_records` reads them.
    fn write_record(
        &self,
        text: &mut impl Write,
        worker: WorkerId,
        record: &WorkerRecord,
    ) -> fmt::Result {
        let phase = match record.phase {
            // `w` stands for "waiting", the stored format's name for a standby.
            Phase::Standby => 'w',
            Phase::Member => 'm',
            Phase::Leaving => 'l',
        };
        write!(text, "\n{worker} {phase} {} {}", record.number, record.revision)?;
        write!(text, " {}", before(self.answers, record.answer))?;
        write!(
            text,
            " {}",
            before(self.last_request.as_micros(), record.last_request.as_micros())
        )?;
        write!(text, " {}", self.token.wrapping_sub(record.token))?;
        write!(
            text,
            " {} {}",
            before(self.generation, record.target.generation),
            record.target.count
        )?;
        write!(text, " {}", set(&record.assigned))
    }

    /// Reads the lines of the workers, in the order of their slots.
    fn read_records(&mut self, words: &mut Words<'_>) -> Result<(), InvalidTable> {
        let last_request = self.last_request.as_micros();
        while let Some(worker) = words.0.next() {
            let worker = read_worker(worker).ok_or(damaged("worker"))?;
            let phase = match words.next("phase")? {
                "w" => Phase::Standby,
                "m" => Phase::Member,
                "l" => Phase::Leaving,
                _ => return Err(damaged("phase")),
            };
            let record = WorkerRecord {
                slot: self.slots.len(),
                phase,
                number: words.read("request")?,
                revision: words.read("revision")?,
                answer: after(self.answers, words.read("answer")?),
                last_request: ServerTime::from_micros(after(last_request, words.read("time")?)),
                token: self.token.wrapping_sub(words.read("token")?),
                target: MemberTarget {
                    generation: after(self.generation, words.read("generation")?),
                    count: words.read("target")?,
                },
                assigned: words.set("partitions")?,
            };
            self.slots.push(worker);
            if self.records.insert(worker, record).is_some() {
                return Err(damaged("worker"));
            }
        }
        Ok(())
    }

    /// Recomputes the member and target counters, which are not stored in the text.
    ///
    /// Fails if a target of the current generation is neither the even share nor one more, or if
    /// more targets include an extra partition than the remainder of the division allows.
    fn recount_members(&mut self) -> Result<(), InvalidTable> {
        let members = self.records.values().filter(|record| record.phase == Phase::Member);
        let targets = members.map(|record| record.target);
        let targets: Vec<_> =
            targets.chain(self.vacancies.iter().map(|(_, target)| *target)).collect();
        self.members = u32::try_from(targets.len()).map_err(|_| damaged("members"))?;
        let Some(base) = self.terms.partitions.checked_div(self.members) else { return Ok(()) };
        for target in targets.iter().filter(|target| target.generation == self.generation) {
            self.targets_assigned += 1;
            match target.count.checked_sub(base) {
                Some(extra @ (0 | 1)) => self.extras_assigned += extra,
                _ => return Err(damaged("target")),
            }
        }
        if self.extras_assigned > self.terms.partitions % self.members {
            Err(damaged("target"))
        } else {
            Ok(())
        }
    }

    /// Returns whether every partition is in exactly one set: a worker's, `free` or `unknown`.
    /// Otherwise it could get two owners or none, so the text counts as damaged.
    fn is_complete(&self) -> bool {
        let mut is_listed = vec![false; self.terms.partitions as usize];
        let assigned = self.records.values().map(|record| &record.assigned);
        let sets = assigned.chain([&self.free, &self.unknown]);
        for partition in sets.flat_map(PartitionSet::iter) {
            match is_listed.get_mut(usize::from(partition)) {
                Some(is_listed) if !*is_listed => *is_listed = true,
                // The partition is out of range, or in two sets.
                _ => return false,
            }
        }
        !is_listed.contains(&false)
    }
}

const fn damaged(part: &'static str) -> InvalidTable {
    InvalidTable::Damaged { part }
}

/// Parses a worker's id, which is hexadecimal.
fn read_worker(text: &str) -> Option<WorkerId> {
    u128::from_str_radix(text, 16).ok().map(WorkerId::from_u128)
}

/// A tokenizer. Each method takes the field's name for its error.
struct Words<'a>(SplitAsciiWhitespace<'a>);

impl<'a> Words<'a> {
    fn next(&mut self, part: &'static str) -> Result<&'a str, InvalidTable> {
        self.0.next().ok_or(damaged(part))
    }

    fn read<T: FromStr>(&mut self, part: &'static str) -> Result<T, InvalidTable> {
        self.next(part)?.parse().map_err(|_| damaged(part))
    }

    fn set(&mut self, part: &'static str) -> Result<PartitionSet, InvalidTable> {
        let text = self.next(part)?;
        if text == NONE {
            return Ok(PartitionSet::new());
        }
        text.parse().map_err(|_| damaged(part))
    }

    /// Parses a comma-separated list. `read` parses one item from its colon-separated parts.
    fn list<T, C: FromIterator<T>>(
        &mut self,
        part: &'static str,
        read: impl Fn(&mut core::str::Split<'a, char>) -> Option<T>,
    ) -> Result<C, InvalidTable> {
        let text = self.next(part)?;
        if text == NONE {
            return Ok(core::iter::empty().collect());
        }
        let items = text.split(',').map(|item| read(&mut item.split(':')));
        items.collect::<Option<C>>().ok_or(damaged(part))
    }
}

/// Parses the next part of an item.
fn part<'a, T: FromStr>(parts: &mut impl Iterator<Item = &'a str>) -> Option<T> {
    parts.next()?.parse().ok()
}

impl FromStr for Table {
    type Err = InvalidTable;

    fn from_str(text: &str) -> Result<Self, InvalidTable> {
        let mut words = Words(verify(text)?.split_ascii_whitespace());
        words.next("version")?;
        let terms =
            Terms { interval_millis: words.read("interval")?, partitions: words.read("count")? };
        if terms.partitions > Terms::MAX_PARTITIONS {
            return Err(damaged("count"));
        }
        let era = words.read("era")?;
        let server = match words.next("server")? {
            NONE => None,
            id => Some(u128::from_str_radix(id, 16).map_err(|_| damaged("server"))?),
        };
        let answers = words.read("answers")?;
        let watermark = words.read("watermark")?;
        let oldest_answer = words.read("oldest")?;
        let token = words.read("token")?;
        let last_request = words.read("time")?;
        let time = |before| ServerTime::from_micros(after(last_request, before));
        let grace_until = time(words.read("grace period")?);
        let generation = words.read("generation")?;
        let free = words.set("free partitions")?;
        let unknown = words.set("unknown partitions")?;
        let sweep: Vec<_> = words.list("sweep", |parts| Some((part(parts)?, part(parts)?)))?;
        let vacancies = words.list("vacancies", |parts| {
            let until = time(part(parts)?);
            Some((
                until,
                MemberTarget { generation: after(generation, part(parts)?), count: part(parts)? },
            ))
        })?;
        let standbys: Vec<&str> = words.list("waiting workers", Iterator::next)?;
        let refused = words.list("refused workers", |parts| {
            let worker = read_worker(parts.next()?)?;
            let terms = Terms { interval_millis: part(parts)?, partitions: part(parts)? };
            Some((worker, terms, time(part(parts)?)))
        })?;
        let mut table = Self {
            terms,
            era,
            server,
            answers,
            watermark,
            token,
            last_request: ServerTime::from_micros(last_request),
            grace_until,
            records: BTreeMap::new(),
            slots: Vec::new(),
            oldest_answer,
            sweep: sweep.first().copied(),
            standbys: VecDeque::new(),
            members: 0,
            generation,
            targets_assigned: 0,
            extras_assigned: 0,
            vacancies,
            free,
            unknown,
            refused,
        };
        table.read_records(&mut words)?;
        table.recount_members()?;
        let standbys = standbys.iter().map(|worker| match worker.len() {
            WORKER_ID_DIGITS => read_worker(worker),
            _ => table.slots.get(worker.parse::<usize>().ok()?).copied(),
        });
        table.standbys = standbys.collect::<Option<_>>().ok_or(damaged("waiting workers"))?;
        if table.is_complete() { Ok(table) } else { Err(damaged("partitions")) }
    }
}

/// Checks the version and the checksum, and returns the text without the checksum.
fn verify(text: &str) -> Result<&str, InvalidTable> {
    // Editors and databases may add trailing whitespace.
    let text = text.trim_end();
    match text.split(' ').next().and_then(|version| version.parse().ok()) {
        Some(VERSION) => {}
        Some(version) if version > VERSION => return Err(InvalidTable::Later { version }),
        _ => return Err(damaged("version")),
    }
    let (text, sum) = text.rsplit_once('\n').ok_or(damaged("checksum"))?;
    if Checksum::EMPTY.add(text).to_string() != sum {
        return Err(damaged("checksum"));
    }
    Ok(text)
}
