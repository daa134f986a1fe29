//! Assembles a view from the pages that `read.lua` returns.

use std::collections::HashSet;
use std::mem;
use std::str::Lines;

use n_and_i_core::partitions::{
    Era, Note, PartitionSet, Phase, Stamped, Terms, View, ViewVersion, WorkerView,
};
use n_and_i_core::{ServerTime, WorkerId};

use crate::registry::wire::{Receipt, next, parse_stamped, parse_worker};

/// A partly read view. Its parsers return `None` for a malformed page.
#[derive(Debug)]
pub(super) struct Pages {
    era: Era,
    remaining: u32,
    view: View,
    /// The table's answer count, or the time of its latest answer if the server cannot detect data loss.
    answers: u64,
    /// In the order of reading, from the last slot down.
    records: Vec<Record>,
}

#[derive(Debug)]
struct Record {
    worker: WorkerView,
    /// The number of the latest answer to the worker.
    answer: u64,
    /// Plain renewals do not update this, so it is current only for a standby.
    last_request: ServerTime,
}

impl Pages {
    pub(super) fn start(page: &str) -> Option<Self> {
        let (era, remaining, mut lines) = split_page(page)?;
        let texts = &mut lines.next()?.split('\t');
        let (mut view, answers) = parse_group(texts.next()?)?;
        (view.era, view.command_stamp) = (era, next(texts)?);
        (view.plan, view.plan_body) = (parse_stamped(texts.next()?), next(texts)?);
        let records = lines.map(Record::parse).collect::<Option<_>>()?;
        Some(Self { era, remaining, view, answers, records })
    }

    /// Returns how many slots are still unread.
    pub(super) const fn remaining(&self) -> u32 {
        self.remaining
    }

    pub(super) fn is_of_same_era(&self, page: &str) -> bool {
        split_page(page).is_some_and(|(era, ..)| era == self.era)
    }

    pub(super) fn add(&mut self, page: &str) -> Option<()> {
        let (_, remaining, lines) = split_page(page)?;
        self.remaining = (remaining < self.remaining).then_some(remaining)?;
        for line in lines {
            self.records.push(Record::parse(line)?);
        }
        Some(())
    }

    /// Returns the view. If a worker or a partition moved between two pages, the later page wins.
    pub(super) fn finish(mut self) -> View {
        let mut records = mem::take(&mut self.records);
        let mut listed = HashSet::new();
        records.reverse();
        records.retain(|record| listed.insert(record.worker.id));
        let group_rate = records.iter().map(Record::request_rate).sum();
        for mut record in records {
            record.worker.is_silent = self.is_silent(&record, group_rate);
            self.view.workers.push(record.worker);
        }
        let View { workers, free, unknown, .. } = &mut self.view;
        make_disjoint(
            workers.iter_mut().map(|worker| &mut worker.partitions).chain([free, unknown]),
        );
        self.view
    }

    /// A member is silent once the table has given more answers than the other workers can get in one interval.
    fn is_silent(&self, record: &Record, group_rate: u64) -> bool {
        let (view, phase) = (&self.view, record.worker.phase);
        if phase == Phase::Standby {
            return view.is_overdue(phase, record.last_request);
        }
        let most = if view.detects_data_loss {
            group_rate - record.request_rate()
        } else {
            u64::from(view.terms.interval_millis) * 1_000
        };
        view.is_overdue(phase, view.last_request)
            || self.answers.saturating_sub(record.answer) > most
    }
}

impl Record {
    fn parse(line: &str) -> Option<Self> {
        let texts = &mut line.split('\t');
        let words = &mut texts.next()?.split(' ');
        let mut worker = parse_worker(words)?;
        let (answer, last_request) = (next(words)?, ServerTime::from_micros(next(words)?));
        (worker.token, worker.target, worker.partitions) =
            (next(words)?, next(words), next(words)?);
        worker.name = next(words);
        let Receipt { note, part, command } = Receipt::parse(words.next()?);
        worker.note = Note::new(note, texts.next()?).ok();
        (worker.part, worker.command) = (Stamped { stamp: part, text: next(texts)? }, command);
        Some(Self { worker, answer, last_request })
    }

    /// Returns the maximum number of requests per interval, which is higher while the worker is waiting.
    fn request_rate(&self) -> u64 {
        let WorkerView { phase, target, partitions, .. } = &self.worker;
        if *phase == Phase::Member && *target == Some(partitions.len()) { 5 } else { 18 }
    }
}

/// Returns the number of the latest answer to each worker on a page. `inspect` compares these
/// numbers over time, which shows silence sooner than one view can.
pub fn answer_numbers(page: &str) -> impl Iterator<Item = (WorkerId, u64)> {
    page.lines().filter_map(Record::parse).map(|record| (record.worker.id, record.answer))
}

/// Returns a page's era, the number of unread slots, and its other lines.
fn split_page(page: &str) -> Option<(Era, u32, Lines<'_>)> {
    let mut lines = page.lines();
    let words = &mut lines.next()?.strip_prefix("page ")?.split(' ');
    Some((next(words)?, next(words)?, lines))
}

/// Returns the view without its workers, and the table's answer count.
fn parse_group(line: &str) -> Option<(View, u64)> {
    let words = &mut line.split(' ');
    let (version, terms) = (ViewVersion::of(words.next()?), parse_terms(words)?);
    let mut view = View::new(version, terms, ServerTime::from_micros(next(words)?));
    view.last_request = ServerTime::from_micros(next(words)?);
    let answers = next(words)?;
    (view.vacancies, view.detects_data_loss) = (next(words)?, words.next()? == "1");
    (view.free, view.unknown) = (parse_lists(words.next()?)?, parse_lists(words.next()?)?);
    view.refused = std::iter::from_fn(|| parse_terms(words)).collect();
    Some((view, answers))
}

fn parse_terms<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Terms> {
    let terms = Terms { interval_millis: next(words)?, partitions: next(words)? };
    (terms.interval_millis > 0).then_some(terms)
}

/// Parses sets that are separated by semicolons, and returns their union.
fn parse_lists(text: &str) -> Option<PartitionSet> {
    let sets: Vec<_> = text.split(';').map(|list| list.parse().ok()).collect::<Option<_>>()?;
    Some(sets.iter().flat_map(PartitionSet::iter).collect())
}

/// Keeps each partition only in the first set that has it.
fn make_disjoint<'a>(sets: impl Iterator<Item = &'a mut PartitionSet>) {
    let mut is_taken = vec![false; 1 << u16::BITS];
    for set in sets {
        let is_first =
            |partition: &u16| !mem::replace(&mut is_taken[usize::from(*partition)], true);
        *set = set.iter().filter(is_first).collect();
    }
}
