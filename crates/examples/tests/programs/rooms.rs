//! The rooms example on several processes, with Redis for the leases and PostgreSQL for the messages.

mod service;
mod writers;

use std::io::{BufRead, BufReader};
use std::thread::sleep;
use std::time::Duration;

use n_and_i_test_support::{eventually, retry_after_stall};
use rustix::process::Signal;

use self::service::Service;
use self::writers::Writers;
use crate::http;

const SECOND: Duration = Duration::from_secs(1);
const INTERVAL: Duration = SECOND;

/// Runs a change on three replicas under load. Then stops them all, and compares the database with the replies.
///
/// A stall that outlasts a lease is a crash, which may lose unsaved messages. So that failure is retried too.
fn change(claim: &str, interval: Duration, scenario: impl Fn(&mut Service, &Writers)) {
    retry_after_stall(claim, interval, |interval| {
        let mut service = Service::start(3, interval);
        let writers = Writers::start(&service.replicas);
        sleep(SECOND);
        scenario(&mut service, &writers);
        service.settle();
        sleep(SECOND / 2);
        let posted = writers.stop();
        service.replicas.iter().for_each(|replica| replica.process.signal(Signal::TERM));
        for replica in service.replicas.iter_mut().chain(&mut service.former) {
            replica.process.end().success().then_some(()).ok_or("a replica ended with an error")?;
        }
        let read = |id| service.sql(&format!("SELECT unnest(messages) FROM rooms WHERE id = {id}"));
        writers::check(&posted, read)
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

/// Drains the oldest replica, which keeps getting requests until it has no partitions. Then stops it.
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
    let come_back = |service: &mut Service, after| {
        sleep(after);
        service.postgres.restart();
    };
    change("a storage outage loses nothing", INTERVAL, |service, writers| {
        service.postgres.stop();
        scale_up(service, writers);
        come_back(service, 2 * SECOND);
        service.settle();

        // A scale-down, and then a replacement.
        for is_replaced in [false, true] {
            sleep(SECOND / 2);
            service.postgres.stop();
            if is_replaced {
                scale_up(service, writers);
            }
            terminate(service, writers);
            come_back(service, SECOND / 2);
            service.settle();
        }

        sleep(SECOND / 2);
        service.postgres.stop();
        drain(service, writers, |service| come_back(service, 2 * SECOND));
    });
}

#[test]
fn no_stale_state_answers_after_a_freeze() {
    // Both replicas own some of these.
    const ROOMS: [usize; 8] = [0, 1, 2, 3, 27, 28, 29, 30];
    retry_after_stall("no stale state answers", INTERVAL, |interval| {
        let mut service = Service::start(2, interval);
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
        let saved = "SELECT count(*) FROM rooms WHERE messages = '{before}'";
        eventually("all is saved", || (service.sql(saved) == "8").then_some(()));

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
        let service = Service::start(2, interval);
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
            got.iter().all(|it| it.as_deref() == expected).then_some(()).ok_or(format!("{got:?}"))
        };
        all_get(Some("one"))?;
        call(b, "POST", "two");
        all_get(Some("two"))?;
        service.replicas.iter().for_each(|replica| replica.process.signal(Signal::TERM));
        all_get(None)
    });
}

#[test]
fn an_idle_room_is_unloaded_and_a_former_owner_is_fenced_off() {
    retry_after_stall("rooms unload and are fenced", INTERVAL, |interval| {
        let service = Service::start(1, interval);
        let address = &service.replicas[0].address;
        let call = |method, body| http::call(address, method, "/rooms/7", body).unwrap().body;
        call("POST", "one");
        let edit = "UPDATE rooms SET messages = '{edited}' WHERE messages = '{one}'";
        eventually("it is saved", || (service.sql(edit) == "UPDATE 1").then_some(()));
        // Each read counts as a use.
        eventually("it is loaded again", || {
            sleep(3 * SECOND);
            (call("GET", "") == "edited").then_some(())
        });

        let _in_use = http::send(address, "GET", "/rooms/7/events", "");
        service.sql("UPDATE rooms SET token = token + 1");
        (call("POST", "late") == "2").then_some(()).ok_or("the room was not in memory")?;
        eventually("the save fails", || service.says("room 7 has a newer owner").then_some(()));
        assert_eq!(service.sql("SELECT messages FROM rooms"), "{edited}");
        Ok(())
    });
}
