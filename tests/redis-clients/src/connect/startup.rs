//! The check at startup, and the life of the connection afterwards.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::{fs, thread};

use n_and_i_core_support::damage::reveals;
use n_and_i_test_support::{RedisServer, eventually};

use super::{Adapter, Connector, Kind, Test};
use crate::workforce::{Workforce, partitions};

pub(super) const TESTS: &[Test] = &[
    ("returns an error for a refused user", refuses_the_user),
    ("hides a password that the server quotes", hides_a_quoted_password),
    ("returns an error for an unknown host", refuses_an_unknown_host),
    ("accepts a user who may access only the group's keys", accepts_a_limited_user),
    ("waits for a server that is down", waits_for_the_server),
    ("outlasts a server that cannot save", outlasts_a_failed_save),
    ("cuts a long error while it waits", cuts_a_long_error),
    ("closes its connection if it is cancelled", closes_when_cancelled),
    ("closes its connection with the last clone", closes_with_the_last_clone),
    ("serves a group across a restart", serves_a_group),
];

fn with_worker(rules: &[&str]) -> (RedisServer, String) {
    let server = RedisServer::start();
    server
        .command::<()>(&[&["ACL", "SETUSER", "worker", "on", ">sesame", "+@all"], rules].concat());
    let url = server.url().replace("//", "//worker:sesame@");
    (server, url)
}

fn connections_of_worker(server: &RedisServer) -> usize {
    server.command::<String>(&["CLIENT", "LIST"]).matches("user=worker").count()
}

fn refuses_the_user(connector: &Connector) {
    let (server, url) = with_worker(&["~*", "-eval"]);
    let address = format!("127.0.0.1:{}", server.port());
    connector.fails(&url.replace("sesame", "open-sesame"), Kind::Refused, &address);
    connector.fails(&url, Kind::Refused, "no permissions to run the 'eval' command");
    connector.fails(&format!("{}/99", server.url()), Kind::Refused, "DB index is out of range");
    eventually("no connection is left", || (connections_of_worker(&server) == 0).then_some(()));
    server.command::<()>(&["CONFIG", "SET", "requirepass", "sesame"]);
    connector.fails(&server.url(), Kind::Refused, "NOAUTH");
    connector.fails(&url.replace("worker:", ":open-"), Kind::Refused, "assword");
}

fn hides_a_quoted_password(connector: &Connector) {
    let server = RedisServer::start_with(&["--rename-command", "AUTH", ""]);
    connector.fails(&server.url().replace("//", "//:sesame@"), Kind::Refused, "refuses");
}

fn refuses_an_unknown_host(connector: &Connector) {
    // The empty label makes the resolver fail without asking a name server.
    connector.fails("redis://:sesame@deleted..invalid", Kind::Unreachable, "deleted..invalid:6379");
}

fn accepts_a_limited_user(connector: &Connector) {
    let (_server, url) = with_worker(&["~{connect}:*"]);
    connector.works(&url);
}

fn waits_for_the_server(connector: &Connector) {
    let mut server = RedisServer::start_with(&["--requirepass", "sesame"]);
    server.kill();
    let connecting = connector.begin(&server.url().replace("//", "//:sesame@"));
    let warning = eventually("it waits", || connector.log.find("waiting for Redis"));
    assert_eq!(warning.fields["address"], format!("127.0.0.1:{}", server.port()));
    assert!(warning.fields["error"].contains("refused"), "{warning:?}");
    assert!(!reveals(&format!("{warning:?}"), "sesame"), "{warning:?}");

    server.restart();
    connector.register(&connecting.wait().expect("it must connect"));
}

fn outlasts_a_failed_save(connector: &Connector) {
    let server = RedisServer::start_with(&["--save", "3600", "1"]);
    // The snapshot cannot replace a directory.
    fs::create_dir(server.directory().join("dump.rdb")).unwrap();
    server.command::<()>(&["BGSAVE"]);
    eventually("the save fails", || server.try_command::<()>(&["PING"]).err());
    let connecting = connector.begin(&server.url());
    // Only fred sends a `PING`, which such a server refuses.
    if matches!(connector.adapter, Adapter::Fred) {
        eventually("it waits", || {
            connector.log.events().into_iter().find(|event| {
                event.message == "waiting for Redis" && event.fields["error"].contains("MISCONF")
            })
        });
    }
    server.command::<()>(&["CONFIG", "SET", "stop-writes-on-bgsave-error", "no"]);
    connector.register(&connecting.wait().expect("it must connect"));
}

fn cuts_a_long_error(connector: &Connector) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let reply = format!("-LOADING {}\r\n", "x".repeat(50_000));
        for mut client in listener.incoming().flatten() {
            while client.read(&mut [0; 1024]).is_ok_and(|length| length > 0) {
                _ = client.write_all(reply.as_bytes());
            }
        }
    });
    let connecting = connector.connecting(&url);
    let _running = connector.executor.spawn(async move { drop(connecting.await) });
    let error = eventually("it waits", || {
        let errors = connector.log.events().into_iter();
        errors
            .filter_map(|event| event.fields.get("error").cloned())
            .find(|error| error.contains("xxx"))
    });
    assert!(error.len() <= 4_096 && error.ends_with(" more bytes)"), "{} bytes", error.len());
}

fn closes_when_cancelled(connector: &Connector) {
    let (server, url) = with_worker(&["~*"]);
    // This holds back the test script, but neither the login nor our own commands.
    server.command::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    let connecting = connector.connecting(&url);
    let running = connector.executor.spawn(async move { drop(connecting.await) });
    eventually("it has connected", || (connections_of_worker(&server) > 0).then_some(()));
    drop(running);
    eventually("no connection is left", || (connections_of_worker(&server) == 0).then_some(()));
}

fn closes_with_the_last_clone(connector: &Connector) {
    let (server, url) = with_worker(&["~*"]);
    let registry = connector.works(&url);
    eventually("one connection is left", || (connections_of_worker(&server) == 1).then_some(()));
    drop(registry);
    eventually("no connection is left", || (connections_of_worker(&server) == 0).then_some(()));
}

fn serves_a_group(connector: &Connector) {
    let mut server = RedisServer::start();
    let registry = connector.works(&server.url());
    let mut group = Workforce::on(connector.executor.runtime(), &partitions());
    group.join(&registry);
    group.settled();
    server.restart();
    // The group can settle with another worker only through a new connection.
    group.join(&registry);
    group.settled();
}
