//! What becomes of the state that an earlier task has left unsaved.

use std::io;
use std::time::Duration;

use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::state::{ShardError, Shards};
use tokio::time::timeout;

use super::{Replica, Storage, increment};
use crate::fixtures::counter::Counter;
use crate::fixtures::events::logged;
use crate::state::{lend_partitions, serve_during};

/// A spawned task that is cancelled may be dropped only after the next one has started.
#[tokio::test(start_paused = true)]
async fn a_new_task_saves_the_state_of_a_serve_that_has_not_ended_yet_or_reports_it_as_lost() {
    for has_save in [true, false] {
        let (link, storage, log) = (Server::new().link(), Storage::default(), Log::default());
        let _logging = tracing::subscriber::set_default(log.clone());
        let peers = join(link.clone(), partitions(1));
        let shards = Shards::new(peers.handle());
        let mut tasks = lend_partitions(peers);
        let save = async |shard| storage.save(shard).await;
        let write = async || increment(&shards.local(&0).await?);
        let old = tasks.recv().await.unwrap();
        let mut old_serving = Box::pin(shards.serve(&old, 10, save));
        assert_eq!(serve_during(&mut old_serving, write()).await, Ok(11));
        link.cut_for(15.0).await;

        let new = tasks.recv().await.unwrap();
        if has_save {
            timeout(Duration::from_secs(1), shards.serve(&new, 20, save)).await.unwrap().unwrap();
            assert_eq!((storage.total(), new.is_live()), (11, false));
            assert_eq!(logged(&log, "state saved late"), ["INFO group=feeds partition=0"]);
        } else {
            let writes = async {
                assert_eq!(write().await, Ok(21));
                drop(old_serving);
                assert_eq!(write().await, Ok(22));
            };
            serve_during(shards.serve_without_save(&new, 20), writes).await;
        }
        assert_eq!(log.count("state not saved"), usize::from(!has_save));
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_save_is_retried_for_thirty_seconds_or_for_a_longer_drain_timeout() {
    for (drain_timeout, seconds) in [(20, 30.0), (60, 60.0)] {
        let (link, storage, log) = (Server::new().link(), Storage::default(), Log::default());
        let _logging = tracing::subscriber::set_default(log.clone());
        let config = partitions(1).with_time_to_finish(Duration::from_secs(drain_timeout));
        let _replica = Replica::serve(join(link.clone(), config), &storage, |shards| shards);
        pass(15.0).await;
        storage.set(|stored| stored.panics = true);
        link.cut_for(15.0).await;
        storage.set(|stored| stored.saves.clear());
        while storage.set(|stored| stored.saves.is_empty()) {
            pass(0.1).await;
        }
        pass(seconds - 1.0).await;
        assert_eq!(log.count("state not saved"), 0, "{seconds}");
        pass(1.0).await;
        assert_eq!(log.count("state not saved"), 1, "{seconds}");
    }
}

/// A state that counts its drops. Its destructor uses the `Shards`, and so would deadlock under
/// their lock.
struct Witness(Shards<Self>, Counter);

impl Drop for Witness {
    fn drop(&mut self) {
        self.1.add(!format!("{:?}", self.0).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn unsaved_state_is_freed_once_it_is_lost() {
    for is_stopped in [false, true] {
        let link = Server::new().link();
        let peers = join(link.clone(), partitions(1));
        let (shards, drops) = (Shards::new(peers.handle()), Counter::default());
        let partition = lend_partitions(peers).recv().await.unwrap();
        let state = Witness(shards.clone(), drops.clone());
        let serving = shards.serve(&partition, state, async |_| Err(io::Error::other("away")));
        let end = async { if is_stopped { shards.handle().stop() } else { link.cut() } };
        tokio::join!(biased; serving, end).0.unwrap_err();
        for (pause, dropped) in [(20.0, u32::from(is_stopped)), (20.0, 1)] {
            pass(pause).await;
            assert_eq!(shards.local(&0).await.unwrap_err(), ShardError::NotOwner { partition: 0 });
            assert_eq!(drops.get(), dropped);
        }
    }
}
