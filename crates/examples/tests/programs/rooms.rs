//! The rooms example on several processes, with Redis for the leases and PostgreSQL for the
//! messages.

mod connecting;
mod latency;
mod outages;
mod writers;

use std::io::{BufRead, BufReader, Write as _};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use n_and_i_test_support::eventually;
use rustix::process::Signal;

use self::outages::Outages;
use self::writers::{Write, Writers};
use crate::database::Database;
use crate::http;
use crate::service::{LONG_INTERVAL, SHORT_INTERVAL, Service};

const SECOND: Duration = Duration::from_secs(1);

/// Runs a scenario under load. Then stops all replicas, and asserts that the database agrees with
/// the replies.
fn under_load(service: &mut Service, scenario: impl Fn(&mut Service, &Writers)) -> Vec<Write> {
    let writers = Writers::start(&service.replicas, Write::post);
    sleep(SECOND);
    scenario(service, &writers);
    service.settle();
    sleep(SECOND / 2);
    let posted = writers.stop();
    service.stop();
    writers::assert_stored(&posted, service);
    posted
}

/// Opens a room's event stream, and returns its messages.
fn events(address: &str, room: usize) -> impl Iterator<Item = String> {
    let stream = http::send(address, "GET", &format!("/rooms/{room}/events"), "").unwrap();
    let lines = BufReader::new(stream).lines();
    lines.filter_map(|line| Some(line.unwrap().strip_prefix("data: ")?.to_owned()))
}

/// Stops the oldest replica. Like Kubernetes, the load balancer notices late.
fn terminate(service: &mut Service, writers: &Writers) {
    let old = service.replicas.remove(0);
    old.process.signal(Signal::TERM);
    sleep(SECOND * 3 / 2);
    writers.send_to(&service.replicas);
    service.former.push(old);
}

fn scale_up(service: &mut Service, writers: &Writers) {
    service.add_replica();
    writers.send_to(&service.replicas);
}

/// Drains the oldest replica, which keeps getting requests until it has no partitions. Then stops
/// it.
fn drain(service: &mut Service, writers: &Writers, meanwhile: impl FnOnce(&mut Service)) {
    let address = service.replicas[0].address.clone();
    assert_eq!(http::call(&address, "POST", "/drain", "").unwrap().status, 200);
    meanwhile(service);
    eventually("it is drained", || http::partitions(&address).filter(|&owned| owned == 0));
    sleep(SECOND / 2);
    terminate(service, writers);
}

#[test]
#[ignore = "long run in real time"]
fn a_rolling_update_scaling_and_draining_fail_no_write() {
    let mut service = Service::start("rooms", 3, LONG_INTERVAL);
    let writes = under_load(&mut service, |service, writers| {
        for _ in 0..3 {
            scale_up(service, writers);
            terminate(service, writers);
        }
        service.settle();
        scale_up(service, writers);
        service.settle();
        terminate(service, writers);
        service.settle();
        drain(service, writers, |_| {});
    });
    let failed = writers::failed(&writes);
    assert!(failed.is_empty(), "{failed:?}");
    service.assert_graceful_exits();
}

#[test]
#[ignore = "real fault scenario"]
fn scaling_and_draining_lose_no_write_during_a_short_database_outage() {
    let outages = Outages::default();
    let mut service = Service::start_on(Database::dedicated(), "rooms", 3, LONG_INTERVAL);
    let writes = under_load(&mut service, |service, writers| {
        // A replica needs the database to start. It gets its partitions after 1.5 intervals.
        scale_up(service, writers);
        sleep((LONG_INTERVAL * 3 / 2).saturating_sub(SECOND));
        outages.begin(service);
        outages.end_after(service, 2 * SECOND);
        service.settle();

        // A scale-down, and then a replacement.
        for is_replaced in [false, true] {
            sleep(SECOND / 2);
            if is_replaced {
                scale_up(service, writers);
            }
            outages.begin(service);
            terminate(service, writers);
            outages.end_after(service, SECOND / 2);
            service.settle();
        }

        sleep(SECOND / 2);
        outages.begin(service);
        drain(service, writers, |service| outages.end_after(service, 2 * SECOND));
    });
    outages.explain_failures(&writes);
    service.assert_graceful_exits();
}

