//! Owner lookups in real time, on any registry and runtime.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::thread;
use std::time::Duration;

use futures_lite::future::block_on;
use n_and_i::{Config, Gateway, Handle, Owner, Partition, Partitions, Peers};

use crate::{eventually, unique_name};

const PARTITIONS: i32 = 6;
const ADDRESSES: [Option<&str>; 3] = [None, Some("10.0.0.7:8080"), Some("https://grüße/'; \\ %&")];

/// Checks that three workers and a gateway agree on the owners: at first, after `lose_data`, and
/// after a worker stops.
///
/// `join` also receives the worker's index. Worker 0 uses no lookup feature, so it may run an older
/// version.
pub fn check_routing(
    join: impl Fn(usize, Config<Partitions>) -> Peers<Partitions>,
    gateway: impl Fn(Config<Partitions>) -> Gateway,
    lose_data: impl FnOnce(),
) {
    let config = Config::new(unique_name("routing"), Duration::from_millis(400)).unwrap();
    let config = config.with_partitions(PARTITIONS).unwrap();
    let first = gateway(config.clone());
    let start = |(index, address): (usize, Option<&str>)| {
        let own =
            address.map_or(Ok(config.clone()), |address| config.clone().with_address(address));
        let peers = join(index, own.unwrap());
        (peers.handle(), thread::spawn(|| block_on(peers.run_each(hold))))
    };
    let (workers, threads): (Vec<_>, Vec<_>) = ADDRESSES.into_iter().enumerate().map(start).unzip();
    let agree = |what, gateway: &Gateway, owners: &[usize]| {
        eventually(what, || {
            let found = (0..PARTITIONS).map(|id| agreed_owner(id, &workers, gateway));
            found.collect::<Option<BTreeSet<_>>>().filter(|found| found.iter().eq(owners))
        });
    };
    agree("all know the owners", &first, &[0, 1, 2]);
    lose_data();
    agree("the addresses are published again", &gateway(config.clone()), &[0, 1, 2]);
    workers[2].stop();
    agree("all know the successors", &first, &[0, 1]);
    workers.iter().for_each(Handle::stop);
    for thread in threads {
        assert_eq!(thread.join().unwrap(), Ok(()));
    }
}

pub(crate) async fn hold(partition: Partition) -> Result<(), Infallible> {
    partition.ended().await;
    Ok(())
}

/// Returns the index of the worker that owns `id`, if all lookups name it.
fn agreed_owner(id: i32, workers: &[Handle], gateway: &Gateway) -> Option<usize> {
    let owner = workers.iter().position(|worker| worker.status().partitions.contains(&id))?;
    let peer = block_on(gateway.owner_of(&id)).ok()??;
    let agrees = |index: usize| match block_on(workers[index].owner_of(&id)) {
        Ok(Owner::Local(_)) => index == owner,
        Ok(Owner::Remote(hint)) => index != owner && hint == peer,
        _ => false,
    };
    (peer.address() == ADDRESSES[owner] && (1..workers.len()).all(agrees)).then_some(owner)
}
