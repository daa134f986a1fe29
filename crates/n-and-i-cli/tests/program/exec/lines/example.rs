//! The Python example, as a group of real processes.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use n_and_i_test_support::{RedisServer, eventually, retry_after_stall, unique_name};

use super::stop_first_run;
use crate::child::Program;
use crate::database::Database;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/python/device_poller.py");

/// Returns how often each partition was started. Asserts that no owner stopped after its successor started.
fn starts(log: &Path) -> [usize; 4] {
    let (mut starts, mut tokens) = ([0; 4], BTreeMap::new());
    let log = fs::read_to_string(log).unwrap();
    for line in log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
        let words: Vec<_> = line.split(' ').collect();
        if let [what, "partition", partition, "token", token] = words[..] {
            let (partition, token): (usize, i64) =
                (partition.parse().unwrap(), token.parse().unwrap());
            assert!(tokens.insert(partition, token) <= Some(token), "{line} overlaps:\n{log}");
            starts[partition] += usize::from(what == "start");
        }
    }
    starts
}

fn join_and_leave(store: [&str; 2]) {
    retry_after_stall("only moved partitions restart", Duration::from_secs(2), |interval| {
        let (log, name) = (tempfile::NamedTempFile::new().unwrap(), unique_name("poller"));
        let start = || {
            // All workers append to one file, which orders their lines.
            let mut command = Command::new("sh");
            command.args(["-c", r#"exec "$@" >>"$0""#]).arg(log.path());
            command.args([env!("CARGO_BIN_EXE_n-and-i"), "exec", "-v", "--name", &name]);
            command.args(store).args(["--interval", &format!("{interval:?}"), "--partitions=4"]);
            Program::run(command.args(["--json-lines", "--", "python3", EXAMPLE]))
        };
        let expect = |expected: [usize; 4]| {
            let is_reached = |found: &[usize; 4]| found.iter().zip(&expected).all(|(a, b)| a >= b);
            let found = eventually("tasks start", || Some(starts(log.path())).filter(is_reached));
            if found == expected { Ok(()) } else { Err(format!("{found:?}, not {expected:?}")) }
        };
        let mut first = start();
        expect([1, 1, 1, 1])?;
        let mut second = start();
        expect([2, 1, 2, 1])?;
        stop_first_run(&mut first)?;
        expect([2, 2, 2, 2])?;
        stop_first_run(&mut second)?;
        expect([2, 2, 2, 2])?;
        let log = fs::read_to_string(&log).unwrap();
        assert_eq!(log.matches("stop partition").count(), 8, "{log}");
        assert!((0..100).all(|device| log.contains(&format!("poll device {device}\n"))), "{log}");
        Ok(())
    });
}

#[test]
fn a_join_restarts_nobody_on_redis() {
    join_and_leave(["--redis", &RedisServer::start().url()]);
}

#[test]
fn a_join_restarts_nobody_on_postgres() {
    join_and_leave(["--postgres", &Database::new().url()]);
}
