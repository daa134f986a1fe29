//! A new primary waits until it has as many replicas as the former one. Here the server lists more
//! replicas than it has.

use std::env;
use std::process::{Command, Stdio};

use libtest_mimic::Trial;
use n_and_i_test_support::{SentinelSetup, eventually, spawn};

use super::fleet::{Fleet, Lineup, Registries};
use super::kinds::Kind;
use super::{restart_without_a_wait, shows, together};
use crate::scenario;
use crate::workforce::INTERVAL;

pub(super) fn trials() -> Vec<Trial> {
    let trial = |name: &str, run: fn()| scenario(format!("former primary, {name}"), run);
    let mut trials = vec![trial("a backup does not delay a later restart", backup)];
    // `.ci/run newest` checks that this test exists on Valkey.
    if env::var("REDIS_SERVER").is_ok_and(|program| program.ends_with("valkey-server")) {
        trials.push(trial("a replica on two channels counts once", two_channels));
    }
    trials
}

fn backup() {
    let mut setup = SentinelSetup::with_options(2, &["--repl-diskless-sync", "yes"]);
    let lineups = together(&[Kind::Connect, Kind::Factory]);
    let fleet = Fleet::start(&setup, INTERVAL, Registries::Own, lineups);
    let primary = setup.server(0);
    fleet.await_records(primary);
    // The backup waits for its snapshot until the delay is lifted.
    primary.command::<()>(&["CONFIG", "SET", "repl-diskless-sync-delay", "600"]);
    let mut command = Command::new("redis-cli");
    command.args(["-p", &primary.port().to_string(), "--rdb"]);
    let mut backup = spawn(command.arg(primary.directory().join("backup")).stderr(Stdio::null()));
    eventually("the server lists the backup", || shows(primary, ",port=0,").then_some(()));
    fleet.await_turnover();
    primary.command::<()>(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    assert!(backup.wait().unwrap().success(), "the backup must succeed");
    restart_without_a_wait(&mut setup, &fleet);
}

/// While the other replica synchronizes with the new primary, it has two lines in `INFO`.
fn two_channels() {
    let options = ["--dual-channel-replication-enabled", "yes", "--enable-debug-command", "yes"];
    let setup = SentinelSetup::with_options(2, &options);
    let lineups = [
        Lineup { running: vec![Kind::Factory], newcomer: Some(Kind::Connect) },
        Lineup { running: vec![Kind::Previous], newcomer: Some(Kind::Connect) },
        Lineup { running: vec![Kind::Factory], newcomer: Some(Kind::Previous) },
    ];
    let mut fleet = Fleet::start(&setup, INTERVAL, Registries::Own, lineups);
    setup.server(0).command::<()>(&["EVAL", "for i = 1, 100 do redis.call('SET', i, i) end", "0"]);
    fleet.settle();
    for replica in [1, 2].map(|number| setup.server(number)) {
        // Whichever is promoted, the other needs a full synchronization, which takes over 10 s.
        replica.command::<()>(&["DEBUG", "CHANGE-REPL-ID"]);
        replica.command::<()>(&["CONFIG", "SET", "rdb-key-save-delay", "100000"]);
    }
    setup.fail_over();
    eventually("the new primary lists a replica twice", || {
        [1, 2].into_iter().find(|&number| shows(setup.server(number), "type=rdb-channel"))
    });
    fleet.start_newcomers();
    eventually("the sentinels demote the former primary", || {
        shows(setup.server(0), "role:slave").then_some(())
    });
    fleet.await_turnover();
    fleet.settle();
}
