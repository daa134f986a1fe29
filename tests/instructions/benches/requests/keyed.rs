//! Calls of `KeyedState`, one at a time, with a storage that answers at once.

use std::convert::Infallible;
use std::error::Error;
use std::mem::replace;

use n_and_i::{KeyedState, Save, SaveError, Storage};
use n_and_i_tokio::TestRegistry;
use tokio::runtime::Runtime;

use crate::group::{self, count};

/// Each operation makes one call for each key.
pub(crate) const KEYS: u32 = 5_000;

pub(crate) fn first_read() {
    let (runtime, state) = start();
    count(&runtime, read_all(&state));
}

pub(crate) fn warm_read() {
    let (runtime, state) = start();
    runtime.block_on(read_all(&state));
    count(&runtime, read_all(&state));
}

pub(crate) fn update() {
    let (runtime, state) = start();
    runtime.block_on(read_all(&state));
    count(&runtime, async {
        for key in 0..u64::from(KEYS) {
            let update = state.update(&key, |value| Ok::<_, Infallible>(replace(value, 1)));
            update.await.expect("it is stored").expect("it is not refused");
        }
    });
}

/// Starts a worker that owns all of 251 partitions.
fn start() -> (Runtime, KeyedState<Zeros>) {
    let runtime = group::runtime();
    let state = runtime.block_on(async {
        let peers = TestRegistry::new().discover(group::config(251)).expect("a runtime");
        let state = KeyedState::new(peers.handle(), Zeros);
        let served = state.clone();
        tokio::spawn(peers.run_each(async move |partition| served.serve(&partition).await));
        group::settle().await;
        state
    });
    (runtime, state)
}

async fn read_all(state: &KeyedState<Zeros>) {
    for key in 0..u64::from(KEYS) {
        state.read(&key, |value| *value).await.expect("it is loaded");
    }
}

/// Loads zero for every key, and stores nothing.
struct Zeros;

impl Storage for Zeros {
    type Key = u64;
    type Value = u64;
    type Version = u64;

    async fn load(&self, _: &u64) -> Result<(u64, u64), Box<dyn Error + Send + Sync>> {
        Ok((0, 0))
    }

    async fn save(&self, save: Save<'_, Self>) -> Result<u64, SaveError> {
        Ok(save.from + 1)
    }
}
