//! A worker starts right after `SENTINEL FAILOVER`, while the former primary still accepts the
//! writes of a running worker.

use std::ops::Range;

use libtest_mimic::Trial;
use n_and_i::Config;
use n_and_i_fred::FredRegistry;
use n_and_i_test_support::{SentinelSetup, Sharing, eventually};

use crate::registry::AnyRegistry;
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
        trial("fred with min-replicas-to-write", with_fred_and_the_setting),
        trial("fred without min-replicas-to-write", with_fred_and_without_the_setting),
        trial("fred, to a replica without min-replicas-to-write", with_fred_losing_the_setting),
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

fn with_fred_and_the_setting<S: Sharing>(config: &Config<S>) {
    let setup = SentinelSetup::with_defaults(2);
    set_min_replicas(&setup, 0..3, "1");
    let mut group = Workforce::of(config);
    join_with_fred(&mut group, &setup);
    group.settled();

    setup.fail_over();
    setup.failed_over(0);
    join_with_fred(&mut group, &setup);
    group.settled();
    group.check();
}

fn with_fred_and_without_the_setting<S: Sharing>(config: &Config<S>) {
    let setup = SentinelSetup::with_defaults(2);
    let mut group = Workforce::of(config);
    let first = join_with_fred(&mut group, &setup);
    wait_for_refusal(&group, first);

    setup.fail_over();
    setup.failed_over(0);
    let newcomer = join_with_fred(&mut group, &setup);
    wait_for_refusal(&group, newcomer);
    assert!(group.spans().is_empty(), "no worker may have owned a task: {:?}", group.spans());

    set_min_replicas(&setup, 0..3, "1");
    group.settled();
    group.check();
}

/// Running workers lose the setting twice: through `CONFIG SET`, and through a failover.
fn with_fred_losing_the_setting<S: Sharing>(config: &Config<S>) {
    let setup = SentinelSetup::with_defaults(2);
    set_min_replicas(&setup, 0..1, "1");
    let mut group = Workforce::of(config);
    let workers = [(); 2].map(|()| join_with_fred(&mut group, &setup));
    let wait_for_refusals = || {
        for worker in workers {
            wait_for_refusal(&group, worker);
        }
    };
    group.settled();
    set_min_replicas(&setup, 0..1, "0");
    wait_for_refusals();
    set_min_replicas(&setup, 0..1, "1");
    group.settled();

    setup.fail_over();
    setup.failed_over(0);
    wait_for_refusals();
    set_min_replicas(&setup, 0..3, "1");
    group.settled();
    group.check();
}

pub(crate) fn set_min_replicas(setup: &SentinelSetup, servers: Range<usize>, value: &str) {
    for server in servers {
        // A sentinel closes the clients' connections when it changes a server's role.
        let words = ["CONFIG", "SET", "min-replicas-to-write", value];
        eventually("the setting is made", || setup.server(server).try_command::<()>(&words).ok());
    }
}

fn join_with_fred<S: Sharing>(group: &mut Workforce<S>, setup: &SentinelSetup) -> usize {
    let first = setup.urls()[0].replace("redis://", "redis-sentinel://");
    let url = format!("{first}?sentinelServiceName={}", setup.name());
    let registry = group.executor.run(FredRegistry::connect(url)).expect("a good URL");
    group.join(&AnyRegistry::new(registry))
}

/// Waits until the worker owns nothing, and names the missing setting as the cause.
fn wait_for_refusal<S: Sharing>(group: &Workforce<S>, worker: usize) {
    eventually("the worker is refused", || {
        let error = group.handle(worker).last_error()?.to_string();
        let is_refused = error.contains("fred needs min-replicas-to-write");
        (is_refused && group.lease(worker).is_none()).then_some(())
    });
}

/// Waits until server 0 has run this many more script calls.
fn wait_for_renewals(setup: &SentinelSetup, count: u64) {
    let target = setup.server(0).calls("evalsha") + count;
    eventually("the worker renews", || (setup.server(0).calls("evalsha") >= target).then_some(()));
}
