//! A group of workers, and the work that it loses.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use n_and_i_test_support::Ledger;
use n_and_i_tokio::{Config, Handle, Partition};
use tokio::time::sleep;

use crate::client::Client;
use crate::server::Address;

pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
const WORKERS: usize = 3;
const PARTITIONS: usize = 12;
/// The time between the starts of a group's workers. Together they span the renewal period of a
/// quarter interval, so that the outage meets each at another moment.
const STAGGER: Duration = Duration::from_millis(417);
const SAMPLING_PERIOD: Duration = Duration::from_millis(50);

pub(crate) struct Group {
    ledger: Ledger,
    handles: Vec<Handle>,
    loss: Arc<Mutex<Duration>>,
}

impl Group {
    /// Starts the workers. Each works on its partitions for as long as it owns them.
    pub(crate) async fn start(client: Client, address: &Address, number: u32) -> Self {
        let config = Config::new(format!("{client:?}-{number}"), INTERVAL).expect("a valid name");
        let partitions = i32::try_from(PARTITIONS).expect("a small number");
        let config = config.with_partitions(partitions).expect("a valid number");
        let mut group =
            Self { ledger: Ledger::default(), handles: Vec::new(), loss: Arc::default() };
        for (worker, registry) in client.connect(address, WORKERS).await.into_iter().enumerate() {
            let peers = registry.join(config.clone());
            group.handles.push(peers.handle());
            let ledger = group.ledger.clone();
            tokio::spawn(peers.run_each(async move |partition: Partition| {
                let _job = ledger.begin(worker, partition.number(), partition.token());
                partition.ended().await;
                Ok::<_, Infallible>(())
            }));
            sleep(STAGGER).await;
        }
        tokio::spawn(add_up_loss(group.ledger.clone(), Arc::clone(&group.loss)));
        group
    }

    /// Returns whether all partitions are served, and each worker has its share. Panics if a
    /// partition has had two owners.
    pub(crate) fn is_settled(&self) -> bool {
        let has_share = |handle: &Handle| handle.status().partitions.len() == PARTITIONS / WORKERS;
        self.ledger.running().len() == PARTITIONS && self.handles.iter().all(has_share)
    }

    pub(crate) fn reset_loss(&self) {
        *lock(&self.loss) = Duration::ZERO;
    }

    pub(crate) fn loss(&self) -> Duration {
        *lock(&self.loss)
    }
}

async fn add_up_loss(ledger: Ledger, loss: Arc<Mutex<Duration>>) {
    let count = |partitions| u32::try_from(partitions).expect("a small number");
    loop {
        let began = Instant::now();
        sleep(SAMPLING_PERIOD).await;
        let unserved = PARTITIONS - ledger.running().len();
        *lock(&loss) += began.elapsed() * count(unserved) / count(PARTITIONS);
    }
}

fn lock(loss: &Mutex<Duration>) -> MutexGuard<'_, Duration> {
    loss.lock().expect("nothing panics under this lock")
}
