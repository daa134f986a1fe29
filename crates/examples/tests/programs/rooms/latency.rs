//! The server sets `TCP_NODELAY`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use n_and_i_test_support::eventually;

use crate::http;
use crate::service::{SHORT_INTERVAL, Service};

/// Returns how long it takes to open a room's event stream and to get a new message from it.
fn time_to_first_event(address: &str, room: usize) -> Option<Duration> {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let send = |target: &str| {
        let request = format!("{target} HTTP/1.1\r\nhost: {address}\r\n\r\n");
        (&stream).write_all(request.as_bytes()).unwrap();
    };
    // Linux delays acknowledgements only on a connection that is reused, as between replicas.
    for _ in 0..5 {
        send(&format!("HEAD /rooms/{room}"));
        lines.find(String::is_empty)?;
    }

    let opened_at = Instant::now();
    send(&format!("GET /rooms/{room}/events"));
    lines.find(String::is_empty)?;
    http::call(address, "POST", &format!("/rooms/{room}"), "hello").unwrap();
    lines.find(|line| line == "data: hello")?;
    Some(opened_at.elapsed())
}

/// Without `TCP_NODELAY`, the event waits 40 ms for the acknowledgement of the response's head. A
/// busy machine only makes this test try more rooms.
#[test]
fn an_event_does_not_wait_for_a_delayed_acknowledgement() {
    let service = Service::start("rooms", 1, SHORT_INTERVAL);
    let mut room = 0;
    eventually("an event arrives within 35 ms", || {
        room += 1;
        let time = time_to_first_event(&service.replicas[0].address, room)?;
        (time < Duration::from_millis(35)).then_some(())
    });
}
