//! The interface through which a test inspects its Redis deployment: the address, the clock and the
//! registration counters.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use n_and_i::{Group, scripts};
use redis::{FromRedisValue, Value};

use crate::endpoint::Endpoint;

/// The Redis deployment that a row breaks and repairs: one server, a cluster, or a primary with
/// sentinels. Dropping it stops all of its servers.
pub(crate) trait Site {
    /// Returns the address that clients connect to.
    fn endpoint(&self) -> &Endpoint;

    /// Returns the group whose keys the test breaks and inspects.
    fn group(&self) -> &Group;

    /// Sets the group whose keys the test breaks and inspects.
    fn look_at(&mut self, group: Group);

    /// The servers' clock: seconds and microseconds, as TIME gives them.
    fn time(&mut self) -> (u64, u64);

    /// Returns each interval whose counter still exists, with the group's number of registrations
    /// in it. Empty if the servers do not answer. Lease requests are not counted by interval, so
    /// they all appear under interval 0.
    fn counters(&mut self) -> Vec<(u64, u32)>;

    /// The number of the group's present interval.
    fn present_interval(&mut self) -> u64 {
        let (seconds, micros) = self.time();
        let length = u64::try_from(self.group().interval().as_micros()).unwrap_or(u64::MAX);
        (seconds * 1_000_000 + micros) / length
    }

    /// Waits until this interval of the group has begun.
    fn wait_for_interval(&mut self, interval: u64) {
        while self.present_interval() < interval {
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Merges the current counters into `known`, which keeps the highest value of each interval
    /// even after its key has expired.
    fn read_counters(&mut self, known: &mut BTreeMap<u64, u32>) {
        for (interval, value) in self.counters() {
            let counter = known.entry(interval).or_default();
            *counter = value.max(*counter);
        }
    }
}

/// Reads the group's counters from one server, as for `Site::counters`. `ask` runs a command there.
pub(crate) fn counted(
    group: &Group,
    mut ask: impl FnMut(&[&str]) -> Option<Value>,
) -> Vec<(u64, u32)> {
    if group.partitions().is_some() {
        let line = ask(&["HGET", &scripts::guard_key(group), "table"]);
        let line = line.and_then(read::<Option<String>>).flatten();
        let answers = |line: String| line.split(' ').nth(8)?.parse().ok();
        return line.and_then(answers).map(|answers| (0, answers)).into_iter().collect();
    }
    let keys = ask(&["KEYS", &format!("{}[0-9]*", group.tag())]);
    let keys: Vec<String> = keys.and_then(read).unwrap_or_default();
    let value = |key: String| {
        let interval = key[group.tag().len()..].parse().expect("the number of an interval");
        // Skip a key that has expired meanwhile, or that holds no number.
        Some((interval, ask(&["GET", &key]).and_then(read::<Option<u32>>)??))
    };
    keys.into_iter().filter_map(value).collect()
}

fn read<T: FromRedisValue>(value: Value) -> Option<T> {
    redis::from_redis_value(value).ok()
}
