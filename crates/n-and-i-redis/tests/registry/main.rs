//! The registry for redis-rs. Most of its tests on real servers are in the package `tests/redis`.

mod damaged_urls;
mod size;
mod smol;
