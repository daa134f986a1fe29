//! The uptime monitor on four processes, under 50 requests a second. `MONITORS` sets the number of
//! monitors.

mod service;
mod site;
mod traffic;

use std::thread::sleep;
use std::time::{Duration, Instant};

use n_and_i_test_support::{eventually, retry_after_stall};
use rustix::process::Signal;
use uuid::Uuid;

use self::service::Service;
use self::traffic::{Traffic, all_succeeded};
use crate::http;

const SECOND: Duration = Duration::from_secs(1);
/// The example's interval.
const INTERVAL: Duration = Duration::from_secs(5);
/// The example's pause between two checks of a monitor.
const PAUSE: Duration = Duration::from_secs(5);
const CRASH_RECOVERY: Duration = Duration::from_secs(13);

/// Runs a scenario on a settled service. Whatever its result, no two replicas may have checked a
/// monitor at once.
fn run(claim: &str, scenario: impl Fn(&mut Service) -> Result<(), String>) {
    retry_after_stall(claim, INTERVAL, |_| {
        let mut service = Service::start();
        let result = scenario(&mut service);
        service.site.assert_exclusive();
        result
    });
}

#[test]
fn the_example_has_at_most_120_lines() {
    let source = include_str!("../../examples/uptime-monitor.rs");
    assert!(source.lines().count() <= 120, "{} lines", source.lines().count());
    for shortcut in ["n_and_i_examples", "\nmod ", "include!", "rustfmt::skip"] {
        assert!(!source.contains(shortcut), "{shortcut}");
    }
}

#[test]
fn no_request_fails_during_a_rolling_update() {
    run("a rolling update fails no request", |service| {
        let traffic = Traffic::start(service);
        let mut stopping = Vec::new();
        for _ in 0..4 {
            service.add_replica();
            traffic.send_to(&service.replicas);
            sleep(SECOND);
            let old = service.replicas.remove(0);
            old.process.signal(Signal::TERM);
            // Like Kubernetes, the load balancer notices late.
            sleep(2 * SECOND);
            traffic.send_to(&service.replicas);
            stopping.push(old);
        }
        for mut old in stopping {
            assert!(old.process.end().success(), "it leaves in order");
        }
        service.settle();
        // Read every monitor once more, through caches that may be stale.
        sleep(2 * SECOND);
        all_succeeded(&traffic.stop(&service.site))
    });
}

#[test]
fn no_request_fails_when_a_replica_is_added() {
    run("a fifth replica fails no request", |service| {
        let traffic = Traffic::start(service);
        service.add_replica();
        traffic.send_to(&service.replicas);
        service.settle();
        // Read every monitor once more, through caches that may be stale.
        sleep(2 * SECOND);
        all_succeeded(&traffic.stop(&service.site))
    });
}

#[test]
fn no_request_fails_while_redis_is_away() {
    run("a Redis outage fails no request", |service| {
        let (before, traffic) = (service.site.checkers(), Traffic::start(service));
        service.redis.kill();
        sleep(3 * SECOND);
        service.redis.restart();
        // Redis is back empty, and recovers for two intervals.
        sleep(2 * INTERVAL + 2 * SECOND);
        all_succeeded(&traffic.stop(&service.site))?;
        (service.site.checkers() == before).then_some(()).ok_or("monitors moved".into())
    });
}

#[test]
fn a_crash_fails_only_its_own_keys_for_at_most_13_seconds() {
    run("a crash fails only its own keys", |service| {
        let victim = service.replicas.remove(0);
        let (owners, traffic) = (service.site.checkers(), Traffic::start(service));
        sleep(SECOND);
        victim.process.signal(Signal::KILL);
        let killed = Instant::now();
        sleep(CRASH_RECOVERY + 2 * SECOND);
        service.settle();

        let mut outcomes = traffic.stop(&service.site);
        let last_failure = outcomes
            .iter()
            .filter(|outcome| !outcome.is_ok())
            .map(|outcome| outcome.answered)
            .max();
        let last_failure = last_failure.ok_or("no request noticed the crash")?;
        println!("the last request failed {:.1?} after the crash", last_failure - killed);
        let outage = killed..killed + CRASH_RECOVERY;
        outcomes.retain(|outcome| {
            owners[&outcome.id] != victim.address || !outage.contains(&outcome.answered)
        });
        all_succeeded(&outcomes)
    });
}

#[test]
fn any_replica_creates_changes_and_deletes_a_monitor() {
    run("a deleted monitor is not checked", |service| {
        let (id, site) = (Uuid::max(), &service.site);
        let path = format!("/monitors/{id}");
        let call = |replica: usize, method: &str, body: &str| {
            http::call(&service.replicas[replica].address, method, &path, body).unwrap()
        };
        let all_answer = |status: u16, text: &str| {
            let agrees = |reply: http::Reply| reply.status == status && reply.body.contains(text);
            eventually(text, || (0..4).all(|n| agrees(call(n, "GET", ""))).then_some(()));
        };
        assert_eq!(call(0, "PUT", "not a URL").status, 400);
        all_answer(404, "");

        assert_eq!(call(1, "PUT", &site.url(id, 200)).status, 204);
        all_answer(200, "200 OK");
        assert_eq!(call(2, "PUT", &site.url(id, 502)).status, 204);
        all_answer(200, "502 Bad Gateway");

        assert_eq!(call(3, "DELETE", "").status, 204);
        all_answer(404, "");
        let checks = site.count(id);
        sleep(PAUSE + SECOND);
        (site.count(id) == checks).then_some(()).ok_or("it was checked again".into())
    });
}
