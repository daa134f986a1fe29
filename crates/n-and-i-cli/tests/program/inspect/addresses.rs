//! Findings about published addresses.

use std::convert::Infallible;
use std::time::Duration;

use http::{Request, Response};
use n_and_i::Config;
use n_and_i::partitions::Says;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, eventually};
use n_and_i_tokio::discover;
use n_and_i_tower::{Body, ForwardLayer};
use serde_json::Value;
use tokio::runtime::Builder;
use tower::{Layer, ServiceExt, service_fn};

use super::scripted::{Store, Worker};
use super::{has_problems, report, settles};
use crate::child::Program;

#[test]
fn a_wildcard_is_a_finding_but_a_restart_with_the_same_address_is_none() {
    for store in Store::both() {
        let join = |name, address| {
            let mut worker = Worker::new(&store, name, 4);
            worker.ask(Says::Stays, "");
            worker.publish(address);
        };
        join("crashed", "10.0.0.7:80");
        join("restarted", "10.0.0.7:80");
        has_problems(&report(&store.url(), &[]), &[]);
        for name in ["a", "b", "c", "d"] {
            join(name, "0.0.0.0:80");
        }
        join("e", "http://[::]:80");
        let expected = [
            r#""0.0.0.0:80" of a, b, c and 1 more is a wildcard"#,
            r#""http://[::]:80" of e is a wildcard"#,
        ];
        has_problems(&report(&store.url(), &[]), &expected);
    }
}

#[test]
fn running_workers_with_one_address_are_a_finding() {
    for store in Store::both() {
        let (url, option) =
            (store.url(), if matches!(store, Store::Redis(_)) { "--redis" } else { "--postgres" });
        let _workers = [(); 2].map(|()| {
            let options = format!(
                "exec --name x {option} {url} --interval 500ms --partitions 4 \
                 --address service:80 -- sleep 600"
            );
            Program::start(&options.split_whitespace().collect::<Vec<_>>())
        });
        eventually("inspect finds the shared address", || {
            let findings = report(&url, &[])["findings"].to_string();
            (findings.contains("service:80") && findings.contains("is shared")).then_some(())
        });
    }
}

fn exec_with(url: &str, options: &str) -> Program {
    let options = format!(
        "exec --name x --redis {url} --interval 500ms --partitions 4 {options} -- sleep 600"
    );
    Program::start(&options.split_whitespace().collect::<Vec<_>>())
}

/// Waits for a finding whose problem contains all `parts`.
fn wait_for_finding(url: &str, parts: &[&str]) {
    eventually(&parts.join(" "), || {
        std::thread::sleep(Duration::from_millis(400));
        let seen = report(url, &[]);
        let mut problems =
            seen["findings"].as_array()?.iter().filter_map(|finding| finding["problem"].as_str());
        problems.any(|problem| parts.iter().all(|part| problem.contains(part))).then_some(())
    });
}

#[test]
fn a_worker_without_an_address_is_a_finding_if_others_have_one_and_no_rollout_goes_on() {
    let server = RedisServer::start();
    let url = server.url();
    let _without = exec_with(&url, "");
    let name = settles(&server, 1)["workers"][0]["name"].as_str().unwrap().to_owned();
    let _with = exec_with(&url, "--address 127.0.0.1:80");
    wait_for_finding(&url, &["requests cannot be forwarded to", &name]);

    // As in a step of a rollout, only the newcomer gets a grant.
    let _newcomer = exec_with(&url, "--address 127.0.0.1:81");
    let seen = eventually("the newcomer has partitions", || {
        let seen = report(&url, &[]);
        let workers = seen["workers"].as_array()?;
        let is_new = |worker: &Value| worker["for_ms"].as_u64().is_some_and(|age| age < 5_000);
        workers.iter().any(is_new).then_some(seen)
    });
    has_problems(&seen, &[]);
}

#[test]
fn an_address_that_the_forwarding_layer_cannot_use_is_a_finding() {
    let server = RedisServer::start();
    let url = server.url();
    let addresses = ["::1:8080", "https://127.0.0.1:8443"];
    let _owners = addresses.map(|address| exec_with(&url, &format!("--address {address}")));
    settles(&server, 2);

    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.spawn(forward_requests(RedisRegistry::from_client(server.client())));
    for address in addresses {
        wait_for_finding(&url, &[address, "is unreachable from"]);
    }
}

/// Runs a worker that keeps sending requests for all partitions through the forwarding layer.
async fn forward_requests(registry: RedisRegistry) {
    let config = Config::new("x", Duration::from_millis(500)).unwrap().with_partitions(4).unwrap();
    let mut peers = discover(registry, config).unwrap();
    let layer = ForwardLayer::new(peers.handle(), |head| Some(head.uri.path().to_owned()));
    tokio::spawn(async move { while peers.next().await.is_some() {} });
    let service = layer.layer(service_fn(async |_: Request<Body>| {
        Ok::<_, Infallible>(Response::new(Body::default()))
    }));
    for key in 0_u64.. {
        let request = Request::get(format!("/{key}")).body(Body::default()).unwrap();
        tokio::spawn(service.clone().oneshot(request));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
