//! The hashes of groups with partitions. A line of a sample has a field, a tab and the value.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use n_and_i::partitions::{Answer, Note, Request, Says, View, ViewReply, ViewRequest};
use n_and_i::scripts::{self, Call, ViewExchange};
use n_and_i::{Group, HandOff, RegistrationError, Stamp, WorkerId};
use n_and_i_test_support::RedisServer;

use super::{GUARD, as_stored_by};
use crate::group;
use crate::virtual_time::{START, eval};

/// Two members with six partitions each.
const FORMAT_2: &str = include_str!("../../../../previous/keys/partitions-format-2.txt");
/// Two members with a partition and a note each, and the log of their grants.
const FORMAT_6: &str = include_str!("../../../../previous/keys/partitions-format-6.txt");
/// Two workers of the legacy protocol, with 12 partitions at an interval of one second.
const LEGACY: &str = include_str!("../../../../previous/keys/legacy-hash.txt");

/// A server that holds a sample.
struct Sample {
    server: RedisServer,
    group: Group,
    /// The server's time in microseconds.
    now: u64,
}

impl Sample {
    fn new(text: &str, interval_seconds: u64, partitions: i32) -> Self {
        let server = RedisServer::start();
        for line in as_stored_by(&server, text).lines() {
            let (field, value) = line.split_once('\t').unwrap();
            server.command::<()>(&["HSET", GUARD, field, value]);
        }
        let group = group("feed-reader", Duration::from_secs(interval_seconds), Some(partitions));
        Self { server, group, now: START }
    }

    fn run(&self, call: &Call) -> String {
        eval(&mut self.server.client().get_connection().unwrap(), call.script.text, call, self.now)
    }

    fn lease(&self, request: &Request) -> Answer {
        scripts::parse_lease(&self.run(&Call::lease(&self.group, request))).unwrap()
    }

    fn view(&self, request: &ViewRequest) -> ViewReply {
        let mut exchange = ViewExchange::new(&self.group, request).unwrap();
        let page = self.run(exchange.call());
        exchange.handle_reply(&page).unwrap().expect("one page")
    }

    fn read(&self) -> View {
        let ViewReply::View(view) = self.view(&ViewRequest::Read) else { panic!("no view") };
        *view
    }

    fn fields(&self) -> BTreeMap<String, String> {
        self.server.command(&["HGETALL", GUARD])
    }
}

#[test]
fn the_owners_in_a_stored_table_renew_their_partitions_and_can_leave() {
    for (mut sample, expected, note_number) in [
        (Sample::new(FORMAT_2, 30, 12), ["0-5", "6-11"], 0),
        (Sample::new(FORMAT_6, 1, 2), ["1", "0"], 1),
    ] {
        let before = sample.read();
        sample.now = before.last_request.as_micros() + 1;
        assert_eq!(before.workers.len(), 2);
        for (worker, expected) in before.workers.iter().zip(expected) {
            // With revision 0, the worker asks for its assignment.
            let mut request = Request::new(worker.id, Says::Stays);
            request.era = Some(before.era);
            request.number = 1_000;
            let answer = sample.lease(&request);
            let Answer::Renewed(renewed) = answer else { panic!("{answer:?}") };
            assert_eq!(renewed.has.unwrap().partitions.to_string(), expected);
            assert_eq!(renewed.note, note_number);
            assert_eq!(worker.note.as_ref().map_or(0, Note::number), note_number);

            if worker.id == before.workers[1].id {
                request.number += 1;
                request.revision = renewed.revision;
                request.says = Says::Leaves;
                request.returns.clone_from(&worker.partitions);
                sample.lease(&request);
            }
        }
        let after = sample.read();
        assert_eq!((after.era, after.workers.len()), (before.era, 1));
        assert_eq!(after.workers[0].note, before.workers[0].note);
        assert_eq!(after.free, before.workers[1].partitions);
    }
}

#[test]
fn a_stored_log_names_the_workers_with_a_grant_after_each_token() {
    let sample = Sample::new(FORMAT_6, 1, 2);
    let era = sample.read().era;
    // Tokens and workers alternate.
    let log = &sample.fields()["grants"];
    let words: Vec<_> = log.split_whitespace().collect();
    for (position, token) in words.iter().enumerate().step_by(2) {
        let token = token.parse().unwrap();
        let reply = sample.view(&ViewRequest::ReadChanges { era, token, workers: Vec::new() });
        let ViewReply::Changes { view, workers: 2 } = reply else { panic!("{reply:?}") };
        let listed: BTreeSet<_> = view.workers.iter().map(|worker| worker.id.to_string()).collect();
        let granted = words[position + 1..].iter().step_by(2).map(ToString::to_string);
        assert_eq!(listed, granted.collect());
    }
}

#[test]
fn a_legacy_group_refuses_pairs_and_keeps_its_hash() {
    let sample = Sample::new(LEGACY, 1, 12);
    let before = sample.fields();
    let pairs = group("feed-reader", sample.group.interval(), None);
    let register = Call::register(&n_and_i::Request::new(&pairs, Stamp::from_u128(1), None));
    let poll = Call::hand_off(&pairs, WorkerId::from_u128(1), HandOff::StandBy);
    for error in [
        scripts::parse(&pairs, &sample.run(&register)).unwrap_err(),
        scripts::parse_hand_off(&pairs, &sample.run(&poll)).unwrap_err(),
    ] {
        let RegistrationError::Mismatch { group, .. } = error else { panic!("{error}") };
        assert_eq!(group, sample.group.terms());
    }
    assert_eq!(sample.fields(), before);
}

#[test]
fn a_lease_table_replaces_a_legacy_group_only_once_that_group_is_idle() {
    let sample = Sample::new(LEGACY, 1, 12);
    let mut request = Request::new(WorkerId::from_u128(1), Says::Stays);
    let refused = |request: &Request| {
        let before = sample.fields();
        let answer = sample.lease(request);
        assert_eq!(sample.fields(), before);
        let Answer::Occupied { is_older: true, seen, .. } = answer else { panic!("{answer:?}") };
        Some(seen)
    };
    request.silent = refused(&request);
    // A further legacy worker registers, which raises the count at the end of this field.
    let counted = format!("{}3", sample.fields()["group"].strip_suffix('2').unwrap());
    sample.server.command::<()>(&["HSET", GUARD, "group", &counted]);
    request.silent = refused(&request);

    assert!(matches!(sample.lease(&request), Answer::NewEra { .. }));
    // A legacy worker parses all of this field before it finds that its version differs.
    assert_eq!(sample.fields()["group"], "places 0000001000 00012 2 - 0 0 0 0 - -1 0 - 0 0");
}
