//! Current replicas understand the header `n-and-i-forwarded` as released replicas send it, and send
//! it as released replicas understand it.
//!
//! The samples are the bytes that `counters` sent with the crates of `e2be5b0`. Of what current
//! replicas send, the tests check only what released replicas depend on.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use n_and_i_test_support::eventually;

use super::PROGRAMS;
use super::replica::{Replica, Service};
use crate::http::message::Message;
use crate::http::released_owner::ReleasedOwner;

/// A forwarded request for counter 0, whose original URI was only a path.
const REQUEST: &str = include_str!("../../format-4/forwarded-request.http");
/// The same, but the original URI had a scheme and an authority, as it always has in HTTP/2.
const REQUEST_WITH_ORIGIN: &str = include_str!("../../format-4/forwarded-request-with-origin.http");
/// The answer of a replica that does not own the key.
const REFUSAL: &str = include_str!("../../format-4/refusal.http");

const HEADER: &str = "n-and-i-forwarded";
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(180);

fn send(replica: &Replica, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(&replica.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// Repeats a request until the replica owns its key.
fn ask_owner(replica: &Replica, request: &str) -> Message {
    eventually("the owner runs the request", || {
        let response = Message::read(send(replica, request));
        (response.status() == "200").then_some(response)
    })
}

/// Returns the request of the client from which a released replica made this forwarded request.
fn original_of(forwarded: &str) -> String {
    let origin = Message::read(forwarded.as_bytes()).header(HEADER).unwrap().to_owned();
    let request = forwarded.replace(&format!("{HEADER}: {origin}\r\n"), "");
    request.replacen("POST ", &format!("POST {}", origin.trim_end_matches('/')), 1)
}

#[test]
fn the_owner_runs_the_request_of_a_released_replica_with_its_original_uri() {
    let service = Service::new(INTERVAL);
    let owner = service.start(PROGRAMS, None);
    for (request, uri) in [
        (REQUEST, "/counters/0?text=a%20b"),
        (REQUEST_WITH_ORIGIN, "https://shop.example/counters/0?text=a%20b"),
    ] {
        let response = ask_owner(&owner, request);
        let seen: Vec<_> = response.body.lines().skip(2).collect();
        assert_eq!(seen, [uri, "shop.example", "7", "hello"]);
    }
}

#[test]
fn another_replica_refuses_the_request_as_a_released_replica_expects() {
    let service = Service::new(INTERVAL);
    let replicas = [service.start(PROGRAMS, None), service.start(PROGRAMS, None)];
    // If the other replica forwarded the request again, both would answer with 200.
    let refusal = eventually("one replica runs the request, and the other does not", || {
        let responses = replicas.iter().map(|replica| Message::read(send(replica, REQUEST)));
        let (served, mut refused): (Vec<_>, Vec<_>) =
            responses.partition(|response| response.status() == "200");
        // An owner whose lease ends during the request answers with 503.
        refused.retain(|response| response.status() != "503");
        if served.len() == 1 { refused.pop() } else { None }
    });
    // A released replica retries on this status with this header, whatever its value.
    assert_eq!(refusal.status(), Message::read(REFUSAL.as_bytes()).status());
    assert!(refusal.header(HEADER).is_some(), "{refusal:?}");
}

#[test]
fn a_request_is_marked_for_a_released_owner_and_retried_after_its_refusal() {
    let released = ReleasedOwner::start(REFUSAL);
    let service = Service::new(INTERVAL);
    let _owner = service.start(PROGRAMS, Some(&released.address));
    let sender = service.start(PROGRAMS, None);

    for sample in [REQUEST, REQUEST_WITH_ORIGIN] {
        let forward = |counter: u64| {
            let sample = sample.replace("/0?", &format!("/{counter}?"));
            let attempts =
                released.attempts_of(&original_of(&sample), |text| send(&sender, text))?;
            Some((Message::read(sample.as_bytes()), attempts))
        };
        let (expected, attempts) =
            eventually("the sender forwards a request", || (0..6).find_map(forward));
        for forwarded in attempts {
            assert_eq!(forwarded.first_line, expected.first_line);
            assert_eq!(forwarded.header(HEADER), expected.header(HEADER));
        }
    }
}
