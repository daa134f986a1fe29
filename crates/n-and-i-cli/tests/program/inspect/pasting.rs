//! Advised commands work when they are pasted into `redis-cli`, whatever the group's prefix.

use std::io::Write;
use std::process::{Command, Stdio};

use n_and_i_test_support::{RedisServer, spawn};

use super::scripted::{Store, Worker};
use super::{assert_problems, look, report};

const PREFIXES: [&str; 6] = ["shop:", "shop eu:", "[prod]", "it's", r#"a\n"*?"#, "$é!`"];

/// Enters a line into `redis-cli`, and returns the reply.
fn paste(server: &RedisServer, line: &str) -> String {
    let mut command = Command::new("redis-cli");
    command.args(["-p", &server.port().to_string()]);
    let mut client = spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    writeln!(client.stdin.take().unwrap(), "{line}").unwrap();
    let output = client.wait_with_output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
fn the_advised_del_deletes_only_the_damaged_group() {
    let store = Store::Redis(RedisServer::start());
    let Store::Redis(server) = &store else { unreachable!() };
    server.command::<String>(&["SET", "shop", "unrelated"]);
    for prefix in PREFIXES {
        Worker::sole_owner(&store, prefix, "x");
        let key = format!("{prefix}{{x}}:guard");
        server.command::<u64>(&["HDEL", &key, "free"]);

        let (_, text) = look(&server.url(), &["--prefix", prefix]);
        let (_, advice) = text.split_once("delete the whole key with ").expect(&text);
        let (command, _) = advice.split_once(", and the workers").expect(&text);
        assert_eq!(paste(server, command), "1", "{command}");
        assert!(server.command::<bool>(&["EXISTS", "shop"]), "{command}");
        assert!(!server.command::<bool>(&["EXISTS", &key]), "{command}");
    }
}

#[test]
fn the_advised_acl_admits_the_workers() {
    let server = RedisServer::start();
    let url = format!("redis://worker:secret@127.0.0.1:{}", server.port());
    for prefix in PREFIXES {
        server.command::<String>(&["ACL", "SETUSER", "worker", "reset", "on", ">secret"]);
        let (_, text) = look(&url, &["--prefix", prefix]);
        let advice = text.lines().find_map(|line| line.split_once("ACL SETUSER with "));
        let (_, rules) = advice.expect(&text);
        assert_eq!(paste(&server, &format!("ACL SETUSER worker {rules}")), "OK", "{rules}");
        assert_problems(&report(&url, &["--prefix", prefix]), &[]);
    }
}
