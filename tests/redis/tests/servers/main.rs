//! Groups on real Redis servers, whatever happens to the servers and to the workers.

mod cluster;
mod commands;
mod connections;
mod deployments;
#[cfg(unix)]
mod devices;
mod factories;
mod failovers;
mod interoperation;
mod leases;
mod log;
mod lost_data;
mod membership;
mod metrics;
mod placement;
mod processes;
mod refusals;
mod released;
mod repeats;
mod routing;
mod run_loop;
mod scripts;
mod tasks;
mod terms;
mod text_arguments;
mod unfit;
mod view;

use std::time::Duration;

use n_and_i::{Config, RegistrationError, Registry, Request, Stamp, Timing};
use n_and_i_redis::RedisRegistry;

/// A group that shares by pairs, or by so many partitions.
fn group(name: &str, interval: Duration, partitions: Option<i32>) -> n_and_i::Group {
    let config = Config::new(name, interval).unwrap();
    match partitions {
        None => config.group().clone(),
        Some(count) => config.with_partitions(count).unwrap().group().clone(),
    }
}

/// Registers by hand, always in the same interval.
async fn register(registry: &RedisRegistry) -> Result<u32, RegistrationError> {
    let group = group("by-hand", Timing::MAX_INTERVAL, None);
    let request = Request::new(&group, Stamp::from_u128(1), None);
    registry.register(request).await.map(|registered| registered.reply.index)
}
