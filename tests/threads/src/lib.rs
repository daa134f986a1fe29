//! Explores the interleavings of a worker's threads. `README.md` explains the set-up.
#![cfg(test)]

mod clock;
mod group;
mod scheduler;
mod search;

mod scenarios {
    mod batcher;
    mod jobs;
    mod keyed;
    mod leases;
    mod permits;
    mod shards;
    mod tasks;
    mod unread;
    mod wakers;
}
