//! Sends a store lease requests with random values in every field, including requests that no
//! correct worker sends. Meanwhile the server's clock jumps, and its data is lost or rolled back.

use std::time::Duration;

use n_and_i_core::partitions::{Answer, PartitionSet, Request, Says, Terms};
use n_and_i_core::{ServerTime, WorkerId};

use crate::world::{Random, Store, seeds};

/// Sends random requests to a store that compares its own answers with the reference table's. With
/// `may_hide_server`, some requests come without a server id, so that the store cannot detect a
/// failover.
pub fn requests<S: Store>(runs: u64, may_hide_server: bool) {
    for seed in seeds(runs) {
        let (mut random, mut store) = (Random(seed), S::default());
        let (mut at, mut server) = (1_800_000_000_000_000_u64, 1);
        let (mut snapshot, mut is_hidden) = (store.state(), false);
        let mut terms = any_terms(&mut random);
        let mut workers: Vec<_> = (0..6).map(|_| Worker::new(terms, &mut random)).collect();
        for _ in 0..600 {
            let interval = u64::from(terms.interval_millis) * 1_000;
            let index = random.index(workers.len());
            // Multiples of a quarter interval hit the boundaries of the rules exactly.
            let step = interval / 4 * random.pick(&[1, 2, 3, 12, 24, 100]) + random.below(2);
            match random.below(50) {
                0..3 => at += step,
                3 => at -= step + 7,
                _ => at += 1 + random.below(interval / 16),
            }
            match random.below(200) {
                0 => (store, is_hidden) = (S::default(), may_hide_server && random.one_in(2)),
                1 => server += 1,
                2 => {
                    store.go_back(&snapshot);
                    server += 1;
                }
                3..8 => snapshot = store.state(),
                8 => terms = any_terms(&mut random),
                9..13 => workers[index] = Worker::new(any_terms(&mut random), &mut random),
                13..30 => workers[index] = Worker::new(terms, &mut random),
                _ => {}
            }
            let worker = &mut workers[index];
            let request = worker.next_request(&mut random, at);
            let server = (!is_hidden).then_some(server);
            worker.apply(&store.answer(
                worker.terms,
                &request,
                ServerTime::from_micros(at),
                server,
            ));
        }
    }
}

fn any_terms(random: &mut Random) -> Terms {
    let interval = Duration::from_millis(random.pick(&[1_000, 1_001, 5_000, 30_000, 86_400_000]));
    Terms::new(interval, random.pick(&[1, 5, 12, 251])).unwrap()
}

struct Worker {
    terms: Terms,
    /// What a correct worker would send next.
    request: Request,
    answer: u64,
}

impl Worker {
    fn new(terms: Terms, random: &mut Random) -> Self {
        let id = WorkerId::from_u128(u128::from(random.any()) << 64);
        let request = Request::new(id, random.pick(&[Says::Stays, Says::StandsBy]));
        Self { terms, request, answer: 0 }
    }

    fn next_request(&mut self, random: &mut Random, at: u64) -> Request {
        self.request.number += 1;
        let mut request = self.request.clone();
        let all = PartitionSet::all(self.terms.partitions);
        let some = all.iter().filter(|_| random.one_in(2)).collect();
        // A plan may name partitions that are out of range.
        let beyond = PartitionSet::all(self.terms.partitions + 9);
        request.planned = match random.below(8) {
            0 => Some(beyond.iter().filter(|_| random.one_in(3)).collect()),
            1 | 2 => Some(PartitionSet::new()),
            _ => None,
        };
        request.is_drained = random.one_in(2);
        if random.one_in(5) {
            request.overdue = self.answer.saturating_sub(random.below(12));
        }
        match random.below(100) {
            0..15 => request.over = self.answer.saturating_sub(random.below(12)),
            15..25 => request.returns = some,
            25..28 => (request.says, request.had) = (Says::Claims, some),
            28..31 => (request.revision, request.had) = (0, some),
            31..36 => (request.says, request.returns) = (Says::Leaves, all),
            36 => request.says = Says::Leaves,
            37..40 => request.says = Says::Stays,
            40..43 => request.token = (at / 1_000 + random.below(1_000_000)).cast_signed(),
            43..45 => request.number -= 1,
            45 => request.revision += random.below(2),
            46 => request.latest = self.answer + random.below(2),
            47 => request.over = self.answer + random.below(10),
            48 => request.era = None,
            49 => {
                request.latest = self.answer.saturating_sub(random.below(2));
                let number = request.number.saturating_sub(random.below(4));
                request.elapsed = Some((number, Duration::ZERO));
            }
            _ => {}
        }
        request
    }

    fn apply(&mut self, answer: &Answer) {
        let request = &mut self.request;
        request.silent = None;
        match answer {
            Answer::NewEra { era, number, .. } => {
                (request.era, request.revision, self.answer) = (Some(*era), 0, *number);
            }
            Answer::Renewed(renewed) => {
                (request.revision, self.answer) = (renewed.revision, renewed.number);
            }
            Answer::Occupied { seen, .. } => request.silent = Some(*seen),
            _ => {}
        }
    }
}
