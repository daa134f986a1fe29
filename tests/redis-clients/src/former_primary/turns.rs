//! Sentinels that turn to another primary, or only seem to, at an awkward moment for some worker.

use std::thread;

use libtest_mimic::Trial;
use n_and_i_test_support::{SentinelSetup, eventually};

use super::fleet::{Fleet, Lineup, Registries};
use super::kinds::Kind;
use super::{LONG_INTERVAL, move_by_hand};
use crate::scenario;
use crate::workforce::INTERVAL;

pub(super) fn trials() -> Vec<Trial> {
    let trial = |name: &str, run: fn()| scenario(format!("former primary, {name}"), run);
    vec![
        trial("a failover behind one address refuses nobody", behind_one_address),
        trial("a worker stands still during a move by hand", standing_still),
        trial("a worker connects between REMOVE and MONITOR", between_remove_and_monitor),
    ]
}

/// The workers vote through a sentinel that describes the new primary, while their open connections
/// lead to the failover's leader, which still describes the former one.
fn behind_one_address() {
    let setup = SentinelSetup::with_defaults(2);
    let lineups = [vec![Kind::Service; 2], vec![Kind::Service, Kind::Previous]];
    let lineups = lineups.map(|running| Lineup { running, newcomer: None });
    let fleet = Fleet::start(&setup, INTERVAL, Registries::Own, lineups);
    fleet.settle();
    // The leader waits for the other replica, which cannot log in to the new primary.
    let set_password = |password| {
        for replica in [1, 2] {
            // A sentinel closes the clients' connections when it changes a server's role.
            let words = ["CONFIG", "SET", "masterauth", password];
            eventually("it is set", || setup.server(replica).try_command::<()>(&words).ok());
        }
    };
    set_password("wrong");
    fleet.move_service(setup.sentinel(1));
    setup.fail_over();
    let new = eventually("workers reach the new primary", || {
        [1, 2].map(|number| setup.server(number)).into_iter().find(|server| {
            let stats = server.try_command::<String>(&["INFO", "commandstats"]);
            stats.is_ok_and(|stats| stats.contains("cmdstat_evalsha:"))
        })
    });
    // A sentinel can take seconds to learn the new primary's run id. Make the workers vote after that.
    setup.sentinel(1).await_contact();
    eventually("the workers are disconnected", || {
        new.try_command::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]).ok()
    });
    fleet.assert_no_notices_for_a_while(new);
    set_password("");
    setup.failed_over(0);
    fleet.await_turnover();
    fleet.settle();
}

/// The worker continues when the first notice has expired, and the former primary is still running.
fn standing_still() {
    const STALLED: [Kind; 2] = [Kind::Factory, Kind::Previous];
    let setup = SentinelSetup::with_defaults(1);
    let lineups = STALLED.map(|kind| Lineup { running: vec![Kind::Connect, kind], newcomer: None });
    let mut fleet = Fleet::start(&setup, LONG_INTERVAL, Registries::Own, lineups);
    fleet.settle();
    let stall = fleet.stall(&STALLED);
    move_by_hand(&setup, 1, &mut fleet);
    fleet.await_notices(setup.server(0));
    thread::sleep(LONG_INTERVAL.mul_f64(2.2));
    drop(stall);
    fleet.await_turnover();
    fleet.settle();
}

/// The worker hears from two sentinels for the first time when they name the new primary.
fn between_remove_and_monitor() {
    let setup = SentinelSetup::with_defaults(1);
    let lineups = [vec![], vec![Kind::Previous]];
    let lineups = lineups.map(|running| Lineup { running, newcomer: Some(Kind::Connect) });
    let mut fleet = Fleet::start(&setup, LONG_INTERVAL, Registries::Own, lineups);
    let first_two = [0, 1].map(|number| setup.sentinel(number));
    for sentinel in first_two {
        sentinel.command(&["SENTINEL", "REMOVE", setup.name()]);
    }
    fleet.start_newcomers();
    fleet.settle();

    let new = setup.server(1);
    new.command::<()>(&["REPLICAOF", "NO", "ONE"]);
    let port = new.port().to_string();
    for sentinel in first_two {
        sentinel.command(&["SENTINEL", "MONITOR", setup.name(), "127.0.0.1", &port, "2"]);
    }
    setup.sentinel(2).watch_instead(new.port());
    // The manual does not cover a worker that starts before the others have left.
    fleet.await_notices(setup.server(0));
    fleet.start_newcomers();
    fleet.await_turnover();
    fleet.settle();
}
