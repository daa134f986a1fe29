//! The current code reads the receipts and the notes that `bbe39788` stored.

use std::collections::BTreeMap;
use std::time::Duration;

use n_and_i::placement::Note;
use n_and_i::scripts::{self, Call};
use n_and_i::{Config, IdempotencyKey, Reply, Request, ServerTime, Stamp, WorkerId};
use n_and_i_test_support::RedisServer;

/// The keys of two `pair-reader`s after both had registered in an interval. A line has a key, a tab
/// and the value.
const PAIRS_KEYS: &str = include_str!("../../format-5/pairs-keys.txt");
/// The note of a replica of `scores`, whose peer had published an address at which nothing listened.
const NOTE: &str = include_str!("../../format-5/unreachable-note.txt");

fn pairs_keys() -> BTreeMap<&'static str, &'static str> {
    PAIRS_KEYS.lines().map(|line| line.split_once('\t').unwrap()).collect()
}

/// Runs the current script as if the server's clock showed `now`, because a receipt counts only in
/// its own interval.
fn register(server: &RedisServer, config: &Config, key: u128, now: ServerTime) -> Reply {
    let request = Request::new(config.group(), Stamp::from_u128(1), None);
    let call = Call::register(&request.with_idempotency_key(IdempotencyKey::from_u128(key)));
    let seconds = now.as_micros() / 1_000_000;
    let micros = now.as_micros() % 1_000_000;
    let script = format!(
        "local real = redis
        local function call(command, ...)
          if command == 'TIME' then return {{'{seconds}', '{micros}'}} end
          return real.call(command, ...)
        end
        local redis = setmetatable({{call = call}}, {{__index = real}})
        {}",
        call.script.text
    );
    let mut command = vec!["EVAL", &script, "1", &call.key];
    command.extend(call.arguments.iter().map(String::as_str));
    scripts::parse(config.group(), &server.command::<String>(&command)).unwrap().reply
}

#[test]
fn a_repeat_gets_the_answer_in_a_released_receipt_and_is_not_counted() {
    let server = RedisServer::start();
    let config = Config::new("feed-reader", Duration::from_secs(1)).unwrap();
    let mut receipts = Vec::new();
    for (key, value) in pairs_keys() {
        server.command::<()>(&["SET", key, value]);
        if let Some(digits) = key.strip_prefix("{feed-reader}:receipt:") {
            let answer = scripts::parse(config.group(), &value[14..]).unwrap().reply;
            receipts.push((u128::from_str_radix(digits, 16).unwrap(), answer));
        }
    }
    assert_eq!(receipts.len(), 2);

    for (key, answer) in &receipts {
        assert_eq!(register(&server, &config, *key, answer.at), *answer);
    }
    let (_, answer) = &receipts[0];
    let newcomer = register(&server, &config, 1, answer.at);
    assert_eq!((newcomer.index, newcomer.stamp), (2, answer.stamp));
}

#[test]
fn a_note_keeps_its_address_and_its_unreachable_peer() {
    let note = Note::decode(NOTE.trim_end());
    assert_eq!(note.address.as_deref(), Some("127.0.0.1:44425"));
    assert_eq!(note.unreachable, [WorkerId::from_u128(0x76ea0d89620895273d450ab8ce7800ec)]);
    // After a rollback, released code must find both fields as it wrote them.
    for field in note.encode().split('&') {
        assert!(NOTE.trim_end().split('&').any(|released| released == field), "{field}");
    }
}
