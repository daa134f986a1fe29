//! The loops that people write by habit are exclusive, or say what is wrong.

mod clones;
mod cut_short;
mod detached;
mod idle;
mod late;
mod styles;

use n_and_i_test_support::paused::join;
use n_and_i_test_support::{Server, Sharing};
use n_and_i_tokio::{Config, Lease, Peers};

const STILL_HELD: &str = "ended lease is still held";

fn join_with_hand_offs<S: Sharing>(server: &Server, config: Config<S>) -> Peers<S> {
    let link = server.link();
    link.enable_hand_offs();
    join(S::registry(link), config)
}

async fn next_lease<S>(peers: &mut Peers<S>) -> Lease<S> {
    loop {
        if let Some(lease) = peers.next().await.unwrap().lease() {
            return lease;
        }
    }
}

/// Reads the changes of a worker that runs no job.
async fn read_to_end<S>(mut peers: Peers<S>) {
    while peers.next().await.is_some() {}
}
