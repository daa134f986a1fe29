//! A worker starts right after `SENTINEL FAILOVER`, while the former primary still accepts the
//! writes of a running worker.

use libtest_mimic::Trial;
use n_and_i::Config;
use n_and_i_test_support::{SentinelSetup, Sharing, eventually};

use crate::scenario;
use crate::workforce::{Workforce, pairs, partitions};

/// What happens to the sentinels while the first worker runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sentinels {
    Unchanged,
    Restarted,
    /// They are replaced by new ones, whose epoch is lower than the one that the worker knows.
    FromScratch,
}

pub(crate) fn trials() -> Vec<Trial> {
    let mut trials = of("pairs", &pairs());
    trials.extend(of("partitions", &partitions()));
    trials
}

fn of<S: Sharing>(sharing: &str, config: &Config<S>) -> Vec<Trial> {
    let trial = |name: &str, run: fn(&Config<S>)| {
        let config = config.clone();
        scenario(format!("{sharing}, planned failover: {name}"), move || run(&config))
    };
    vec![
        trial("redis connect", |config| with_redis(config, Sentinels::Unchanged)),
        trial("redis connect, sentinels restarted", |config| {
            with_redis(config, Sentinels::Restarted);
        }),
        trial("redis connect, sentinels from scratch", |config| {
            with_redis(config, Sentinels::FromScratch);
        }),
    ]
}

/// The servers have Redis's defaults, so only the check of epochs prevents two owners.
fn with_redis<S: Sharing>(config: &Config<S>, sentinels: Sentinels) {
    let mut setup = SentinelSetup::with_defaults(1);
    if sentinels == Sentinels::FromScratch {
        setup.replace_sentinels(5);
    }
    let mut group = Workforce::of(config);
    group.join_by_url(setup.url());
    group.settled();
    match sentinels {
        Sentinels::Unchanged => {}
        Sentinels::Restarted => setup.restart_sentinels(),
        Sentinels::FromScratch => setup.replace_sentinels(0),
    }
    wait_for_renewals(&setup, 3);

    setup.fail_over();
    setup.failed_over(0);
    group.join_by_url(setup.url());
    group.settled();
    group.check();
}

/// Waits until server 0 has run this many more script calls.
fn wait_for_renewals(setup: &SentinelSetup, count: u64) {
    let target = setup.server(0).calls("evalsha") + count;
    eventually("the worker renews", || (setup.server(0).calls("evalsha") >= target).then_some(()));
}
