//! Takes every [kind of worker](Kind) through the events that leave a former primary writable, and
//! through harmless events that resemble them. The servers have Redis's defaults.
//!
//! Each test runs all its groups at once on one set of servers, because it mostly waits.

mod fleet;
mod kinds;
mod own_loop;
mod previous;
mod replica_count;
mod turns;

use std::assert_matches;
use std::thread;
use std::time::Duration;

use libtest_mimic::Trial;
use n_and_i_test_support::{RedisServer, SentinelSetup, eventually};

use self::fleet::{Fleet, Lineup, Registries};
use self::kinds::Kind;
use crate::planned_failover::set_min_replicas;
use crate::scenario;
use crate::workforce::INTERVAL;

/// The recommended interval. Where nothing stops the former primary, it leaves the workers seconds
/// to notice the turn and to read the notice, even on a busy machine.
const LONG_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn trials() -> Vec<Trial> {
    let name = |name: &str| format!("former primary, {name}");
    let mut trials = vec![
        scenario(name("a crash with default timeouts delays nobody"), crash),
        scenario(name("harmless events refuse nobody"), harmless_events),
        scenario(name("a restart delays nobody once the replicas are back"), restart),
        scenario(name("a failover without sentinels delays nobody"), without_sentinels),
        // `.ci/run` skips tests with this error's name on servers whose scripts ignore the setting.
        scenario(name("nobody waits if NOREPLICAS stops it"), planned_with_the_setting),
        scenario(name("moved by hand, with min-replicas-to-write"), by_hand_with_the_setting),
    ];
    for (replicas, registries) in [(1, Registries::Own), (2, Registries::Shared)] {
        let trial = |event: &str, run: fn(usize, Registries)| {
            let name = name(&format!("{event}: {replicas} replicas, {registries:?} registries"));
            scenario(name, move || run(replicas, registries))
        };
        trials.extend([
            trial("SENTINEL FAILOVER", planned),
            trial("moved by hand and left running", by_hand_and_left_running),
            trial("moved by hand and stopped", by_hand_and_stopped),
        ]);
    }
    trials.extend(turns::trials());
    trials.extend(replica_count::trials());
    trials
}

/// For each kind, a worker runs and another one starts after the event.
fn each_alone() -> impl Iterator<Item = Lineup> {
    Kind::ALL.into_iter().map(|kind| Lineup { running: vec![kind], newcomer: Some(kind) })
}

/// A worker that leaves the former primary at once runs beside one of each kind that stays there.
fn each_beside_connect() -> impl Iterator<Item = Lineup> {
    let others = Kind::ALL.into_iter().filter(|&kind| kind != Kind::Connect);
    others.map(|kind| Lineup { running: vec![Kind::Connect, kind], newcomer: None })
}

fn every_lineup() -> impl Iterator<Item = Lineup> {
    each_alone().chain(each_beside_connect())
}

fn together(kinds: &[Kind]) -> [Lineup; 1] {
    [Lineup { running: kinds.to_vec(), newcomer: None }]
}

fn planned(replicas: usize, registries: Registries) {
    let setup = SentinelSetup::with_defaults(replicas);
    let mut fleet = Fleet::start(&setup, INTERVAL, registries, every_lineup());
    fleet.settle();
    fail_over(&setup, &mut fleet);
    fleet.assert_no_wait_among(Kind::Connect);
}

fn planned_with_the_setting() {
    let setup = SentinelSetup::with_defaults(2);
    set_min_replicas(&setup, 0..3, "1");
    let mut fleet = Fleet::start(&setup, INTERVAL, Registries::Own, every_lineup());
    fleet.settle();
    fail_over(&setup, &mut fleet);
    fleet.assert_no_wait();
}

/// Runs `SENTINEL FAILOVER`, starts the newcomers, and waits until all work on the new primary.
fn fail_over(setup: &SentinelSetup, fleet: &mut Fleet) {
    setup.fail_over();
    fleet.move_address(setup.server(setup.failed_over(0)));
    fleet.start_newcomers();
    eventually("the sentinels demote the former primary", || {
        shows(setup.server(0), "role:slave").then_some(())
    });
    fleet.await_turnover();
    fleet.settle();
}

/// Nothing stops the former primary, so only a worker that asks the sentinels can save its group.
fn by_hand_and_left_running(replicas: usize, registries: Registries) {
    let setup = SentinelSetup::with_defaults(replicas);
    let lineups = every_lineup().filter(|lineup| lineup.running.contains(&Kind::Connect));
    let mut fleet = Fleet::start(&setup, LONG_INTERVAL, registries, lineups);
    fleet.settle();
    move_by_hand(&setup, replicas, &mut fleet);
    fleet.await_turnover();
    fleet.settle();
    fleet.assert_no_wait_among(Kind::Connect);
}

