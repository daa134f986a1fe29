//! Tests a fault with a running group of workers. Checks the effect on their leases, that ownership
//! stays exclusive, and that the group recovers after the repair.

use std::collections::BTreeMap;
use std::thread;
use std::time::Instant;

use n_and_i::Config;
use n_and_i_test_support::{Members, Sharing, eventually};

use crate::executor::{Executor, Token};
use crate::registry::AnyRegistry;
use crate::row::{Leases, Row};
use crate::site::Site;
use crate::subject::{PARTITIONS, Subject};

/// How many workers a group has.
pub(crate) const WORKERS: usize = 2;
/// The most intervals from the repair until the group has settled. Generous, because reconnect
/// delays and failovers do not scale with the interval. The strict limits are asserted in virtual
/// time.
pub(crate) const RECOVERY_LIMIT: u64 = 20;

/// Breaks and repairs the server under a group, and compares the effects with the row's
/// expectation.
pub(crate) fn workers<S: Site>(row: &Row<S>, subject: &Subject) -> Result<(), String> {
    let config = row.config();
    if subject.partitioned {
        sharing(row, subject, &config.with_partitions(PARTITIONS).expect("a good number"))
    } else {
        sharing(row, subject, &config)
    }
}

fn sharing<S: Site, W: Sharing>(
    row: &Row<S>,
    subject: &Subject,
    config: &Config<W>,
) -> Result<(), String> {
    let (expected, _) = row.expected_of(subject);
    let executor = Executor::start(subject.runtime);
    let mut site = (row.set_up)();
    site.look_at(config.group().clone());
    let mut members = Members::of(config);
    if row.made_while_broken {
        (row.break_it)(&mut site);
    }
    let registry = subject.connect(site.endpoint(), &executor);
    let tokens = [(); WORKERS].map(|()| join_one(&mut members, &registry, config, &executor));
    let mut told = [0; WORKERS];
    if !row.made_while_broken {
        members.settled();
        told = std::array::from_fn(|worker| members.seen(worker).len());
        (row.break_it)(&mut site);
    }
    let broken = Instant::now();
    if expected.leases == Leases::End {
        let ended = |(worker, &before): (usize, &usize)| {
            members.seen(worker).iter().skip(before).any(|change| change.lease().is_none())
        };
        let all = || told.iter().enumerate().all(ended).then_some(());
        eventually("all leases end", all);
    }
    thread::sleep((row.lasts * row.interval).saturating_sub(broken.elapsed()));
    (row.repair)(&mut site);
    let repaired = site.present_interval();
    let mut counters = BTreeMap::new();
    site.wait_for_interval(repaired + 2);
    site.read_counters(&mut counters);
    members.settled();
    let took = site.present_interval().saturating_sub(repaired);
    site.read_counters(&mut counters);
    members.check();
    if let Some((interval, count)) =
        counters.range(repaired + 1..).find(|(_, count)| **count as usize > WORKERS)
    {
        return Err(format!(
            "{count} registrations in interval {interval}, repaired in {repaired}"
        ));
    }
    let after: [usize; WORKERS] = std::array::from_fn(|worker| members.seen(worker).len());
    if expected.leases == Leases::Kept && told != after {
        return Err(format!("changes of leases that were to be kept: {told:?}, {after:?}"));
    }
    drop(tokens);
    if took > RECOVERY_LIMIT {
        return Err(format!("back only after {took} intervals"));
    }
    Ok(())
}

/// Starts a worker. Dropping the token ends it without a graceful shutdown.
pub(crate) fn join_one<S: Sharing>(
    members: &mut Members<S>,
    registry: &AnyRegistry,
    config: &Config<S>,
    executor: &Executor,
) -> Token {
    let (_, consumer) = members.join(executor.discover(registry.clone(), config.clone()));
    executor.spawn(consumer)
}
