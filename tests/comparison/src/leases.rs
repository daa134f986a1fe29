//! Groups of workers on one store: how many partitions are served, and how many lookups are right.

mod families;
mod group;

use std::ops::Range;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use crate::family::{Environment, Random};
use crate::measurement::Figure;
use crate::network::{Cost, Quality, Store};
use crate::virtual_time::{INTERVAL, millis, seconds};
pub(crate) use families::families;
use group::{Group, Tally};

const SAMPLES_PER_SECOND: u64 = 4;

/// Groups that start on a healthy store, and what then happens to them. Times are in seconds.
#[derive(Debug)]
pub(crate) struct Deployment {
    groups: usize,
    /// The size of each group.
    workers: usize,
    /// Whether the workers look owners up, which is more work for the store.
    routes: bool,
    events: Vec<(u64, Event)>,
    /// When work counts. The run ends with it.
    measured: Range<u64>,
}

/// An event for workers happens in every group.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The links of this many workers change, the oldest first.
    Links(usize, Quality),
    /// This many workers crash, the newest first.
    Crash(usize),
    /// This many workers join, on healthy links.
    Join(usize),
    /// The store's speed changes.
    Store(Cost),
    /// The store restarts without its data.
    DataLoss,
}

impl Environment for Deployment {
    async fn run(self, mut random: Random) -> Vec<Figure> {
        let store = Store::new();
        let mut groups = self.start(&store, &mut random).await;
        let mut tally = Tally::default();
        for second in 0..self.measured.end {
            if second == self.measured.start {
                tally = Tally::default();
            }
            for (_, event) in self.events.iter().filter(|(at, _)| *at == second) {
                event.apply(&store, &mut groups);
            }
            for _ in 0..SAMPLES_PER_SECOND {
                sleep(millis(1_000 / SAMPLES_PER_SECOND)).await;
                for group in &mut groups {
                    group.sample(self.routes, &mut tally);
                }
            }
        }
        self.figures(&tally)
    }
}

impl Deployment {
    /// Starts the workers at scattered times, and lets the groups settle.
    async fn start(&self, store: &Store, random: &mut Random) -> Vec<Group> {
        let mut groups = Vec::new();
        for number in 0..self.groups {
            let seed = Random::from_rng(random);
            let mut group = Group::new(number, self.workers, store.clone(), seed);
            for _ in 0..self.workers {
                group.join(1);
                sleep(random.random_range(Duration::ZERO..millis(500))).await;
            }
            groups.push(group);
        }
        sleep(INTERVAL.mul_f64(random.random_range(4.0..5.0))).await;
        // Fill the caches of owners.
        for _ in 0..10 {
            for group in &mut groups {
                group.sample(self.routes, &mut Tally::default());
            }
            sleep(seconds(1)).await;
        }
        groups
    }

    fn figures(&self, tally: &Tally) -> Vec<Figure> {
        let mut figures = vec![tally.served.figure("served"), Figure::new("moves", tally.moves)];
        if self.routes {
            figures.push(tally.lookups.figure("right lookups"));
            if self.events.iter().any(|(_, event)| matches!(event, Event::Crash(_))) {
                figures.push(tally.orphan_lookups.figure("right lookups of orphans"));
            }
        }
        figures
    }
}

impl Event {
    fn apply(self, store: &Store, groups: &mut [Group]) {
        let groups = groups.iter_mut();
        match self {
            Self::Links(count, quality) => groups.for_each(|group| group.set_links(count, quality)),
            Self::Crash(count) => groups.for_each(|group| group.crash(count)),
            Self::Join(count) => groups.for_each(|group| group.join(count)),
            Self::Store(cost) => store.set_cost(cost),
            Self::DataLoss => store.lose_data(),
        }
    }
}
