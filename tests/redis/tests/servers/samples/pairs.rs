//! The keys of groups with pairs, after each of two workers had registered in an interval.

use std::time::Duration;

use n_and_i::scripts::{self, Call};
use n_and_i::{Group, HandOff, IdempotencyKey, News, Reply, Request, Stamp, WorkerId};
use n_and_i_test_support::RedisServer;

use super::{GUARD, as_stored_by};
use crate::virtual_time::eval;

/// The second worker has left. A standby has polled, which this format records among the places.
const FORMAT_1: &str = include_str!("../../../../previous/keys/pairs-format-1.txt");
/// Each worker has a receipt.
const FORMAT_5: &str = include_str!("../../../../previous/keys/pairs-format-5.txt");
/// The server has no id.
const FORMAT_7: &str = include_str!("../../../../previous/keys/pairs-format-7.txt");

const SECOND: u64 = 1_000_000;

fn group(interval_micros: u64) -> Group {
    crate::group("feed-reader", Duration::from_micros(interval_micros), None)
}

/// Stores a sample. A line has a key and its value, or a key, a field and its value.
fn store(server: &RedisServer, sample: &str) {
    for line in sample.lines() {
        let words: Vec<_> = line.split('\t').collect();
        let command = if words.len() == 2 { "SET" } else { "HSET" };
        server.command::<()>(&[&[command], &words[..]].concat());
    }
}

fn run(server: &RedisServer, call: &Call, at: u64) -> String {
    eval(&mut server.client().get_connection().unwrap(), call.script.text, call, at)
}

fn register(server: &RedisServer, group: &Group, key: u128, at: u64) -> Reply {
    let request = Request::new(group, Stamp::from_u128(key), None);
    let call = Call::register(&request.with_idempotency_key(IdempotencyKey::from_u128(key)));
    scripts::parse(group, &run(server, &call, at)).unwrap().reply
}

/// Returns each worker's idempotency key, and the answer in its receipt.
fn receipts(sample: &str) -> [(u128, Reply); 2] {
    let receipts = sample.lines().filter_map(|line| {
        let (digits, value) = line.split_once(":receipt:")?.1.split_once('\t')?;
        let answer = scripts::parse(&group(SECOND), &value[14..]).unwrap().reply;
        Some((u128::from_str_radix(digits, 16).unwrap(), answer))
    });
    receipts.collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn a_stored_place_is_taken_and_the_stored_count_makes_the_next_pair() {
    let server = RedisServer::start();
    store(&server, &as_stored_by(&server, FORMAT_1));
    let group = group(30 * SECOND);
    let at = 1_800_000_091 * SECOND;
    let stamp = Stamp::from_u128(0x54f9_83c5_8cd0_7ef0_8e54_7918_0acb_f64f);

    let poll = Call::hand_off(&group, WorkerId::from_u128(1), HandOff::StandBy);
    let news = scripts::parse_hand_off(&group, &run(&server, &poll, at)).unwrap().news;
    let News::Place { place, .. } = news else { panic!("{news:?}") };
    assert_eq!((place.index, place.replicas, place.stamp), (1, 2, stamp));

    let next = register(&server, &group, 1, at + 30 * SECOND);
    assert_eq!((next.replicas, next.previous_stamp), (Some(2), Some(stamp)));
}

#[test]
fn a_repeat_gets_the_answer_in_a_stored_receipt_and_is_not_counted() {
    let server = RedisServer::start();
    store(&server, FORMAT_5);
    let receipts = receipts(FORMAT_5);
    for (key, answer) in receipts {
        assert_eq!(register(&server, &group(SECOND), key, answer.at.as_micros()), answer);
    }
    let (_, answer) = receipts[0];
    let newcomer = register(&server, &group(SECOND), 1, answer.at.as_micros());
    assert_eq!((newcomer.index, newcomer.stamp), (2, answer.stamp));
}

#[test]
fn stored_index_stamps_answer_a_repeat_and_make_the_next_pair() {
    let server = RedisServer::start_without_id();
    store(&server, FORMAT_7);
    for delay in [0, SECOND] {
        for (key, receipt) in receipts(FORMAT_7) {
            let reply = register(&server, &group(SECOND), key, receipt.at.as_micros() + delay);
            let stamp = if delay == 0 { reply.stamp } else { reply.previous_stamp.unwrap() };
            let line = format!(":stamp:{}:{}\t{stamp}\n", receipt.stamp, receipt.index + 1);
            assert!(FORMAT_7.contains(&line) && reply.replicas == Some(2), "{reply:?}");
        }
    }
}

/// The shifted columns keep a script that knows no index stamps from joining an open interval.
#[test]
fn a_new_guard_on_a_server_without_an_id_has_the_stored_columns() {
    let server = RedisServer::start_without_id();
    store(&server, FORMAT_7);
    let before: String = server.command(&["GET", GUARD]);
    for (key, receipt) in receipts(FORMAT_7) {
        register(&server, &group(SECOND), key, receipt.at.as_micros() + SECOND);
    }
    let after: String = server.command(&["GET", GUARD]);
    assert_ne!(after, before);
    let columns = |guard: &str| guard.replace(|letter: char| letter.is_ascii_hexdigit(), "0");
    assert_eq!(columns(&after), columns(&before));
}
