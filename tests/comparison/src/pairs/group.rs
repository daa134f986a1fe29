//! The workers of one group and their store, and what each event does to them.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::Config;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

use super::Event;
use super::ledger::Ledger;
use super::worker::Worker;
use crate::family::Random;
use crate::network::{Link, Quality, Store};
use crate::virtual_time::{Host, INTERVAL, millis};

pub(super) struct Group {
    store: Store,
    /// The quality of a new worker's link.
    links: Quality,
    config: Config,
    longest_job: Duration,
    /// The workers that have got no signal. The front one is the next to go.
    staying: VecDeque<Worker>,
    /// The workers that were stopped or have crashed, in that order. Some may still drain.
    departed: Vec<Worker>,
    /// How often the departed workers were interrupted before their signal.
    interruptions_of_departed: u32,
    ledger: Arc<Mutex<Ledger>>,
    seeds: Random,
}

impl Group {
    /// Starts the workers at scattered times, and waits until they have settled.
    pub(super) async fn settled(
        workers: u32,
        config: Config,
        longest_job: Duration,
        seeds: Random,
    ) -> Self {
        let mut group = Self {
            store: Store::new(),
            links: Quality::Healthy,
            config,
            longest_job,
            staying: VecDeque::new(),
            departed: Vec::new(),
            interruptions_of_departed: 0,
            ledger: Arc::default(),
            seeds,
        };
        for _ in 0..workers {
            group.start_worker();
            sleep(millis(group.seeds.random_range(0..500))).await;
        }
        // Otherwise the workers would leave roughly in the order of their indices.
        group.staying.make_contiguous().shuffle(&mut group.seeds);
        // The fraction puts the events at any point of an interval.
        sleep(INTERVAL.mul_f64(group.seeds.random_range(8.0..9.0))).await;
        group.ledger.lock().unwrap().forget_ended_leases();
        group
    }

    pub(super) fn apply(&mut self, event: Event) {
        match event {
            Event::Start => self.start_worker(),
            Event::Stop(count) => (0..count).for_each(|_| self.depart().stop()),
            Event::Crash(count) => (0..count).for_each(|_| self.depart().kill()),
            Event::Kill => self.departed.last_mut().expect("a worker was stopped").kill(),
            Event::AllLinks(quality) => self.set_all_links(quality),
            Event::OneLink(quality) => self.staying[0].link.set_quality(quality),
            Event::Stall(duration) => self.store.stall(duration),
            Event::DataLoss => self.store.lose_data(),
            Event::Nothing => {}
        }
    }

    /// Returns how many leases have ended while their worker had got no signal.
    pub(super) fn interruptions(&self) -> u32 {
        let ledger = self.ledger.lock().unwrap();
        let of_staying: u32 =
            self.staying.iter().map(|worker| ledger.ended_leases(worker.id)).sum();
        of_staying + self.interruptions_of_departed
    }

    pub(super) fn lost_work(&self, window: Range<Instant>) -> Duration {
        self.ledger.lock().unwrap().lost_work(window)
    }

    /// Panics if a worker has panicked, as it does if a task has two owners.
    pub(super) fn assert_no_panic(&mut self) {
        for worker in self.staying.iter_mut().chain(&mut self.departed) {
            worker.assert_no_panic();
        }
    }

    fn start_worker(&mut self) {
        let link = Link::new(self.store.clone(), Random::from_rng(&mut self.seeds));
        link.set_quality(self.links);
        let host = Host::new(&mut self.seeds);
        let ledger = Arc::clone(&self.ledger);
        let worker = Worker::start(host, link, self.config.clone(), self.longest_job, ledger);
        self.staying.push_back(worker);
    }

    /// Returns the next worker to get a signal. From now on, the end of its lease is no
    /// interruption.
    fn depart(&mut self) -> &mut Worker {
        let worker = self.staying.pop_front().expect("the group has a worker");
        self.interruptions_of_departed += self.ledger.lock().unwrap().ended_leases(worker.id);
        self.departed.push(worker);
        self.departed.last_mut().expect("a worker was just added")
    }

    fn set_all_links(&mut self, quality: Quality) {
        self.links = quality;
        for worker in self.staying.iter().chain(&self.departed) {
            worker.link.set_quality(quality);
        }
    }
}
