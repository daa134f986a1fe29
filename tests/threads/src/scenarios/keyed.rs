//! Two `KeyedState`s share a worker, with little room and a slow storage.

use std::pin::pin;

use futures_util::future::{join, select, try_join};
use futures_util::{FutureExt, StreamExt};
use n_and_i::{BoxError, KeyedState, MemoryStorage, Save, SaveError, StateError, Storage};

use crate::clock::{TICK, now, ticks, up_to};
use crate::group::{churn, facts, if_retained, partitions, run_each, with_requests};
use crate::scheduler::{one_in, preempt};
use crate::search::{always, expect, search};

#[test]
fn no_update_is_lost_and_no_read_is_stale() {
    search(100, keyed);
}

async fn keyed() {
    let storages = [Slow::default(), Slow::default()];
    churn(partitions, |worker, peers| {
        let [state, other] = storages.clone().map(|storage| {
            let state =
                KeyedState::new(peers.handle(), storage).with_capacity(fastrand::usize(..7));
            state.with_call_limit(fastrand::usize(..4)).with_idle_timeout(TICK * 10)
        });
        let served = (state.clone(), other.clone());
        let work = run_each(worker, peers, async move |partition| {
            try_join(served.0.serve(&partition), served.1.serve(&partition)).await.map(drop)
        });
        with_requests(work, async move |key: i32| {
            // The forwarding layer takes its guard like this.
            let id = i64::from(key);
            let guard = if fastrand::bool() { state.shards().local(&id).await.ok() } else { None };
            if guard.is_some() {
                let second = other.read(&id, |_| ()).await;
                expect(second.is_ok(), "an admitted request reaches a second state");
            }
            let call = keyed_call(&state, key).map(|result| {
                let is_owner = !matches!(result, Err(StateError::NotOwner { .. }));
                expect(is_owner || guard.is_none(), "an admitted request is served");
                drop(guard);
                is_owner
            });
            let call = pin!(if_retained(worker, key, "a retained key is served", call));
            // Some callers give up almost at once.
            let patience = if one_in(8) { fastrand::u32(..3) } else { 99 };
            select(call, ticks(patience)).await;
        })
    })
    .await;
}

async fn keyed_call(state: &KeyedState<Slow>, key: i32) -> Result<(), StateError> {
    let id = i64::from(key);
    let floor = facts(key, |facts| facts.seen);
    if one_in(20) {
        state.unload(&id);
    }
    let value = if fastrand::bool() {
        state.read(&id, |value| *value).await?
    } else {
        let watch = if one_in(4) { Some(state.watch(&id).await?) } else { None };
        let increment = |value: &mut u64| {
            preempt();
            *value += 1;
            Ok::<_, ()>(*value)
        };
        let value = state.update(&id, increment).await?.unwrap();
        always(value > floor && facts(key, |facts| facts.written.insert(value)), "no lost update");
        if let Some(watch) = watch {
            watch.any(async |seen| *seen >= value).await;
        }
        value
    };
    facts(key, |facts| {
        facts.seen = facts.seen.max(value);
        facts.served_at = now();
    });
    always(value >= floor, "no stale read");
    always(value <= state.storage().0.get(&id).unwrap_or(0), "only stored values are returned");
    Ok(())
}

/// A storage that takes up to two ticks, and loses some answers.
#[derive(Clone, Default)]
struct Slow(MemoryStorage<i64, u64>);

impl Storage for Slow {
    type Key = i64;
    type Value = u64;
    type Version = u64;

    async fn load(&self, key: &i64) -> Result<(u64, u64), BoxError> {
        join(self.0.load(key), up_to(1)).await.0
    }

    async fn save(&self, save: Save<'_, Self>) -> Result<u64, SaveError> {
        up_to(1).await;
        let saved = self.0.save(Save::new(save.key, save.value, save.previous, save.from)).await;
        expect(saved.is_ok(), "no conflict");
        up_to(1).await;
        if one_in(30) { Err("lost".into()) } else { saved }
    }
}
