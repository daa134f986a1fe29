//! Stores the workers' notes, the load-balancing plan and operators' commands, and combines them
//! with the lease table into a view.
//!
//! No lease depends on this data. It is stored separately from the table, and a lease request
//! updates the table without cleaning it up. So before each use, any entries that belong to a
//! departed worker or to an earlier era are dropped.

mod text;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;

use super::state::Table;
use crate::partitions::advice::{Advice, Command, Proposal, Stamped};
use crate::partitions::messages::{Answer, Era};
use crate::partitions::note::Note;
use crate::partitions::version::ViewVersion;
use crate::partitions::view::{View, ViewReply, ViewRequest, WorkerView};
use crate::time::ServerTime;
use crate::worker_id::WorkerId;

/// The notes, plan and commands of one group. A registry that offers a [`View`] stores them beside
/// the group's [`Table`].
///
/// Use `Display` and `FromStr` to convert the notes to and from text. If the stored text is missing
/// or damaged, use `Notes::default()` instead, and the workers will publish their notes again.
///
/// It is safe for other processes to update the table without updating the notes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Notes {
    /// The era of the lease table that the notes belong to, or `None` until something is stored.
    era: Option<Era>,
    /// Increases whenever `Publish` stores a note, which changes the view's version. `Report` does
    /// not change it.
    stamp: u64,
    /// The plan's short header, which every renewal carries.
    plan: Stamped,
    /// The rest of the plan, for the worker that computes the next one.
    plan_body: String,
    /// Identifies the latest command to any worker, or is 0 if there is none. A new command must
    /// name this stamp, so that only one of two concurrent commands is stored.
    command_stamp: u64,
    by_worker: BTreeMap<WorkerId, WorkerNotes>,
}

/// What is stored for one worker, until it leaves the table.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct WorkerNotes {
    note: Option<Note>,
    part: Stamped,
    command: Option<Command>,
}

impl Notes {
    /// Completes the answer to a worker's lease request. Call this after [`Table::answer`], in the
    /// same transaction.
    ///
    /// If the answer is a renewal, this fills in the view's version, the number of the worker's
    /// stored note, and the worker's [`Advice`].
    ///
    /// This also drops the entries of departed workers, but you do not have to save the notes
    /// afterwards.
    pub fn annotate(&mut self, table: Option<&Table>, worker: WorkerId, answer: &mut Answer) {
        let Some(table) = table else { return };
        self.prune(table);
        if let Answer::Renewed(renewed) = answer {
            renewed.version = Some(self.version(table));
            renewed.note = self.note_number(worker);
            let entry = self.by_worker.get(&worker);
            renewed.advice = Advice {
                plan: self.plan.clone(),
                part: entry.map_or(0, |entry| entry.part.stamp),
                command: entry.and_then(|entry| entry.command),
            };
        }
    }

    /// Applies a view request, and returns the reply.
    ///
    /// You only need to save the notes afterwards if the request [is a
    /// write](ViewRequest::is_write).
    pub fn answer(
        &mut self,
        table: Option<&Table>,
        request: &ViewRequest,
        at: ServerTime,
    ) -> ViewReply {
        let Some(table) = table else { return ViewReply::NoGroup };
        self.prune(table);
        if request.is_write() {
            self.era = Some(table.era);
        }
        match request {
            ViewRequest::Publish { worker, note } | ViewRequest::Report { worker, note } => {
                let is_stored = self.publish(table, *worker, note);
                if is_stored && matches!(request, ViewRequest::Publish { .. }) {
                    self.stamp = next_stamp(self.stamp, at);
                }
                ViewReply::Published { note: self.note_number(*worker) }
            }
            ViewRequest::Propose(proposal) => self.propose(table, proposal, at),
            &ViewRequest::Command { era, expected, worker, drain } => {
                let is_current = era == table.era && expected == self.command_stamp;
                if is_current && table.records.contains_key(&worker) {
                    self.command(worker, drain, at)
                } else {
                    ViewReply::Conflict { stamp: self.command_stamp }
                }
            }
            ViewRequest::ReadPart { worker } => ViewReply::Part(self.entry(*worker).part),
            ViewRequest::Read => ViewReply::View(Box::new(self.view(table, at, |_, _| true))),
            ViewRequest::ReadChanges { era, token, workers } => {
                let is_listed = |id, own_token| own_token > *token || workers.contains(&id);
                let view = View { plan_body: String::new(), ..self.view(table, at, is_listed) };
                let is_known = *era == table.era && *token <= table.token;
                if is_known && view.workers.len() <= ViewRequest::MAX_CHANGED {
                    let workers = u32::try_from(table.slots.len()).unwrap_or(u32::MAX);
                    ViewReply::Changes { view: Box::new(view), workers }
                } else {
                    ViewReply::Version(view.version)
                }
            }
            ViewRequest::Version if table.is_unused(at) => ViewReply::NoGroup,
            ViewRequest::Version => ViewReply::Version(self.version(table)),
        }
    }

