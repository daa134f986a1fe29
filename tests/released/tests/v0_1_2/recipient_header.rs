//! Current replicas understand the header `n-and-i-recipient` as released replicas send it, and send
//! it as released replicas understand it.
//!
//! The samples are the bytes that `scores` sent with the crates of `bbe39788`.

use n_and_i_test_support::eventually;

use super::replica::{PLAYERS, Service, submit};
use crate::http::client::get;
use crate::http::message::Message;
use crate::http::released_owner::ReleasedOwner;

/// A forwarded request that submits the score 42 for player 1.
const REQUEST: &str = include_str!("../../format-5/forwarded-request.http");
/// The answer of a replica that is not the request's recipient.
const REFUSAL: &str = include_str!("../../format-5/refusal-by-other-worker.http");

const MARKER: &str = "n-and-i-forwarded";
const RECIPIENT: &str = "n-and-i-recipient";

fn request_for(worker_id: &str) -> String {
    let sample = Message::read(REQUEST.as_bytes());
    REQUEST.replace(sample.header(RECIPIENT).unwrap(), worker_id)
}

#[test]
fn the_owner_runs_the_request_of_a_released_replica_only_if_it_is_the_recipient() {
    let service = Service::new();
    let owner = service.start(None);
    let best_score = || owner.ask(&get("/scores/1")).body;
    assert_eq!(best_score(), "0");

    let refusal = Message::read(owner.send(REQUEST));
    let expected = Message::read(REFUSAL.as_bytes());
    assert_eq!(refusal.status(), expected.status());
    for name in [MARKER, "connection"] {
        assert_eq!(refusal.header(name), expected.header(name));
    }
    assert_eq!(best_score(), "0");

    assert_eq!(owner.ask(&request_for(&owner.worker_id())).status(), "200");
    assert_eq!(best_score(), "42");
}

#[test]
fn a_request_names_its_recipient_and_is_retried_after_another_worker_has_refused_it() {
    let released = ReleasedOwner::start(REFUSAL);
    let service = Service::new();
    let owner = service.start(Some(&released.address));
    let sender = service.start(None);
    let attempts = eventually("the sender forwards a request", || {
        let send = |request: &str| sender.send(request);
        (0..PLAYERS).find_map(|player| released.attempts_of(&submit(player, 42), send))
    });

    let sample = Message::read(REQUEST.as_bytes());
    let owner_id = owner.worker_id();
    for forwarded in attempts {
        assert_eq!(forwarded.header(MARKER), sample.header(MARKER));
        // A released replica parses the id as a hexadecimal number.
        let recipient = forwarded.header(RECIPIENT).unwrap();
        assert_eq!(recipient, owner_id);
        assert_eq!(format!("{:032x}", u128::from_str_radix(recipient, 16).unwrap()), recipient);
    }
}
