//! A service with `KeyedState` behind the forwarding layer.

use rustix::process::Signal;

use super::replica::{PLAYERS, Service, submit};
use super::shut_down;
use crate::http::client::{Replica, get};
use crate::http::message::Message;

fn submit_for_all(replica: &Replica, score: u64) {
    for player in 0..PLAYERS {
        let response = replica.ask(&submit(player, score + player));
        assert_eq!(response.status(), "200", "{response:?}");
    }
}

/// Checks that reads return the scores of `submit_for_all`, and that updates see them too.
fn assert_scores(replica: &Replica, score: u64) {
    for player in 0..PLAYERS {
        let best = (score + player).to_string();
        let refusal = replica.ask(&submit(player, 1));
        assert_eq!([refusal.status(), &refusal.body], ["409", &best]);
        assert_eq!(replica.ask(&get(&format!("/scores/{player}"))).body, best);
    }
}

#[test]
#[ignore = "real fault scenario"]
fn acknowledged_scores_survive_a_shutdown_and_a_crash() {
    let service = Service::new();
    let mut leaving = service.start(None);
    submit_for_all(&leaving, 10);
    let crashing = service.start(None);
    crashing.wait_for_half();
    assert_scores(&crashing, 10);

    submit_for_all(&crashing, 20);
    shut_down(&mut leaving.process);
    assert_scores(&crashing, 20);

    let mut survivor = service.start(None);
    survivor.wait_for_half();
    submit_for_all(&survivor, 30);
    crashing.process.signal(Signal::KILL);
    assert_scores(&survivor, 30);
    shut_down(&mut survivor.process);
}

#[test]
fn a_watcher_sees_an_update() {
    let service = Service::new();
    let replica = service.start(None);
    assert_eq!(replica.ask(&get("/scores/0")).body, "0");
    let watch = get("/scores/0/positive");
    let watcher = replica.send(&watch);
    replica.ask(&submit(0, 7));
    let mut response = Message::read(watcher);
    // A stall can end the lease, and with it the watch. The guide says to watch again.
    if response.status() == "503" {
        response = replica.ask(&watch);
    }
    assert_eq!([response.status(), &response.body], ["200", "7"]);
}