#[test]
#[ignore = "real fault scenario"]
fn a_replica_serves_no_stale_state_after_a_freeze() {
    // Both replicas own some of these.
    const ROOMS: [usize; 8] = [0, 1, 2, 3, 27, 28, 29, 30];
    let mut service = Service::start("rooms", 2, LONG_INTERVAL);
    let [other, frozen] = [0, 1].map(|index| service.replicas[index].address.clone());
    let all_answer = |address: &str, method, body, expected: &str| {
        for id in ROOMS {
            let reply = http::call(address, method, &format!("/rooms/{id}"), body).unwrap();
            assert_eq!(reply.body, expected, "{method} {id}");
        }
    };
    // The streams keep the rooms in memory.
    let _streams = ROOMS.map(|id| http::send(&frozen, "GET", &format!("/rooms/{id}/events"), ""));
    all_answer(&frozen, "POST", "before", "1");
    let saved = "SELECT count(*) FROM rooms WHERE value ->> 0 = 'before'";
    assert_eq!(service.sql(saved), "8");

    let replica = service.replicas.pop().unwrap();
    replica.process.signal(Signal::STOP);
    // Reads that went to the frozen owner are repeated at its successor.
    all_answer(&other, "GET", "", "before");
    service.settle();
    all_answer(&other, "POST", "during", "2");
    let waiting = ROOMS.map(|id| http::send(&frozen, "GET", &format!("/rooms/{id}"), "").unwrap());
    replica.process.signal(Signal::CONT);
    for reply in waiting.map(|stream| http::receive(stream).unwrap()) {
        let is_current = reply.body == "before\nduring";
        assert!(is_current || reply.status >= 500, "stale state answered: {reply:?}");
    }

    // It gets all partitions, so also those whose state it had.
    service.replicas[0].process.signal(Signal::TERM);
    service.former = std::mem::replace(&mut service.replicas, vec![replica]);
    service.settle();
    all_answer(&frozen, "POST", "after", "3");
    all_answer(&frozen, "GET", "", "before\nduring\nafter");
}

#[test]
#[ignore = "long run in real time"]
fn a_room_streams_until_its_owner_stops() {
    let service = Service::start("rooms", 2, LONG_INTERVAL);
    let [a, b] = [0, 1].map(|index| service.replicas[index].address.as_str());
    let call = |address, method, body| http::call(address, method, "/rooms/7", body).unwrap();
    assert_eq!(call(a, "POST", "nul\0").status, 400);
    assert_eq!(http::call(a, "GET", "/rooms/-7", "").unwrap().status, 200);
    assert_eq!(call(a, "POST", "one").body, "1");

    // One of the two streams is forwarded.
    let mut streams = [a, b].map(|address| events(address, 7));
    let mut all_get = |expected: Option<&str>| {
        for stream in &mut streams {
            assert_eq!(stream.next().as_deref(), expected);
        }
    };
    all_get(Some("one"));
    call(b, "POST", "two");
    all_get(Some("two"));
    service.replicas.iter().for_each(|replica| replica.process.signal(Signal::TERM));
    all_get(None);
}

#[test]
#[ignore = "long run in real time"]
fn a_stream_resumes_after_its_last_event_id_on_any_replica() {
    let service = Service::start("rooms", 2, LONG_INTERVAL);
    for text in ["one", "two", "three"] {
        let reply = http::call(&service.replicas[0].address, "POST", "/rooms/7", text).unwrap();
        assert_eq!(reply.status, 200);
    }
    for replica in &service.replicas {
        let mut stream = TcpStream::connect(&replica.address).unwrap();
        stream.set_read_timeout(Some(60 * SECOND)).unwrap();
        let request = "GET /rooms/7/events HTTP/1.0\r\nhost: rooms\r\nLast-Event-ID: 2\r\n\r\n";
        stream.write_all(request.as_bytes()).unwrap();
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        let body = lines.skip_while(|line| !line.is_empty()).skip(1);
        assert_eq!(body.take(2).collect::<Vec<_>>(), ["id: 3", "data: three"]);
    }
}

