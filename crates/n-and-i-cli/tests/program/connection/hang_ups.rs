//! A Redis that gives its reason for refusing a new connection, and hangs up.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use n_and_i_test_support::{FaultProxy, RedisServer, eventually};

use super::{run, worker};
use crate::child::Program;

const PROTECTED: &str = "server is in protected mode";

/// Imitates a Redis in protected mode, and returns its port. A real one accepts local clients.
/// The thread ends with the process.
fn start_protected_server() -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            _ = client.write_all(b"-DENIED Redis is running in protected mode\r\n");
        }
    });
    port
}

/// Returns URLs for which the client begins its handshake with different commands.
fn urls(port: u16) -> [String; 4] {
    [
        format!("redis://127.0.0.1:{port}"),
        format!("redis://127.0.0.1:{port}/1"),
        format!("redis://:sesame@127.0.0.1:{port}"),
        format!("redis://127.0.0.1:{port}?protocol=resp3"),
    ]
}

fn assert_inspect_reports(port: u16, cause: &str, remedy: &str) {
    for url in urls(port) {
        for subject in ["--name=x", "--list"] {
            let mut inspect = Program::start(&["inspect", subject, "--json", "--redis", &url]);
            assert_eq!(inspect.end().code(), Some(1));
            let output = [inspect.stdout(), inspect.stderr()].concat().join("\n");
            assert!(output.contains(cause) && output.contains(remedy), "{subject} {url}: {output}");
        }
    }
}

#[test]
fn inspect_names_protected_mode() {
    assert_inspect_reports(start_protected_server(), "protected mode", "give the default user");
}

#[test]
fn inspect_names_the_limit_of_clients() {
    let server = RedisServer::start();
    let mut only_client = server.client().get_connection().unwrap();
    redis::cmd("CONFIG").arg(&["SET", "maxclients", "1"]).exec(&mut only_client).unwrap();
    assert_inspect_reports(server.port(), "max number of clients", "raise maxclients");
}

#[test]
fn the_other_commands_suggest_the_limit_of_clients() {
    let server = RedisServer::start();
    let mut only_client = server.client().get_connection().unwrap();
    redis::cmd("CONFIG").arg(&["SET", "maxclients", "1"]).exec(&mut only_client).unwrap();
    let url = format!("--redis={}", server.url());
    for program in [
        Program::run(&mut worker(&[&url])),
        Program::start(&["demo", &url]),
        Program::start(&["drain", "a:80", "--name=x", &url]),
    ] {
        eventually("it suggests the limit, or has received the reason from Redis", || {
            let log = program.stderr().concat();
            (log.contains("maxclients") || log.contains("max number of clients")).then_some(())
        });
    }
}

/// That is how a full Redis behaves on a port with TLS.
#[test]
fn inspect_suggests_the_limit_of_clients_after_a_hang_up_without_a_reason() {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let url = format!("--redis=redis://{}", listener.local_addr().unwrap());
    thread::spawn(move || listener.incoming().for_each(drop));
    let (_, output) = run("inspect", &[&url]);
    assert!(output.contains("maxclients"), "{output}");
}

/// A set-up script may start Redis, and give it a password a moment later.
#[test]
fn exec_names_protected_mode_and_works_once_that_has_ended() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(start_protected_server());
    let url = format!("redis://127.0.0.1:{}", proxy.port());
    let worker = Program::run(&mut worker(&["--redis", &url]));
    let warning = worker.wait_for_error(PROTECTED);
    assert!(warning.contains("give the default user"), "{warning}");
    proxy.redirect(server.port());
    worker.wait_for("working");
}

#[test]
fn exec_names_protected_mode_with_each_handshake() {
    for url in urls(start_protected_server()) {
        Program::run(&mut worker(&["--redis", &url])).wait_for_error(PROTECTED);
    }
}

/// Starts a server that hangs up after the first request, and returns its port. The client learns
/// the `reason` only from a `PING`, as if it had lost the reason in every other attempt.
fn start_server_that_hangs_up(reason: &'static str) -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut request = [0; 1024];
            _ = client.read(&mut request);
            if request.starts_with(b"*1\r\n$4\r\nPING") {
                _ = client.write_all(reason.as_bytes());
            }
        }
    });
    port
}

#[test]
#[ignore = "long run in real time"]
fn exec_names_protected_mode_once_and_only_if_that_is_the_reason_for_a_hang_up() {
    let reasons = ["-DENIED protected mode\r\n", "-ERR max number of clients reached\r\n", ""];
    let workers = reasons.map(|reason| {
        let url = format!("redis://:sesame@127.0.0.1:{}", start_server_that_hangs_up(reason));
        Program::run(&mut worker(&["--redis", &url]))
    });
    workers[0].wait_for_error(PROTECTED);
    // A worker checks its credentials once a second.
    thread::sleep(Duration::from_secs(3));
    let warnings = workers.map(|worker| worker.stderr().concat().matches(PROTECTED).count());
    assert_eq!(warnings, [1, 0, 0]);
}
