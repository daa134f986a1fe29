//! The workers' notes, and the view that joins them with the lease table.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::fmt;
use core::str::FromStr;

use super::state::Table;
use super::text::InvalidTable;
use crate::partitions::messages::{Answer, Era};
use crate::partitions::note::Note;
use crate::partitions::view::{View, ViewReply, ViewRequest, ViewVersion, WorkerView};
use crate::time::ServerTime;
use crate::worker_id::WorkerId;

/// The notes of one group. A registry that offers a [`View`] stores them beside the group's [`Table`].
///
/// `Display` and `FromStr` convert them to and from text. Replace missing or damaged notes with the default: the workers
/// then publish theirs again. It is safe for other processes to update the table without the notes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Notes {
    /// The era of the notes, once one is published.
    era: Option<Era>,
    /// Rises with each stored note. It follows the clock, so that a rollback does not repeat a value.
    stamp: u64,
    by_worker: BTreeMap<WorkerId, Note>,
}

impl Notes {
    /// Adds the view's version and the number of the worker's note to an answer, and deletes the notes of departed
    /// workers. Call it after [`Table::answer`], in the same transaction. Saving the notes afterwards is optional.
    pub fn annotate(&mut self, table: Option<&Table>, worker: WorkerId, answer: &mut Answer) {
        let Some(table) = table else { return };
        self.prune(table);
        if let Answer::Renewed(renewed) = answer {
            (renewed.version, renewed.note) = (Some(self.version(table)), self.number(worker));
        }
    }

    /// Applies a request, and returns the reply. The notes need saving only after [a write](ViewRequest::is_write).
    pub fn answer(
        &mut self,
        table: Option<&Table>,
        request: &ViewRequest,
        at: ServerTime,
    ) -> ViewReply {
        let Some(table) = table else { return ViewReply::NoGroup };
        self.prune(table);
        match request {
            ViewRequest::Publish { worker, note } => {
                self.publish(table, *worker, note, at);
                ViewReply::Published { note: self.number(*worker) }
            }
            ViewRequest::Read => ViewReply::View(Box::new(self.view(table, at))),
            ViewRequest::Version => ViewReply::Version(self.version(table)),
        }
    }

    fn prune(&mut self, table: &Table) {
        if self.era == Some(table.era) {
            self.by_worker.retain(|worker, _| table.records.contains_key(worker));
        } else {
            *self = Self::default();
        }
    }

    fn number(&self, worker: WorkerId) -> u64 {
        self.by_worker.get(&worker).map_or(0, Note::number)
    }

    fn publish(&mut self, table: &Table, worker: WorkerId, note: &Note, at: ServerTime) {
        if table.records.contains_key(&worker) && note.number() > self.number(worker) {
            self.by_worker.insert(worker, note.clone());
            self.era = Some(table.era);
            self.stamp = self.stamp.saturating_add(1).max(at.as_micros());
        }
    }

    /// Derives the version from the table, because workers of earlier releases would not raise a counter. A grant raises
    /// the token. A release, an eviction or a claim changes the unowned partitions.
    fn version(&self, table: &Table) -> ViewVersion {
        let Table { era, generation, token, free, unknown, .. } = table;
        ViewVersion::of(format_args!("{era}/{generation}/{token}/{}/{free}/{unknown}", self.stamp))
    }

    fn view(&self, table: &Table, at: ServerTime) -> View {
        let refused = table.refused.iter().filter(|(.., deadline)| at < *deadline);
        let view = View {
            last_request: table.last_request,
            detects_data_loss: table.server.is_some(),
            vacancies: u32::try_from(table.vacancies.len()).unwrap_or(u32::MAX),
            free: table.free.clone(),
            unknown: table.unknown.clone(),
            refused: refused.map(|(_, terms, _)| *terms).collect(),
            ..View::new(self.version(table), table.terms, at)
        };
        let workers = table.slots.iter().filter_map(|id| {
            let record = table.records.get(id)?;
            let has_target = record.target.generation == table.generation;
            Some(WorkerView {
                is_silent: view.is_overdue(record.phase, record.last_request),
                token: record.token,
                target: has_target.then_some(record.target.count),
                partitions: record.assigned.clone(),
                note: self.by_worker.get(id).cloned(),
                ..WorkerView::new(*id, record.phase)
            })
        });
        View { workers: workers.collect(), ..view }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let Some(header) = lines.next() else { return Some(Self::default()) };
        let (era, stamp) = header.split_once(' ')?;
        let notes = lines.map(|line| {
            let mut words = line.splitn(3, ' ');
            let worker = WorkerId::from_u128(u128::from_str_radix(words.next()?, 16).ok()?);
            Some((worker, Note::new(words.next()?.parse().ok()?, words.next()?).ok()?))
        });
        let by_worker = notes.collect::<Option<_>>()?;
        Some(Self { era: Some(era.parse().ok()?), stamp: stamp.parse().ok()?, by_worker })
    }
}

/// Writes a header and a line for each note, or nothing if no note was ever published.
impl fmt::Display for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(era) = self.era else { return Ok(()) };
        writeln!(f, "{era} {}", self.stamp)?;
        let mut notes = self.by_worker.iter();
        notes.try_for_each(|(id, note)| writeln!(f, "{id} {} {}", note.number(), note.text()))
    }
}

impl FromStr for Notes {
    type Err = InvalidTable;

    fn from_str(text: &str) -> Result<Self, InvalidTable> {
        Self::parse(text).ok_or(InvalidTable::Damaged { part: "notes" })
    }
}
