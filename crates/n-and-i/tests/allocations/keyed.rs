//! How much memory `KeyedState` allocates for a call of a storage whose futures are large.

use std::hint::black_box;
use std::pin::pin;

use allocation_counter::measure;
use futures_lite::future::{block_on, or, yield_now};
use n_and_i::{BoxError, Config, KeyedState, Save, SaveError, Storage};
use n_and_i_test_support::manual::{INTERVAL, Time};

use crate::{registry, settled};

const LARGE: usize = 16 * 1_024;

/// A storage whose `load` and `load_many` hold this many bytes across an `await`.
struct Buffers<const LOAD: usize, const LOAD_MANY: usize>;

impl<const LOAD: usize, const LOAD_MANY: usize> Storage for Buffers<LOAD, LOAD_MANY> {
    type Key = u32;
    type Value = ();
    type Version = ();

    async fn load(&self, _: &u32) -> Result<((), ()), BoxError> {
        hold::<LOAD>().await;
        Ok(((), ()))
    }

    async fn load_many(&self, _: &[u32]) -> Result<Vec<(u32, (), ())>, BoxError> {
        hold::<LOAD_MANY>().await;
        Ok(Vec::new())
    }

    async fn save(&self, _: Save<'_, Self>) -> Result<(), SaveError> {
        Ok(())
    }
}

async fn hold<const BYTES: usize>() {
    let buffer = [0_u8; BYTES];
    yield_now().await;
    black_box(&buffer);
}

/// Returns the bytes that are allocated for the first read of a key.
fn bytes_for_a_read(storage: impl Storage<Key = u32>) -> usize {
    let time = Time::default();
    let config = Config::new("keyed", INTERVAL).unwrap().with_partitions(1).unwrap();
    let (peers, _driver, _) = settled(&registry(&time).0, &time, &config);
    let state = KeyedState::new(peers.handle(), storage);
    let mut run = pin!(peers.run_each(async |partition| state.serve(&partition).await));
    let mut read = |key| {
        let serving = async { panic!("the loop ended with {:?}", run.as_mut().await) };
        block_on(or(serving, state.read(&key, |_| ()))).unwrap();
    };
    read(0);
    measure(|| read(1)).bytes_total.try_into().unwrap()
}

/// An `async fn` that takes a future as an argument, and then pins it, has room for it twice.
#[test]
fn a_load_allocates_its_future_once_and_a_batch_at_most_twice() {
    let overhead = bytes_for_a_read(Buffers::<0, 0>);
    let copies = |bytes: usize| (bytes - overhead + LARGE / 2) / LARGE;
    assert_eq!(copies(bytes_for_a_read(Buffers::<LARGE, 0>)), 1);
    let batch = copies(bytes_for_a_read(Buffers::<0, LARGE>));
    assert!(batch <= 2, "{batch} copies");
}