fn by_hand_and_stopped(replicas: usize, registries: Registries) {
    let setup = SentinelSetup::with_defaults(replicas);
    let mut fleet = Fleet::start(&setup, INTERVAL, registries, each_alone());
    fleet.settle();
    // The server must stop within the new primary's wait, however long the newcomers take to start.
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(4 * INTERVAL);
            let shutdown = setup.server(0).try_command::<()>(&["SHUTDOWN", "NOSAVE"]);
            assert_matches!(shutdown, Err(error) if error.is_io_error());
        });
        move_by_hand(&setup, replicas, &mut fleet);
    });
    fleet.await_turnover();
    fleet.settle();
}

/// The former primary keeps one replica, so the setting does not stop it.
fn by_hand_with_the_setting() {
    let setup = SentinelSetup::with_defaults(2);
    set_min_replicas(&setup, 0..1, "1");
    let mut fleet = Fleet::start(&setup, LONG_INTERVAL, Registries::Shared, each_beside_connect());
    fleet.settle();
    move_by_hand(&setup, 1, &mut fleet);
    eventually("workers reach the new primary", || {
        (setup.server(1).calls("evalsha") > 0).then_some(())
    });
    fleet.await_turnover();
    fleet.settle();
    fleet.assert_no_wait();
}

/// Promotes server 1, makes the servers from 2 to `last` follow it, and turns the sentinels to it,
/// as Kubernetes operators do. Then starts the newcomers.
fn move_by_hand(setup: &SentinelSetup, last: usize, fleet: &mut Fleet) {
    let new = setup.server(1);
    new.command::<()>(&["REPLICAOF", "NO", "ONE"]);
    for replica in 2..=last {
        setup.server(replica).command::<()>(&["REPLICAOF", "127.0.0.1", &new.port().to_string()]);
    }
    fleet.move_address(new);
    setup.watch_instead(new.port());
    fleet.start_newcomers();
}

/// At the recommended interval, the record has expired when the sentinels fail over.
fn crash() {
    let mut setup = SentinelSetup::with_defaults(1);
    let fleet = Fleet::start(&setup, LONG_INTERVAL, Registries::Own, together(&Kind::ALL));
    fleet.await_records(setup.server(1));
    setup.server_mut(0).kill();
    fleet.move_address(setup.server(setup.failed_over(0)));
    fleet.settle();
    fleet.assert_no_wait();
}

fn restart() {
    let mut setup = SentinelSetup::with_defaults(2);
    let fleet = Fleet::start(&setup, INTERVAL, Registries::Own, together(&Kind::ALL));
    fleet.await_records(setup.server(0));
    restart_without_a_wait(&mut setup, &fleet);
}

/// Restarts a primary that has two replicas.
fn restart_without_a_wait(setup: &mut SentinelSetup, fleet: &Fleet) {
    // The server refuses this while it is still finishing a snapshot for a backup.
    eventually("the server saves", || setup.server(0).try_command::<()>(&["SAVE"]).ok());
    setup.server_mut(0).restart();
    setup.wait_for_replicas(2);
    // Since Redis 7, the server can refuse requests until its replicas have reconnected.
    thread::sleep(INTERVAL);
    fleet.forget_errors();
    fleet.await_turnover();
    fleet.settle();
    fleet.assert_no_wait();
}

fn without_sentinels() {
    let mut setup = SentinelSetup::with_defaults(1);
    (0..3).for_each(|number| setup.sentinel_mut(number).kill());
    eventually("the primary notices that the sentinels are gone", || {
        let words = ["PUBSUB", "NUMSUB", "__sentinel__:hello"];
        (setup.server(0).command::<(String, u32)>(&words).1 == 0).then_some(())
    });
    let lineups = together(&[Kind::Address, Kind::FredAtAddress]);
    let fleet = Fleet::start(&setup, INTERVAL, Registries::Own, lineups);
    fleet.settle();
    setup.server_mut(0).kill();
    setup.server(1).command::<()>(&["REPLICAOF", "NO", "ONE"]);
    fleet.move_address(setup.server(1));
    fleet.await_turnover();
    fleet.settle();
    fleet.assert_no_wait();
}

/// A stall of the machine can end a lease too, so this looks for the refusals that would end one.
fn harmless_events() {
    let mut setup = SentinelSetup::with_defaults(2);
    let unrelated = RedisServer::start();
    let fleet = Fleet::start(&setup, INTERVAL, Registries::Own, together(&Kind::ALL));
    fleet.settle();
    let observe = |event| {
        thread::sleep(2 * INTERVAL);
        fleet.assert_no_refusal(event);
    };
    setup.watch_instead(setup.server(0).port());
    observe("a routine REMOVE and MONITOR");
    setup.sentinel_mut(2).watch_instead(unrelated.port());
    observe("a stray sentinel");
    setup.watch_instead(fleet.address());
    observe("sentinels that name an alias");
    for replica in [2, 1] {
        setup.server_mut(replica).kill();
        observe("a lost replica");
    }
    fleet.settle();
}

fn shows(server: &RedisServer, text: &str) -> bool {
    // A sentinel closes the clients' connections when it changes a server's role.
    server.try_command::<String>(&["INFO", "replication"]).is_ok_and(|info| info.contains(text))
}
