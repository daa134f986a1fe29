//! What an outage costs in which both the leases and the saves of `Shards` fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use n_and_i::partitions::{Answer, Request, ViewReply, ViewRequest};
use n_and_i::{Config, Group, LeaseStore, MemoryRegistry, RegistrationError, Shard, Shards};
use n_and_i_tokio::{TestRegistry, Tokio, discover_on};
use tokio::time::sleep;

use crate::group::{self, count};

const INTERVAL: Duration = Duration::from_secs(5);

/// The store of both the leases and the partitions' states.
#[derive(Clone)]
struct Store {
    leases: MemoryRegistry,
    is_down: Arc<AtomicBool>,
    saves: Arc<AtomicU32>,
}

impl Store {
    fn save(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err("the store is down".into());
        }
        self.saves.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

impl LeaseStore for Store {
    const KIND: &'static str = "failing";

    async fn execute(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err(RegistrationError::NotExecuted("the store is down".into()));
        }
        self.leases.execute(group, request).await
    }

    async fn execute_view(
        &self,
        _: &Group,
        _: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        Err(RegistrationError::NoView { registry: Self::KIND })
    }
}

/// Takes the store down until the lease has expired, and every partition's state is kept unsaved.
/// The count includes the recovery, in which each state is saved late.
pub(crate) fn save_late(partitions: u16) {
    let runtime = group::runtime();
    let store = runtime.block_on(async {
        let leases = TestRegistry::new().memory();
        let store = Store { leases, is_down: Arc::default(), saves: Arc::default() };
        let config = Config::new("bench", INTERVAL).expect("a valid group");
        let config = config.with_partitions(partitions.into()).expect("a valid number");
        let peers = discover_on(Tokio::with_tokio_clock(), store.clone(), config);
        let peers = peers.expect("a runtime");
        let shards = Shards::new(peers.handle());
        let storage = store.clone();
        tokio::spawn(peers.run_each(async move |partition| {
            let storage = storage.clone();
            shards.serve(&partition, (), async move |_: Shard<()>| storage.save()).await
        }));
        sleep(4 * INTERVAL).await;
        store
    });

    count(&runtime, async {
        store.is_down.store(true, Ordering::Relaxed);
        sleep(4 * INTERVAL).await;
        store.is_down.store(false, Ordering::Relaxed);
        sleep(4 * INTERVAL).await;
    });
    assert_eq!(store.saves.load(Ordering::Relaxed), u32::from(partitions));
}
