//! The rooms example on several processes, with Redis for the leases and PostgreSQL for the
//! messages.

mod outages;
mod writers;

use std::io::{BufRead, BufReader};
use std::thread::sleep;
use std::time::Duration;

use n_and_i_test_support::{eventually, retry_after_stall};
use rustix::process::Signal;

use self::outages::Outages;
use self::writers::{Write, Writers};
use crate::http;
use crate::service::Service;

const SECOND: Duration = Duration::from_secs(1);
const INTERVAL: Duration = SECOND;

/// Runs a scenario on three replicas under load. Then stops them all, and asserts that the database
/// agrees with the replies. That holds whatever happens, so it is never retried.
fn under_load(
    interval: Duration,
    scenario: impl Fn(&mut Service, &Writers),
) -> Result<Vec<Write>, String> {
    let mut service = Service::start("rooms", 3, interval);
    let writers = Writers::start(&service.replicas);
    sleep(SECOND);
    scenario(&mut service, &writers);
    service.settle();
    sleep(SECOND / 2);
    let posted = writers.stop();
    let stopped = service.stop();
    writers::assert_stored(&posted, &service);
    stopped.map(|()| posted)
}

/// Runs a planned change under load, and checks that no request fails.
fn change(claim: &str, interval: Duration, scenario: impl Fn(&mut Service, &Writers)) {
    retry_after_stall(claim, interval, |interval| {
        match writers::failed(&under_load(interval, &scenario)?).as_slice() {
            [] => Ok(()),
            failed => Err(format!("failed: {failed:?}")),
        }
    });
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
fn a_rolling_update_loses_nothing() {
    change("a rolling update loses nothing", INTERVAL, |service, writers| {
        for _ in 0..3 {
            scale_up(service, writers);
            terminate(service, writers);
        }
    });
}

#[test]
fn scaling_and_draining_lose_nothing() {
    change("scaling and draining lose nothing", INTERVAL, |service, writers| {
        scale_up(service, writers);
        service.settle();
        terminate(service, writers);
        service.settle();
        drain(service, writers, |_| {});
    });
}

#[test]
fn no_change_loses_anything_while_storage_is_away_for_two_seconds() {
    retry_after_stall("a storage outage loses nothing", INTERVAL, |interval| {
        let outages = Outages::default();
        let writes = under_load(interval, |service, writers| {
            // A replica needs the database to start. It gets its partitions a little later.
            scale_up(service, writers);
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
        })?;
        outages.explain_failures(&writes)
    });
}

#[test]
fn no_stale_state_answers_after_a_freeze() {
    // Both replicas own some of these.
    const ROOMS: [usize; 8] = [0, 1, 2, 3, 27, 28, 29, 30];
    retry_after_stall("no stale state answers", INTERVAL, |interval| {
        let mut service = Service::start("rooms", 2, interval);
        let [other, frozen] = [0, 1].map(|index| service.replicas[index].address.clone());
        let all_answer = |address: &str, method, body, expected: &str| {
            ROOMS.iter().try_for_each(|id| {
                let reply = http::call(address, method, &format!("/rooms/{id}"), body).unwrap();
                (reply.body == expected).then_some(()).ok_or(format!("{method} {id}: {reply:?}"))
            })
        };
        // The streams keep the rooms in memory.
        let _streams =
            ROOMS.map(|id| http::send(&frozen, "GET", &format!("/rooms/{id}/events"), ""));
        all_answer(&frozen, "POST", "before", "1")?;
        let saved = "SELECT count(*) FROM rooms WHERE value ->> 0 = 'before'";
        assert_eq!(service.sql(saved), "8");

        let replica = service.replicas.pop().unwrap();
        replica.process.signal(Signal::STOP);
        // Reads that went to the frozen owner are repeated at its successor.
        all_answer(&other, "GET", "", "before")?;
        service.settle();
        all_answer(&other, "POST", "during", "2")?;
        let waiting =
            ROOMS.map(|id| http::send(&frozen, "GET", &format!("/rooms/{id}"), "").unwrap());
        replica.process.signal(Signal::CONT);
        for reply in waiting.map(|stream| http::receive(stream).unwrap()) {
            assert_ne!(reply.body, "before", "stale state answered");
            (reply.body == "before\nduring").then_some(()).ok_or(format!("{reply:?}"))?;
        }

        // It gets all partitions, so also those whose state it had.
        service.replicas[0].process.signal(Signal::TERM);
        service.former = std::mem::replace(&mut service.replicas, vec![replica]);
        service.settle();
        all_answer(&frozen, "POST", "after", "3")?;
        all_answer(&frozen, "GET", "", "before\nduring\nafter")
    });
}

#[test]
fn a_room_streams_until_its_owner_stops() {
    retry_after_stall("rooms stream", INTERVAL, |interval| {
        let service = Service::start("rooms", 2, interval);
        let [a, b] = [0, 1].map(|index| service.replicas[index].address.as_str());
        let call = |address, method, body| http::call(address, method, "/rooms/7", body).unwrap();
        assert_eq!(call(a, "POST", "nul\0").status, 400);
        assert_eq!(http::call(a, "GET", "/rooms/-7", "").unwrap().status, 400);
        assert_eq!(call(a, "POST", "one").body, "1");

        // One of the two streams is forwarded.
        let mut streams = [a, b].map(|address| {
            let lines = BufReader::new(http::send(address, "GET", "/rooms/7/events", "").unwrap());
            lines.lines().filter_map(|line| Some(line.unwrap().strip_prefix("data: ")?.to_owned()))
        });
        let mut all_get = |expected: Option<&str>| {
            let got = streams.each_mut().map(Iterator::next);
            got.iter()
                .all(|answer| answer.as_deref() == expected)
                .then_some(())
                .ok_or(format!("{got:?}"))
        };
        all_get(Some("one"))?;
        call(b, "POST", "two");
        all_get(Some("two"))?;
        service.replicas.iter().for_each(|replica| replica.process.signal(Signal::TERM));
        all_get(None)
    });
}

#[test]
fn an_idle_room_is_unloaded_and_a_stale_copy_is_fenced_off() {
    retry_after_stall("rooms unload and are fenced", INTERVAL, |interval| {
        let service = Service::start("rooms", 1, interval);
        let address = &service.replicas[0].address;
        let call = |method, body| http::call(address, method, "/rooms/7", body).unwrap();
        call("POST", "one");
        let edit = r#"UPDATE rooms SET value = '["edited"]', version = version + 1
            WHERE value ->> 0 = 'one'"#;
        (service.sql(edit) == "UPDATE 1").then_some(()).ok_or("the message was not stored")?;
        // Each read counts as a use.
        eventually("it is loaded again", || {
            sleep(3 * SECOND);
            (call("GET", "").body == "edited").then_some(())
        });

        // The stream keeps the room in memory, while another writer gets ahead of it.
        let _in_use = http::send(address, "GET", "/rooms/7/events", "");
        service.sql(r#"UPDATE rooms SET value = '["edited","other"]', version = version + 1"#);
        let late = call("POST", "late");
        (late.status == 503).then_some(()).ok_or(format!("it was not in memory: {late:?}"))?;
        assert_eq!(service.sql("SELECT value FROM rooms"), r#"["edited","other"]"#);
        (call("POST", "again").body == "3").then_some(()).ok_or("it was not loaded again".into())
    });
}

#[test]
fn a_room_that_the_database_refuses_costs_its_neighbours_nothing() {
    retry_after_stall("neighbours lose nothing", INTERVAL, |interval| {
        let mut service = Service::start("rooms", 1, interval);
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
                } else if reply.body != text {
                    return Err(format!("room {id}: {reply:?}"));
                }
            }
        }
        let refused = http::call(&address, "GET", "/rooms/31", "").unwrap();
        refused.body.is_empty().then_some(()).ok_or(format!("{refused:?}"))?;
        service.stop()?;
        let stored = service.sql("SELECT key, json_array_length(value) FROM rooms ORDER BY key");
        assert_eq!(stored, "0|20\n62|20\n93|20");
        Ok(())
    });
}

#[test]
fn a_crash_and_a_freeze_lose_no_acknowledged_message() {
    retry_after_stall("crashes lose nothing", INTERVAL, |interval| {
        let writes = under_load(interval, |service, writers| {
            let _killed = service.interrupt_a_save("rooms", Signal::KILL);
            scale_up(service, writers);
            service.settle();

            // The frozen replica keeps getting requests, and answers them when it wakes up.
            let frozen = service.interrupt_a_save("rooms", Signal::STOP);
            service.settle();
            sleep(SECOND);
            frozen.process.signal(Signal::CONT);
            service.replicas.push(frozen);
        })?;
        assert!(!writers::failed(&writes).is_empty(), "no write was interrupted");
        Ok(())
    });
}
