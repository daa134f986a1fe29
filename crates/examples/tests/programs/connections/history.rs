//! Checks in the output of the program that no device had two owners.

use std::collections::BTreeMap;

use n_and_i_test_support::{Ledger, Tenure};

/// One connection to a device. Times are from the clock that all processes share.
#[derive(Debug)]
struct Connection {
    process: usize,
    closed: Option<u64>,
    /// The time and the fencing token of each poll.
    polls: Vec<(u64, u64)>,
    /// Whether the process lost its lease or missed a drain deadline after opening. The connection
    /// may then stay open beside the next owner's, but must not poll.
    may_linger: bool,
}

/// Returns whether this line reports that a worker was too late to renew or to drain.
fn reports_a_missed_deadline(line: &str) -> bool {
    line.contains("lease expired") || line.contains("work dropped")
}

/// Panics if a process polled a device that another process was still serving. Takes the output of
/// each process.
pub(super) fn assert_exclusive(outputs: &[Vec<String>]) {
    let mut jobs = Vec::new();
    for (device, connections) in parse(outputs) {
        jobs.extend(
            connections.iter().flat_map(Connection::tenures).map(|tenure| (device, tenure)),
        );
    }
    Ledger::of_concurrent_jobs(jobs).check();
}

impl Connection {
    /// Returns a tenure for each poll. It lasts until the connection closes, unless the connection
    /// may linger.
    fn tenures(&self) -> impl Iterator<Item = Tenure> {
        let end = if self.may_linger { 0 } else { self.closed.unwrap_or(u64::MAX) };
        self.polls.iter().map(move |&(from, token)| {
            let token = Some(token.try_into().unwrap());
            Tenure { worker: self.process, token, from, until: end.max(from + 1) }
        })
    }
}

/// Returns the connections by device.
fn parse(outputs: &[Vec<String>]) -> BTreeMap<u64, Vec<Connection>> {
    let mut devices = BTreeMap::<u64, Vec<Connection>>::new();
    for (process, lines) in outputs.iter().enumerate() {
        let missed = lines.iter().rposition(|line| reports_a_missed_deadline(line));
        for (position, line) in lines.iter().enumerate() {
            let Some((verb @ ("opens" | "polls" | "closes"), rest)) = line.split_once(' ') else {
                continue;
            };
            let numbers: Vec<u64> = rest.split(' ').filter_map(|word| word.parse().ok()).collect();
            let connections = devices.entry(numbers[0]).or_default();
            let mut open = connections
                .iter_mut()
                .filter(|connection| connection.process == process && connection.closed.is_none());
            match verb {
                "polls" => open
                    .next_back()
                    .expect("an open connection")
                    .polls
                    .push((numbers[1], numbers[2])),
                "closes" => open.next().expect("an open connection").closed = Some(numbers[1]),
                _ => {
                    let may_linger = missed.is_some_and(|missed| position < missed);
                    connections.push(Connection {
                        process,
                        closed: None,
                        polls: Vec::new(),
                        may_linger,
                    });
                }
            }
        }
    }
    devices
}

/// Checks a history in which a second process polls at time 20, and the first process continues
/// with `rest`.
fn check_takeover(rest: &str) {
    let first = format!("opens 7\npolls 7 at 10 with token 1\n{rest}");
    let outputs = [&first, "opens 7\npolls 7 at 20 with token 2"];
    assert_exclusive(&outputs.map(|output| output.lines().map(str::to_owned).collect()));
}

#[test]
fn a_closed_or_idle_connection_does_not_count_as_an_owner() {
    check_takeover("closes 7 at 19");
    check_takeover("lease expired\ncloses 7 at 30");
}

#[test]
#[should_panic(expected = "two owners")]
fn a_connection_that_closes_late_is_detected() {
    check_takeover("closes 7 at 21");
}

#[test]
#[should_panic(expected = "two owners")]
fn a_poll_after_a_takeover_counts_as_two_owners_even_if_the_lease_has_expired() {
    check_takeover("lease expired\npolls 7 at 25 with token 1");
}
