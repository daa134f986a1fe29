//! A registry that is slow because it serves one request at a time, and has too many.

use std::collections::VecDeque;
use std::time::Duration;

use n_and_i_core::partitions::{Answer, Machine, Output, Request, Table};
use n_and_i_core::{Instant, ServerTime, WorkerId};
use n_and_i_core_support::world::{INTERVAL, Random, terms};

const PARTITIONS: u32 = 60;
const TICK: Duration = Duration::from_millis(10);

/// Groups of equal size that share the registry. Worker `i` belongs to group `i % groups`.
struct Fleet {
    now: Instant,
    machines: Vec<Machine>,
    tables: Vec<Option<Table>>,
    /// The waiting requests, each with the index of its worker.
    queue: VecDeque<(usize, Request)>,
    /// Whether a request costs the registry nothing once its worker has given it up.
    cancels: bool,
}

impl Fleet {
    fn new(groups: usize, workers_each: usize) -> Self {
        let (now, mut random) = (Instant::ORIGIN, Random(1));
        let start = |_| {
            let id = WorkerId::from_u128(random.any().into());
            Machine::new(id, terms(PARTITIONS), now, Duration::ZERO, INTERVAL)
        };
        let machines = (0..groups * workers_each).map(start).collect();
        Self { now, machines, tables: vec![None; groups], queue: [].into(), cancels: true }
    }

    fn tick(&mut self) {
        self.now = self.now.saturating_add(TICK);
        for (index, machine) in self.machines.iter_mut().enumerate() {
            machine.handle_timeout(self.now);
            machine.handle_finished(self.now);
            while let Some(output) = machine.poll_output() {
                if let Output::Ask(request) = output {
                    self.queue.push_back((index, request));
                }
            }
        }
        if self.cancels {
            self.queue
                .retain(|(index, asked)| self.machines[*index].in_flight() == Some(asked.number));
        }
    }

    fn answer(&mut self, worker: usize, request: &Request) -> Answer {
        let group = worker % self.tables.len();
        let table = &mut self.tables[group];
        let at = ServerTime::from_micros(1_800_000_000_000_000 + self.now.as_nanos() / 1_000);
        Table::answer_by_server_clock(table, terms(PARTITIONS), request, at, Some(1))
    }

    /// Serves the next request, if there is one, and takes this many ticks for it.
    fn serve(&mut self, ticks: u32) {
        let next = self.queue.pop_front();
        (0..ticks).for_each(|_| self.tick());
        if let Some((index, request)) = next {
            let answer = self.answer(index, &request);
            self.machines[index].handle_answer(self.now, request.number, answer);
        }
    }

    fn owned(&self) -> u32 {
        self.machines.iter().filter_map(Machine::lease).map(|lease| lease.partitions.len()).sum()
    }

    /// Lets the groups settle. Then asserts that no work stops while each request takes `ticks`.
    fn assert_keeps_up(mut self, ticks: u32) {
        let all = PARTITIONS * u32::try_from(self.tables.len()).unwrap();
        (0..5_000).for_each(|_| self.serve(1));
        for request in 0..600 {
            self.serve(ticks);
            assert_eq!(self.owned(), all, "{ticks} ticks each, request {request}");
        }
    }
}

#[test]
fn workers_do_not_overwhelm_a_registry_that_can_just_keep_up() {
    // One request of each worker takes 52 or 60 % of an interval, which is more than the timeout.
    for ticks in [13, 15] {
        Fleet::new(1, 20).assert_keeps_up(ticks);
    }
}

#[test]
fn many_small_groups_do_not_overwhelm_a_registry_that_can_just_keep_up() {
    // One request of each worker takes 60 % of an interval.
    let ticks = 10;
    Fleet::new(10, 3).assert_keeps_up(ticks);
}

#[test]
fn workers_regain_every_partition_from_a_slow_registry_after_data_loss() {
    for ticks in [9, 10] {
        let mut fleet = Fleet { cancels: false, ..Fleet::new(10, 3) };
        (0..2_500).for_each(|_| fleet.serve(1));
        fleet.tables.fill(None);
        (0..2_500).for_each(|_| fleet.serve(ticks));
        assert_eq!(fleet.owned(), 10 * PARTITIONS, "{ticks} ticks each");
    }
}
