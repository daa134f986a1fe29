//! Events that must not disturb a group that shares by pairs.

use std::time::Duration;

use n_and_i::{Config, Handle};
use n_and_i_test_support::paused::{join, pairs, pass};
use n_and_i_test_support::{Log, Server};
use tracing::Level;

fn start(server: &Server, config: Config) -> Handle {
    let link = server.link();
    link.enable_hand_offs();
    let mut peers = join(link, config);
    let handle = peers.handle();
    tokio::spawn(async move { while peers.next().await.is_some() {} });
    handle
}

#[tokio::test(start_paused = true)]
async fn a_healthy_group_says_nothing_above_info() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let server = Server::new();
    start(&server, pairs("healthy"));
    pass(30.0).await;
    let second = start(&server, pairs("healthy"));
    pass(30.0).await;
    second.stop();
    pass(30.0).await;

    let events = log.events();
    assert!(events.len() > 20, "{events:#?}");
    assert_eq!(events.iter().find(|event| event.level < Level::INFO), None);
}

/// After the server has lost its data, the first worker to register sets the group's terms. A
/// worker that was refused before must not win that race.
#[tokio::test(start_paused = true)]
async fn a_worker_with_a_mismatched_interval_does_not_take_over_the_group_after_data_loss() {
    let server = Server::new();
    let member = start(&server, pairs("terms"));
    pass(30.0).await;
    let intruder = start(&server, Config::new("terms", Duration::from_secs(3)).unwrap());
    pass(30.0).await;
    for round in 0..20 {
        server.restart();
        // The next loss hits another phase of the interval.
        pass(30.7).await;
        assert!(member.last_error().is_none(), "round {round}");
        assert!(intruder.last_error().is_some(), "round {round}");
    }

    member.stop();
    pass(90.0).await;
    assert!(intruder.last_error().is_none(), "the group is free");
}
