//! The unchanged commands of a `RedisWorker`, through the blocking clients of redis-rs.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use n_and_i::pairs::{Action, RedisWorker};
use n_and_i::{Config, boot_time};
use n_and_i_test_support::{RedisCluster, RedisServer, eventually};
use redis::ConnectionLike;
use redis::cluster::ClusterClient;

/// Runs a worker that leaves as soon as it has a pair. Returns the kinds of its replies.
fn join_and_leave(connection: &mut impl ConnectionLike, name: &str) -> BTreeSet<String> {
    let config = Config::new(name, Duration::from_secs(1)).unwrap().with_gap(0.4).unwrap();
    let mut worker = RedisWorker::new(&config, boot_time());
    let give_up_at = boot_time().saturating_add(Duration::from_secs(60));
    let mut kinds = BTreeSet::new();
    while boot_time() < give_up_at {
        match worker.poll(boot_time()) {
            Action::Send(command) => {
                let reply = redis::Cmd::new().arg(command.words()).query::<String>(connection);
                match &reply {
                    Ok(text) => kinds.extend(text.split(' ').nth(1).map(String::from)),
                    Err(error) => assert_eq!(error.code(), Some("NOSCRIPT"), "{error}"),
                }
                worker.handle_reply(boot_time(), command, reply);
            }
            Action::Yield(_) => worker.handle_leave(boot_time()),
            Action::ScheduleAt(timer) => {
                thread::sleep(timer.saturating_duration_since(boot_time()));
            }
            Action::Stopped => return kinds,
            action => println!("{action:?}"),
        }
    }
    panic!("the worker got no pair, or did not stop: {kinds:?}");
}

fn assert_all_commands_work(connection: &mut impl ConnectionLike, name: &str) {
    // After a stall of the machine, a worker rightly stops without a hand-off.
    let kinds = eventually("a worker hands its index over", || {
        Some(join_and_leave(connection, name)).filter(|kinds| kinds.contains("left"))
    });
    assert!(kinds.contains("ok") && kinds.contains("announced"), "{kinds:?}");
}

#[test]
#[ignore = "long run in real time"]
fn a_cluster_client_routes_each_command_by_its_key() {
    let cluster = RedisCluster::start();
    // Without retries, the client follows no redirect.
    let client = ClusterClient::builder(cluster.urls()).retries(0).build().unwrap();
    let name = cluster.name_served_by(2, "embedded");
    assert_all_commands_work(&mut client.get_connection().unwrap(), &name);
}

#[test]
#[ignore = "long run in real time"]
fn a_server_without_an_id_runs_each_command() {
    let server = RedisServer::start_without_id();
    assert_all_commands_work(&mut server.client().get_connection().unwrap(), "embedded");
}
