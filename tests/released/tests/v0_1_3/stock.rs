//! The service `stock`, and the refusal `not-served` between its replicas.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::thread;

use n_and_i_test_support::{RedisServer, TestDatabase, eventually};
use n_and_i_tower::Miss;
use rustix::process::Signal;

use super::{program, query};
use crate::http::client::{Replica, get};
use crate::http::message::Message;

/// The answer of a released owner that has never called `serve`.
const REFUSAL: &str = include_str!("../../format-6/refusal-not-served.http");
const MARKER: &str = "n-and-i-forwarded";
/// One item in each partition.
const ITEMS: [&str; 2] = ["/items/0", "/items/1"];

struct Servers {
    redis: RedisServer,
    postgres: TestDatabase,
}

impl Servers {
    fn start() -> Self {
        Self { redis: RedisServer::start(), postgres: TestDatabase::create() }
    }

    fn stock(&self) -> Command {
        let mut command = program("stock");
        command.args([self.redis.url(), self.postgres.url()]);
        command
    }
}

fn post(item: &str, action: &str) -> String {
    format!("POST {item}/{action} HTTP/1.1\r\nhost: shop.example\r\ncontent-length: 0\r\n\r\n")
}

#[test]
#[ignore = "real fault scenario"]
fn rows_of_another_program_count_after_unload_and_sales_survive_a_crash() {
    let servers = Servers::start();
    let crashing = Replica::start(&mut servers.stock());
    for item in ITEMS {
        assert_eq!(crashing.ask(&post(item, "sell")).body, "sold out");
    }
    query(&servers.postgres, "INSERT INTO stock VALUES (0, 0, '100'), (1, 0, '100')");
    for item in ITEMS {
        crashing.ask(&post(item, "unload"));
        assert_eq!(crashing.ask(&get(item)).body, "100");
    }

    let survivor = Replica::start(&mut servers.stock());
    // `ask` may repeat a sale that was stored, so the count can fall by more than 1.
    let counts = ITEMS.map(|item| survivor.ask(&post(item, "sell")).body);
    assert!(counts.iter().all(|count| count.parse::<u64>().unwrap() < 100), "{counts:?}");
    crashing.process.signal(Signal::KILL);
    assert_eq!(ITEMS.map(|item| survivor.ask(&get(item)).body), counts);
}

#[test]
fn an_owner_that_never_serves_refuses_like_a_released_one() {
    let servers = Servers::start();
    let owner = Replica::start(servers.stock().env("FORGETS_SERVE", "1"));
    let forwarded = get(ITEMS[0]).replacen("\r\n", &format!("\r\n{MARKER}: /\r\n"), 1);
    let expected = Message::read(REFUSAL.as_bytes());
    // Until the replica owns the item, it gives another reason.
    let refusal = eventually("the owner gives the released reason", || {
        let response = Message::read(owner.send(&forwarded));
        (response.header(MARKER) == expected.header(MARKER)).then_some(response)
    });
    assert_eq!(refusal.status(), expected.status());
}

/// Refuses each request of a connection, until the sender closes it.
fn refuse_all(mut stream: TcpStream) {
    while stream.peek(&mut [0]).is_ok_and(|length| length > 0) {
        Message::read(&stream);
        _ = stream.write_all(REFUSAL.as_bytes());
    }
}

/// The test plays the released owner, by listening at the address that a real one has published.
#[test]
fn a_sender_reports_the_reason_of_a_released_refusal() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            thread::spawn(|| refuse_all(stream.unwrap()));
        }
    });
    let servers = Servers::start();
    let _owner = Replica::start(servers.stock().env("PUBLISHED_ADDRESS", address));
    let sender = Replica::start(&mut servers.stock());

    let reason = Miss::NotServed.to_string();
    let response = eventually("the sender names the reason", || {
        let mut responses = ITEMS.iter().map(|item| Message::read(sender.send(&get(item))));
        responses.find(|response| response.body.contains(&reason))
    });
    assert_eq!(response.status(), "503");
}