#[test]
#[ignore = "long run in real time"]
fn an_idle_room_is_unloaded_and_a_stale_copy_is_fenced_off() {
    let service = Service::start("rooms", 1, LONG_INTERVAL);
    let address = &service.replicas[0].address;
    let call = |method, body| http::call(address, method, "/rooms/7", body).unwrap();
    call("POST", "one");
    let edit = r#"UPDATE rooms SET value = '["edited"]', version = version + 1
        WHERE value ->> 0 = 'one'"#;
    assert_eq!(service.sql(edit), "UPDATE 1");
    // Each read counts as a use.
    eventually("it is loaded again", || {
        sleep(3 * SECOND);
        (call("GET", "").body == "edited").then_some(())
    });

    // The stream keeps the room in memory, while another writer gets ahead of it.
    let mut in_use = events(address, 7);
    assert_eq!(in_use.next().unwrap(), "edited");
    service.sql(r#"UPDATE rooms SET value = '["edited","other"]'"#);
    let late = call("POST", "late");
    assert_eq!(late.status, 503, "{late:?}");
    assert_eq!(service.sql("SELECT value FROM rooms"), r#"["edited","other"]"#);
    assert_eq!(call("POST", "again").body, "3");
}

#[test]
#[ignore = "long run in real time"]
fn failed_writes_of_one_room_do_not_affect_others_in_its_partition() {
    let service = Service::start("rooms", 1, LONG_INTERVAL);
    service.sql("ALTER TABLE rooms ADD CHECK (key <> 31)");
    let address = service.replicas[0].address.clone();
    // These rooms share a partition. The requests of a round are under way together.
    let rooms = [0, 31, 62, 93];
    for position in 1..=20 {
        let text = position.to_string();
        let post = |id| http::send(&address, "POST", &format!("/rooms/{id}"), &text).unwrap();
        for (id, stream) in rooms.into_iter().zip(rooms.map(post)) {
            let reply = http::receive(stream).unwrap();
            if id == 31 {
                assert_ne!(reply.status, 200, "a refused message was acknowledged");
            } else {
                assert_eq!(reply.body, text, "room {id}");
            }
        }
    }
    let refused = http::call(&address, "GET", "/rooms/31", "").unwrap();
    assert_eq!(refused.body, "");
    let stored = service.sql("SELECT key, json_array_length(value) FROM rooms ORDER BY key");
    assert_eq!(stored, "0|20\n62|20\n93|20");
}

#[test]
#[ignore = "real fault scenario"]
fn a_crash_and_a_freeze_lose_no_acknowledged_message() {
    let mut service = Service::start("rooms", 3, SHORT_INTERVAL);
    let writes = under_load(&mut service, |service, writers| {
        let _killed = service.interrupt_a_save("rooms", Signal::KILL);
        scale_up(service, writers);
        service.settle();

        // The frozen replica keeps getting requests, and answers them when it wakes up.
        let frozen = service.interrupt_a_save("rooms", Signal::STOP);
        service.settle();
        sleep(SECOND);
        frozen.process.signal(Signal::CONT);
        service.replicas.push(frozen);
    });
    assert!(!writers::failed(&writes).is_empty(), "no write was interrupted");
}

#[test]
#[ignore = "long run in real time"]
fn a_stalled_request_does_not_keep_a_stopped_replica_alive() {
    let mut service = Service::start("rooms", 1, SHORT_INTERVAL);
    let mut client = TcpStream::connect(&service.replicas[0].address).unwrap();
    client.write_all(b"GET /rooms/7 HTTP/1.1\r\n").unwrap();
    service.stop();
    service.assert_graceful_exits();
}
