//! Damages plans and notes in the store, kills planners, and sends drain commands.
//!
//! Plans and notes steer load balancing, but only the lease table grants partitions. So no damage
//! to them may lead to two owners, and the group must recover from it. The saboteur writes to the
//! store during storms, and the ledger's usual checks test both claims.

use std::collections::BTreeMap;

use n_and_i::partitions::{Note, PartitionSet, Proposal, View, ViewReply, ViewRequest};
use n_and_i::store::Store;
use n_and_i_core::partitions::placement::{Cause, Part, Summary};
use n_and_i_core::{ServerTime, WorkerId};

use super::ledger::SharedLedger;
use crate::random::Random;
use crate::server::Answer;

/// An act of sabotage: its name, and a function that builds the request from the store's view. The
/// view has at least one worker.
pub(super) type Act = (&'static str, fn(&View, &mut Random) -> ViewRequest);

pub(super) const ACTS: &[Act] = &[
    ("garbage plans", garbage_plan),
    ("wrong plans", wrong_plan),
    ("garbage notes", garbage_note),
    ("commands", command),
];

pub(super) struct Saboteur {
    acts: Vec<Act>,
    /// The probability that a worker crashes at a step of planning, in a storm.
    kills: f64,
    /// The number of each worker's latest forged note.
    forged: BTreeMap<WorkerId, u64>,
    ledger: SharedLedger,
    random: Random,
}

impl Saboteur {
    pub(super) fn new(ledger: SharedLedger, mut random: Random) -> Self {
        let acts = ACTS.iter().copied().filter(|_| random.chance(0.3)).collect();
        let kills = random.pick(&[0.0, 0.0, 0.2]);
        Self { acts, kills, forged: BTreeMap::new(), ledger, random }
    }

    /// Acts after a server has answered. Returns whether the caller crashes before it receives the
    /// answer.
    pub(super) fn act(&mut self, answer: &Answer, store: &mut Store, at: ServerTime) -> bool {
        if let Answer::Viewed(ViewReply::Published { note }) = answer {
            let shadowed = self.forged.iter().filter(|(_, number)| *number == note);
            self.ledger.lock().history.shadowed_notes.extend(shadowed.map(|(worker, _)| worker));
        }
        if !self.acts.is_empty() && self.chance_in_storm(0.02) {
            self.write(store, at);
        }
        // A planner writes twice: to take its turn, and to store the plan. The store answers both
        // with `Accepted`, so a crash here strikes between the writes or after them.
        if !matches!(answer, Answer::Viewed(ViewReply::Accepted { .. })) {
            return false;
        }
        self.count_plan(store, at);
        let dies = self.chance_in_storm(self.kills);
        self.ledger.lock().count("dead planners", dies.into());
        dies
    }

    pub(super) fn has_forged_notes(&self) -> bool {
        !self.forged.is_empty()
    }

    fn write(&mut self, store: &mut Store, at: ServerTime) {
        let Some(view) = read(store, at) else { return };
        let (name, act) = self.random.pick(&self.acts);
        let request = act(&view, &mut self.random);
        store.view(at, &request);
        if let ViewRequest::Publish { worker, note } = request {
            self.forged.insert(worker, note.number());
        }
        // Count the act only if the group has a plan. Otherwise the search could pass without ever
        // damaging a balanced group.
        self.ledger.lock().count(name, Summary::of(&view).is_planned.into());
    }

    fn count_plan(&self, store: &mut Store, at: ServerTime) {
        let Some(view) = read(store, at) else { return };
        let summary = Summary::of(&view);
        let mut ledger = self.ledger.lock();
        let has_moved = |cause| summary.moves.first().is_some_and(|latest| latest.cause == cause);
        let has_weights = summary.workers.iter().any(|worker| worker.weight > Some(1));
        for (name, holds) in [
            ("plans with weights", summary.is_planned && has_weights),
            ("plans without loss detection", summary.is_planned && !view.detects_data_loss),
            ("plans after a move for load", has_moved(Cause::Load)),
            ("plans after a move for failure", has_moved(Cause::Failure)),
        ] {
            ledger.count(name, holds.into());
        }
    }

    fn chance_in_storm(&mut self, probability: f64) -> bool {
        self.random.chance(probability) && self.ledger.lock().history.is_storming
    }
}

/// Returns the view, if the group has a worker.
pub(super) fn read(store: &mut Store, at: ServerTime) -> Option<Box<View>> {
    match store.view(at, &ViewRequest::Read) {
        ViewReply::View(view) if !view.workers.is_empty() => Some(view),
        _ => None,
    }
}

/// Returns the text unchanged, truncated, with one wrong character, or replaced.
fn damage(text: &str, random: &mut Random) -> String {
    let mut characters: Vec<_> = text.chars().collect();
    let position = random.index(characters.len() + 1);
    match (random.index(4), characters.get_mut(position)) {
        (0, _) => {}
        (1, _) => characters.truncate(position),
        (2, Some(character)) => *character = random.pick(&['0', '9', 'f', '-', ',', ' ']),
        _ => return "garbage".into(),
    }
    characters.into_iter().collect()
}

fn garbage_plan(view: &View, random: &mut Random) -> ViewRequest {
    let header = damage(&view.plan.text, random);
    let body = damage(&view.plan_body, random);
    let parts = view.workers.iter().map(|worker| (worker.id, damage(&worker.part.text, random)));
    ViewRequest::Propose(
        Proposal::new(view.plan.stamp, header, Some(body), parts.collect()).unwrap(),
    )
}

/// Keeps the valid header, and gives some workers well-formed parts with overlaps, gaps and unknown
/// partitions.
fn wrong_plan(view: &View, random: &mut Random) -> ViewRequest {
    let count =
        u16::try_from(view.terms.partitions).expect("groups are small") + random.pick(&[0, 0, 3]);
    let density = random.pick(&[0.0, 0.4, 1.0]);
    let first = random.index(view.workers.len());
    let parts = view.workers[first..].iter().map(|worker| {
        let partitions: PartitionSet = (0..count).filter(|_| random.chance(density)).collect();
        (worker.id, Part::new(partitions).encode())
    });
    let header = view.plan.text.clone();
    ViewRequest::Propose(Proposal::new(view.plan.stamp, header, None, parts.collect()).unwrap())
}

/// Replaces a worker's note by a damaged copy.
fn garbage_note(view: &View, random: &mut Random) -> ViewRequest {
    let victim = &view.workers[random.index(view.workers.len())];
    let number = victim.note.as_ref().map_or(0, Note::number) + random.pick(&[1, 1_000]);
    let text = damage(victim.note.as_ref().map_or("", Note::text), random);
    ViewRequest::Publish { worker: victim.id, note: Note::new(number, &text).unwrap() }
}

fn command(view: &View, random: &mut Random) -> ViewRequest {
    let worker = view.workers[random.index(view.workers.len())].id;
    ViewRequest::Command {
        era: view.era,
        expected: view.command_stamp,
        worker,
        drain: random.chance(0.6),
    }
}
