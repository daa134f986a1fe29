//! Current replicas understand the header `n-and-i-forwarded` as released replicas send it, and send
//! it as released replicas understand it.
//!
//! The samples are the bytes that `counters` sent with the crates of `e2be5b0`. Of what current
//! replicas send, the tests check only what released replicas depend on.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use n_and_i_test_support::eventually;

use crate::PROGRAMS;
use crate::message::Message;
use crate::replica::{Replica, Service};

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
        if served.len() == 1 { refused.pop() } else { None }
    });
    // A released replica retries on this status with this header, whatever its value.
    assert_eq!(refusal.status(), Message::read(REFUSAL.as_bytes()).status());
    assert!(refusal.header(HEADER).is_some(), "{refusal:?}");
}

/// The test plays a released owner, by listening at the address that the real owner has published.
#[test]
fn a_request_is_marked_for_a_released_owner_and_retried_after_its_refusal() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let service = Service::new(INTERVAL);
    let published = listener.local_addr().unwrap().to_string();
    let owner = service.start(PROGRAMS, Some(&published));
    ask_owner(&owner, REQUEST);
    let sender = service.start(PROGRAMS, None);
    // Once the sender has its share, no partition moves any more.
    let for_counter = |request: &str, id: u64| request.replace("/0?", &format!("/{id}?"));
    let foreign_id = eventually("the sender owns half of the counters", || {
        let is_refused_by = |replica: &Replica, id: u64| {
            Message::read(send(replica, &for_counter(REQUEST, id))).status() != "200"
        };
        let foreign: Vec<_> = (0..6).filter(|&id| is_refused_by(&sender, id)).collect();
        (foreign.len() == 3).then(|| foreign[0])
    });

    for sample in [REQUEST, REQUEST_WITH_ORIGIN] {
        let sample = for_counter(sample, foreign_id);
        let expected = Message::read(sample.as_bytes());
        let client = send(&sender, &original_of(&sample));
        for response in [REFUSAL, "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone"] {
            let (mut stream, _) = eventually("the sender connects", || listener.accept().ok());
            stream.set_nonblocking(false).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            let forwarded = Message::read(&stream);
            assert_eq!(forwarded.first_line, expected.first_line);
            assert_eq!(forwarded.header(HEADER), expected.header(HEADER));
            // So that each attempt comes on a new connection.
            let response = response.replacen("\r\n", "\r\nconnection: close\r\n", 1);
            stream.write_all(response.as_bytes()).unwrap();
        }
        let response = Message::read(client);
        assert_eq!([response.status(), &response.body], ["200", "done"]);
    }
}
