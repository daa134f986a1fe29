//! The workers of one group, and samples of the work that they do.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use n_and_i::{Handle, Owner, Partition, WorkerId};
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

use crate::family::{Random, pick};
use crate::measurement::Share;
use crate::network::{Link, Quality, Store};
use crate::virtual_time::{Host, config, poll_once};

/// The sum of all samples.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) served: Share,
    pub(super) lookups: Share,
    /// Counted apart, because one crash in a large group affects few of all lookups.
    pub(super) orphan_lookups: Share,
    pub(super) moves: u32,
}

pub(super) struct Group {
    number: usize,
    partitions: i32,
    store: Store,
    workers: Vec<Worker>,
    last_owners: BTreeMap<i32, WorkerId>,
    /// The partitions whose owner has crashed, even if they have a new owner by now.
    orphans: Vec<i32>,
    /// Seeds the workers. Lookups must not draw from it, because their number can differ by build.
    seeds: Random,
    keys: Random,
}

impl Group {
    /// Creates an empty group with partitions for this many workers.
    pub(super) fn new(number: usize, workers: usize, store: Store, mut seeds: Random) -> Self {
        Self {
            number,
            partitions: (4 * workers).try_into().expect("a group is small"),
            store,
            workers: Vec::new(),
            last_owners: BTreeMap::new(),
            orphans: Vec::new(),
            keys: Random::from_rng(&mut seeds),
            seeds,
        }
    }

    pub(super) fn join(&mut self, count: usize) {
        for _ in 0..count {
            let link = Link::new(self.store.clone(), Random::from_rng(&mut self.seeds));
            let config = config(self.number, self.partitions);
            let (peers, driver) =
                n_and_i::discover(link.clone(), Host::new(&mut self.seeds), config);
            let handle = peers.handle();
            let partitions = Arc::new(Mutex::new(BTreeMap::new()));
            let started = Arc::clone(&partitions);
            let work = move |partition: Partition| async move {
                let partition = Arc::new(partition);
                started.lock().unwrap().insert(partition.number(), Arc::downgrade(&partition));
                partition.ended().await;
                Ok::<_, Infallible>(())
            };
            let mut tasks = JoinSet::new();
            tasks.spawn(driver);
            tasks.spawn(async {
                let Ok(()) = peers.run_each(work).await;
            });
            self.workers.push(Worker { handle, link, partitions, tasks });
        }
    }

    pub(super) fn crash(&mut self, count: usize) {
        for mut worker in self.workers.split_off(self.workers.len() - count) {
            let id = worker.handle.worker_id();
            let owned = self.last_owners.iter().filter(|(_, owner)| Some(**owner) == id);
            self.orphans.extend(owned.map(|(partition, _)| partition));
            worker.tasks.abort_all();
        }
    }

    pub(super) fn set_links(&self, count: usize, quality: Quality) {
        for worker in self.workers.iter().take(count) {
            worker.link.set_quality(quality);
        }
    }

    /// Records which partitions are served now. If the group `routes`, each worker looks owners up.
    pub(super) fn sample(&mut self, routes: bool, tally: &mut Tally) {
        let owners = self.owners();
        for partition in 0..self.partitions {
            tally.served.record(owners.contains_key(&partition));
        }
        for (&partition, &owner) in &owners {
            let previous = self.last_owners.insert(partition, owner);
            tally.moves += u32::from(previous != Some(owner));
        }
        if !routes {
            return;
        }
        for worker in &self.workers {
            let partition = self.keys.random_range(0..self.partitions);
            tally.lookups.record(worker.finds_owner(partition, &owners));
            if !self.orphans.is_empty() {
                let orphan = pick(&mut self.keys, &self.orphans);
                tally.orphan_lookups.record(worker.finds_owner(orphan, &owners));
            }
        }
    }

    /// Returns the owner of each partition that has a running task and a live lease.
    fn owners(&self) -> BTreeMap<i32, WorkerId> {
        let mut owners = BTreeMap::new();
        for worker in &self.workers {
            let Some(id) = worker.handle.worker_id() else { continue };
            for (&number, partition) in worker.partitions.lock().unwrap().iter() {
                if partition.upgrade().is_some_and(|partition| partition.is_live()) {
                    let rival = owners.insert(number, id);
                    assert!(rival.is_none(), "partition {number} has two owners");
                }
            }
        }
        owners
    }
}

struct Worker {
    handle: Handle,
    link: Link,
    /// Each partition's latest task holds the only strong reference.
    partitions: Arc<Mutex<BTreeMap<i32, Weak<Partition>>>>,
    tasks: JoinSet<()>,
}

impl Worker {
    /// Returns whether a lookup names a working owner at once. Asks for a refresh after a miss, as
    /// a router does.
    fn finds_owner(&self, partition: i32, owners: &BTreeMap<i32, WorkerId>) -> bool {
        let is_right = match poll_once(self.handle.owner_of(&partition)) {
            Poll::Ready(Ok(Owner::Local(_))) => true,
            Poll::Ready(Ok(Owner::Remote(peer))) => owners.get(&partition) == Some(&peer.id()),
            _ => false,
        };
        if !is_right {
            let _ = poll_once(self.handle.refresh_owners());
        }
        is_right
    }
}