    /// Drops the entries of workers that are no longer in the table, or everything after a new era
    /// has begun.
    fn prune(&mut self, table: &Table) {
        if self.era == Some(table.era) {
            self.by_worker.retain(|worker, _| table.records.contains_key(worker));
        } else {
            *self = Self::default();
        }
    }

    /// Returns the number of the worker's stored note; 0 for none.
    fn note_number(&self, worker: WorkerId) -> u64 {
        self.by_worker.get(&worker).and_then(|entry| entry.note.as_ref()).map_or(0, Note::number)
    }

    /// Returns a copy of what is stored for the worker, which is empty for an unknown one.
    fn entry(&self, worker: WorkerId) -> WorkerNotes {
        self.by_worker.get(&worker).cloned().unwrap_or_default()
    }

    /// Stores a note, and returns whether it was stored. The note is ignored if its worker is not
    /// in the table, or already has a note with the same or a greater number.
    fn publish(&mut self, table: &Table, worker: WorkerId, note: &Note) -> bool {
        let is_new =
            table.records.contains_key(&worker) && note.number() > self.note_number(worker);
        if is_new {
            self.by_worker.entry(worker).or_default().note = Some(note.clone());
        }
        is_new
    }

    /// Stores a plan, unless another has been stored since the proposer read it.
    fn propose(&mut self, table: &Table, proposal: &Proposal, at: ServerTime) -> ViewReply {
        if proposal.expected() != self.plan.stamp {
            return ViewReply::Conflict { stamp: self.plan.stamp };
        }
        let stamp = next_stamp(self.plan.stamp, at);
        self.plan = Stamped { stamp, text: proposal.header().into() };
        if let Some(body) = proposal.body() {
            self.plan_body = body.into();
        }
        for (worker, text) in proposal.parts() {
            if table.records.contains_key(worker) {
                self.by_worker.entry(*worker).or_default().part =
                    Stamped { stamp, text: text.clone() };
            }
        }
        ViewReply::Accepted { stamp }
    }

    /// Stores a command in place of the worker's previous one.
    fn command(&mut self, worker: WorkerId, drain: bool, at: ServerTime) -> ViewReply {
        let stamp = next_stamp(self.command_stamp, at);
        self.command_stamp = stamp;
        self.by_worker.entry(worker).or_default().command = Some(Command { stamp, drain });
        ViewReply::Accepted { stamp }
    }

    /// Returns the view's version.
    ///
    /// The version is a digest, because the stored table has no counter of its changes. Every
    /// change of owner changes the digest: a grant raises the token, and a release, an eviction or
    /// a claim after data loss changes the sets of unowned partitions.
    fn version(&self, table: &Table) -> ViewVersion {
        let Table { era, generation, token, free, unknown, .. } = table;
        ViewVersion::of(format_args!("{era}/{generation}/{token}/{}/{free}/{unknown}", self.stamp))
    }

    /// Returns a snapshot of the group at time `at`, which lists each worker with its note, its
    /// part of the plan and its command.
    ///
    /// `is_listed` gets a worker's id and fencing token, and decides whether to include that
    /// worker.
    fn view(
        &self,
        table: &Table,
        at: ServerTime,
        is_listed: impl Fn(WorkerId, i64) -> bool,
    ) -> View {
        let refused = table.refused.iter().filter(|(.., deadline)| at < *deadline);
        let view = View {
            last_request: table.last_request,
            detects_data_loss: table.server.is_some(),
            vacancies: u32::try_from(table.vacancies.len()).unwrap_or(u32::MAX),
            free: table.free.clone(),
            unknown: table.unknown.clone(),
            refused: refused.map(|(_, terms, _)| *terms).collect(),
            era: table.era,
            plan: self.plan.clone(),
            plan_body: self.plan_body.clone(),
            command_stamp: self.command_stamp,
            token: Some(table.token),
            ..View::new(self.version(table), table.terms, at)
        };
        let workers = table.slots.iter().filter_map(|id| {
            let record = table.records.get(id).filter(|record| is_listed(*id, record.token))?;
            let has_target = record.target.generation == table.generation;
            let WorkerNotes { note, part, command } = self.entry(*id);
            Some(WorkerView {
                is_silent: view.is_overdue(record.phase, record.last_request),
                token: record.token,
                target: if has_target { Some(record.target.count) } else { None },
                partitions: record.assigned.clone(),
                note,
                part,
                command,
                ..WorkerView::new(*id, record.phase)
            })
        });
        View { workers: workers.collect(), ..view }
    }
}

/// Returns the stamp for the next write. Stamps are derived from the clock, so that they do not
/// repeat after a rollback.
fn next_stamp(previous: u64, at: ServerTime) -> u64 {
    previous.saturating_add(1).max(at.as_micros())
}
