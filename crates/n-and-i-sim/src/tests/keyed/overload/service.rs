//! The code of one worker: a storage on its pool, and a handler for the clients' requests.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use futures_lite::future::or;
use futures_util::{StreamExt, stream};
use n_and_i::{
    BoxError, KeyedState, Partition, Partitions, Peers, Save, SaveError, StateError, Storage,
};

use super::case::Case;
use super::clients::{Action, Request, TICK};
use super::database::{Loaded, Query};
use super::{Key, SharedSite, Site};
use crate::Time;
use crate::tests::keyed::checker::Log;

/// The time between two checks of a worker's status.
const STATUS_PERIOD: Duration = Duration::from_secs(5);

/// Runs a worker's partitions and handlers until it stops.
pub(super) async fn host(peers: Peers<Partitions>, case: Case, site: SharedSite, time: Time) {
    let pool = site.lock().database.add_pool();
    let storage = PooledStorage { site: site.clone(), pool, shares_loads: case.shares_loads };
    let state = KeyedState::new(peers.handle(), storage).with_storage_timeout(case.storage_timeout);
    let state = if case.limits_calls { state } else { state.without_call_limit() };
    let service = Arc::new(Service { state, case, site, time, partitions: Mutex::default() });

    let shared = Arc::clone(&service);
    let partitions = async {
        let served = peers.run_each(move |partition| shared.serve(partition)).await;
        served.expect("`serve` does not fail");
    };
    or(partitions, or(service.handle_requests(), service.check_status())).await;
}

struct Service {
    state: KeyedState<PooledStorage>,
    case: Case,
    site: SharedSite,
    time: Time,
    /// The partitions whose tasks run.
    partitions: Mutex<Vec<Weak<Partition>>>,
}

impl Service {
    async fn serve(self: Arc<Self>, partition: Partition) -> Result<(), BoxError> {
        let for_handlers = Arc::new(partition.clone());
        self.partitions.lock().unwrap().push(Arc::downgrade(&for_handlers));
        Ok(self.state.serve(&partition).await?)
    }

    /// Handles any number of requests at a time, for ever.
    ///
    /// The world runs a process only for its timers and its messages. So the tick also makes the
    /// worker see the replies of the database.
    async fn handle_requests(&self) {
        let ticks = stream::repeat(()).then(|()| self.time.sleep(TICK));
        let requests = ticks.flat_map(|()| stream::iter(self.fetch()));
        requests.for_each_concurrent(None, |request| self.handle(request)).await;
    }

    /// Checks, for ever, that neither overload nor one locked row is reported as failing work. A
    /// move would only make more keys cold.
    async fn check_status(&self) {
        // In the broken variant every call times out, which looks like a broken database.
        let may_fail = self.case.breaks_database() || !self.case.limits_calls;
        loop {
            self.time.sleep(STATUS_PERIOD).await;
            let Some(failure) = self.state.handle().status().failing.pop() else { continue };
            let report = &mut self.site.lock().report;
            report.count("reports of failing work", true);
            if !may_fail {
                report.fail(format!("false alarm at {:.0?}: {failure:?}", self.time.true_time()));
            }
        }
    }

    fn fetch(&self) -> Vec<Request> {
        let mut partitions = self.partitions.lock().unwrap();
        partitions.retain(|partition| partition.strong_count() > 0);
        let live = partitions.iter().filter_map(Weak::upgrade).filter(|owned| owned.is_live());
        live.flat_map(|partition| self.site.lock().clients.fetch(partition.number())).collect()
    }

    async fn handle(&self, request: Request) {
        let call = async {
            Some(match request.action {
                Action::Read => self.read(request.key).await,
                Action::Update => self.update(request.key).await,
                Action::Reload => {
                    self.state.unload(&request.key);
                    self.read(request.key).await
                }
            })
        };
        let cancelled = async {
            self.time.sleep(self.case.patience).await;
            None
        };
        let outcome = or(call, cancelled).await;
        let mut site = self.site.lock();
        match outcome {
            Some(Ok(())) => site.clients.record_success(request),
            Some(Err(StateError::Overloaded)) => site.report.count("overloaded calls", true),
            Some(Err(error)) => site.report.count("updates in doubt", error.may_be_stored()),
            None => site.report.count("cancelled calls", true),
        }
    }

    async fn read(&self, key: Key) -> Result<(), StateError> {
        let id = self.site.lock().database.checker(key).begin_read();
        let log = self.state.read(&key, Log::clone).await?;
        let Site { database, report, .. } = &mut *self.site.lock();
        report.check(key, database.checker(key).show(id, &log));
        Ok(())
    }

    async fn update(&self, key: Key) -> Result<(), StateError> {
        let id = self.site.lock().database.checker(key).begin_update();
        let append = |log: &mut Log| {
            log.push(id);
            Ok::<_, Infallible>(log.clone())
        };
        let outcome = self.state.update(&key, append).await.map(|Ok(log)| log);
        let Site { database, report, .. } = &mut *self.site.lock();
        match &outcome {
            Ok(log) => report.check(key, database.checker(key).acknowledge(id, log)),
            Err(error) if error.may_be_stored() => {}
            Err(_) => report.check(key, database.checker(key).deny(id)),
        }
        outcome.map(drop)
    }
}

/// A storage as users write it, with no timeout of its own.
struct PooledStorage {
    site: SharedSite,
    pool: usize,
    shares_loads: bool,
}

impl PooledStorage {
    async fn query<T>(&self, query: impl FnOnce(oneshot::Sender<T>) -> Query) -> T {
        let (sender, reply) = oneshot::channel();
        self.site.lock().database.submit(self.pool, query(sender));
        reply.await.expect("the database answers every query that is not cancelled")
    }
}

impl Storage for PooledStorage {
    type Key = Key;
    type Value = Log;
    type Version = u64;

    async fn load(&self, &key: &Key) -> Result<(Log, u64), BoxError> {
        let mut rows = self.query(|reply| Query::Load { keys: vec![key], reply }).await;
        let (_, log, version) = rows.pop().expect("every key has a row");
        Ok((log, version))
    }

    async fn load_many(&self, keys: &[Key]) -> Result<Vec<Loaded>, BoxError> {
        if !self.shares_loads {
            return Ok(Vec::new());
        }
        Ok(self.query(|reply| Query::Load { keys: keys.to_vec(), reply }).await)
    }

    async fn save(&self, save: Save<'_, Self>) -> Result<u64, SaveError> {
        let query = |reply| Query::Save {
            key: *save.key,
            value: save.value.clone(),
            from: *save.from,
            reply,
        };
        self.query(query).await.ok_or(SaveError::Conflict)
    }
}
