//! Replicas with the tower layer are replaced one by one, while clients send requests to all of them
//! over HTTP/1.1 and HTTP/2.
//!
//! Every request must succeed, run exactly once, and reach its handler as the client sent it. The
//! test does not look at what the replicas send to each other.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode, Version};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use n_and_i_test_support::eventually;
use rustix::process::Signal;
use tokio::runtime::{Builder, Runtime};

use super::PROGRAMS;
use super::replica::{Replica, Service};

/// An expired lease loses counts. At this interval, a lease survives a stall of seven seconds.
const INTERVAL: Duration = Duration::from_secs(5);
/// One counter in each partition.
const COUNTERS: u64 = 6;
const VERSIONS: [Version; 2] = [Version::HTTP_11, Version::HTTP_2];

/// A request's HTTP version, the replica that received it from the client, and the replica that ran it.
type Route = (Version, String, String);

struct Clients {
    runtime: Runtime,
    by_version: BTreeMap<Version, Client<HttpConnector, Body>>,
    /// The latest acknowledged count of each counter.
    counts: BTreeMap<u64, u64>,
}

impl Clients {
    fn new() -> Self {
        let client = |version| {
            let mut builder = Client::builder(TokioExecutor::new());
            // The runtime stands still between requests, so it could not serve an idle connection.
            builder.http2_only(version == Version::HTTP_2).pool_max_idle_per_host(0);
            (version, builder.build_http())
        };
        Self {
            runtime: Builder::new_current_thread().enable_all().build().unwrap(),
            by_version: VERSIONS.map(client).into(),
            counts: BTreeMap::new(),
        }
    }

    /// Increments a counter through `entry`, and returns the owner's address.
    fn increment(&mut self, version: Version, entry: &str, id: u64) -> String {
        let count = self.counts.entry(id).or_default();
        *count += 1;
        let path = format!("/counters/{id}?text=a%20b");
        let uri = format!("http://{entry}{path}");
        let request_id = format!("{id}-{count}");
        // Long enough for several frames.
        let body = request_id.repeat(10_000);
        let request = Request::post(&uri).version(version).header("x-request-id", &request_id);
        let request = request.body(Body::from(body.clone())).unwrap();
        let (status, answer) = self.runtime.block_on(async {
            let response = self.by_version[&version].request(request).await.unwrap();
            let status = response.status();
            (status, to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap())
        });
        let answer = str::from_utf8(&answer).unwrap();
        assert_eq!(status, StatusCode::OK, "{version:?} {uri}: {answer}");

        let lines: Vec<_> = answer.lines().collect();
        let [new_count, owner, seen_uri, seen_host, seen_id, seen_body] = lines[..] else {
            panic!("{answer}")
        };
        if version == Version::HTTP_2 {
            assert_eq!(seen_uri, uri);
        } else {
            assert_eq!([seen_uri, seen_host], [&path, entry]);
        }
        assert_eq!(seen_id, request_id);
        assert!(seen_body == body, "the body has changed on its way to {owner}");
        let new_count: u64 = new_count.parse().unwrap();
        assert_eq!(new_count, *count, "each request for counter {id} counts once");
        owner.to_owned()
    }

    /// Sends requests for all counters to all `entries`, until `is_done` accepts the routes of a round.
    fn send_until(
        &mut self,
        what: &str,
        entries: &[Replica],
        is_done: impl Fn(&BTreeSet<Route>) -> bool,
    ) {
        eventually(what, || {
            let mut routes = BTreeSet::new();
            for entry in entries {
                for version in VERSIONS {
                    for id in 0..COUNTERS {
                        let owner = self.increment(version, &entry.address, id);
                        routes.insert((version, entry.address.clone(), owner));
                    }
                }
            }
            is_done(&routes).then_some(())
        });
    }

    /// Sends requests until each replica has forwarded to each other one, by both HTTP versions.
    fn use_all_routes(&mut self, replicas: &[Replica]) {
        let all = VERSIONS.len() * replicas.len() * replicas.len();
        let is_listed = |owner: &str| replicas.iter().any(|replica| replica.address == owner);
        self.send_until("all routes are used", replicas, |routes| {
            routes.len() == all && routes.iter().all(|(_, _, owner)| is_listed(owner))
        });
    }
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn released_and_current_replicas_forward_to_each_other_in_an_upgrade_and_a_rollback() {
    upgrade_and_roll_back("PROGRAMS_E2BE5B0");
}

/// Unlike the replicas of `e2be5b0`, these name the recipient of a request, and check it.
#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn replicas_of_bbe39788_and_current_ones_forward_to_each_other_in_an_upgrade_and_a_rollback() {
    upgrade_and_roll_back("PROGRAMS_BBE39788");
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn replicas_of_bb351fdb_and_current_ones_forward_to_each_other_in_an_upgrade_and_a_rollback() {
    upgrade_and_roll_back("PROGRAMS_BB351FDB");
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn replicas_of_7358a4d9_and_current_ones_forward_to_each_other_in_an_upgrade_and_a_rollback() {
    upgrade_and_roll_back("PROGRAMS_7358A4D9");
}

/// Upgrades from the build that an environment variable names, and rolls back to it.
fn upgrade_and_roll_back(variable: &str) {
    let released = env::var(variable)
        .unwrap_or_else(|_| panic!("{variable} must be the path that .ci/build-release prints"));
    let service = Service::new(INTERVAL);
    let mut clients = Clients::new();
    let mut replicas = vec![service.start(&released, None), service.start(&released, None)];
    clients.use_all_routes(&replicas);

    let mut former = Vec::new();
    for binary in [PROGRAMS, PROGRAMS, &released, &released] {
        replicas.push(service.start(binary, None));
        // As a load balancer does, the clients avoid the replica that shuts down. The others
        // still forward to it, until it refuses their requests.
        let leaving = replicas.remove(0).process;
        leaving.signal(Signal::TERM);
        former.push(leaving);
        clients.use_all_routes(&replicas);
    }
    for mut leaving in former {
        let has_stopped = || leaving.lines().iter().any(|line| line == "stopped");
        clients.send_until("the replica stops", &replicas, |_| has_stopped());
        assert!(leaving.end().success());
    }
}
