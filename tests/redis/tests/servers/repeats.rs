//! A registration with an idempotency key is counted once, however often it is sent.

use std::cell::Cell;
use std::time::Duration;

use n_and_i::scripts::{self, Call};
use n_and_i::{
    Group, IdempotencyKey, RegistrationError, Reply, Request, ServerTime, Stamp, Timing,
};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, check_blips_cost_nothing};

use crate::echoes::{self, eval_command};
use crate::previous::Version;

/// The permissions that the manual lists for pairs.
const ACL: &str = "ACL SETUSER worker on >password ~{repeats}:* -@all +eval +evalsha +time +info \
                   +get +hget +hset +hdel +pexpire +hgetall +set +setrange +incr";

/// A group whose interval outlasts the test, and a user with the documented permissions.
struct OpenInterval {
    server: RedisServer,
    group: Group,
    stamps: Cell<u128>,
}

impl OpenInterval {
    fn new() -> Self {
        let server = RedisServer::start();
        server.command::<()>(&ACL.split_whitespace().collect::<Vec<_>>());
        let group = super::group("repeats", Timing::MAX_INTERVAL, None);
        Self { server, group, stamps: Cell::new(0) }
    }

    fn request(&self, not_after: Option<ServerTime>) -> Request<'_> {
        self.stamps.set(self.stamps.get() + 1);
        Request::new(&self.group, Stamp::from_u128(self.stamps.get()), not_after)
    }

    fn run(&self, version: Version, call: &Call) -> Result<Reply, RegistrationError> {
        let url = format!("redis://worker:password@127.0.0.1:{}", self.server.port());
        let mut connection = redis::Client::open(url).unwrap().get_connection().unwrap();
        let command = eval_command(version.script(call), call);
        let answer = echoes::query(command, &mut connection).unwrap();
        Ok(scripts::parse(&self.group, &answer)?.reply)
    }

    fn register(&self, key: u128) -> Reply {
        self.register_until(key, None).unwrap()
    }

    fn register_until(
        &self,
        key: u128,
        not_after: Option<ServerTime>,
    ) -> Result<Reply, RegistrationError> {
        let request = self.request(not_after).with_idempotency_key(IdempotencyKey::from_u128(key));
        self.run(Version::Current, &Call::register(&request))
    }

    fn register_without_key(&self, version: Version) -> Reply {
        self.run(version, &Call::register(&self.request(None))).unwrap()
    }

    fn counter_key(&self, reply: &Reply) -> String {
        scripts::counter_key(&self.group, reply.interval)
    }

    fn count(&self, reply: &Reply) -> u32 {
        self.server.command(&["GET", &self.counter_key(reply)])
    }
}

#[tokio::test]
async fn a_retry_after_a_brief_fault_is_counted_once_on_tokio() {
    check_blips_cost_nothing(async |port| {
        RedisRegistry::from_client(redis::Client::open(("127.0.0.1", port)).unwrap())
    })
    .await;
}

#[test]
fn a_repeated_registration_gets_the_first_answer_with_the_current_time() {
    let open = OpenInterval::new();
    // The first opens the interval, and the second takes the fast path.
    let firsts = [open.register(1), open.register(2)];
    for version in Version::BOTH {
        open.register_without_key(version);
    }
    // A worker of another implementation counts itself with a plain `INCR`.
    open.server.command::<u32>(&["INCR", &open.counter_key(&firsts[0])]);

    for (key, mut first) in (1..).zip(firsts) {
        let repeat = open.register(key);
        assert!(repeat.at > first.at);
        first.at = repeat.at;
        assert_eq!(repeat, first);
    }
    assert_eq!(open.count(&firsts[0]), 5);
    assert_eq!(open.register(3).index, 5);
}

#[test]
fn previous_and_current_scripts_read_each_others_idempotency_records() {
    let previous: fn(&OpenInterval, u128) -> Reply = |open, key| {
        let request = open.request(None).with_idempotency_key(IdempotencyKey::from_u128(key));
        open.run(Version::Previous, &Call::register(&request)).unwrap()
    };
    for [first, repeat] in [[previous, OpenInterval::register], [OpenInterval::register, previous]]
    {
        let open = OpenInterval::new();
        // The first opens the interval, and the second takes the fast path.
        let firsts = [first(&open, 1), first(&open, 2)];
        assert_eq!([repeat(&open, 1).index, repeat(&open, 2).index], [0, 1]);
        assert_eq!(open.count(&firsts[0]), 2);
    }
}

/// Such a client or proxy changes the keys that a command declares, but not its arguments.
#[test]
fn a_repeat_is_recognized_behind_a_client_that_prefixes_keys() {
    let open = OpenInterval::new();
    open.server.command::<()>(&["ACL", "SETUSER", "worker", "resetkeys", "~tenant:*"]);
    let register = |key| {
        let request = open.request(None).with_idempotency_key(IdempotencyKey::from_u128(key));
        let mut call = Call::register(&request);
        call.key.insert_str(0, "tenant:");
        open.run(Version::Current, &call).unwrap().index
    };
    assert_eq!([1, 2, 1, 2].map(register), [0, 1, 0, 1]);
    let receipts: Vec<String> = open.server.command(&["KEYS", "tenant:{repeats}:receipt:*"]);
    assert_eq!(receipts.len(), 2, "{receipts:?}");
}

#[test]
fn a_retried_registration_gets_a_new_index_after_the_counter_was_recreated() {
    for version in Version::BOTH {
        let open = OpenInterval::new();
        let first = open.register(1);
        open.server.command::<u32>(&["DEL", &open.counter_key(&first)]);
        let other = open.register_without_key(version);
        assert_eq!(other.index, first.index);
        assert_ne!(other.stamp, first.stamp);

        for _ in 0..2 {
            let repeat = open.register(1);
            assert_eq!((repeat.index, repeat.stamp), (1, other.stamp));
        }
    }
}

/// The recreated counter then equals the count in the guard, which is the smallest possible loss.
#[test]
fn a_deleted_counter_is_detected_even_if_it_held_only_one_registration() {
    let open = OpenInterval::new();
    let first = open.register(1);
    open.server.command::<u32>(&["DEL", &open.counter_key(&first)]);
    let second = open.register(2);
    assert_eq!((second.interval, second.index), (first.interval, first.index));
    assert_ne!(second.stamp, first.stamp);
}

#[test]
fn a_retried_registration_is_counted_as_new_after_the_groups_metadata_is_lost() {
    let open = OpenInterval::new();
    let first = open.register(1);
    open.server.command::<u32>(&["DEL", &scripts::guard_key(&open.group)]);
    let repeat = open.register(1);
    assert_eq!(repeat.index, 1);
    assert_ne!(repeat.stamp, first.stamp);
}

#[test]
fn a_repeated_registration_is_refused_after_its_deadline() {
    let open = OpenInterval::new();
    let first = open.register(1);
    let error = open.register_until(1, Some(first.at)).unwrap_err();
    assert!(matches!(error, RegistrationError::TooLate { .. }), "{error}");
}

#[test]
fn each_worker_has_one_idempotency_record_that_expires() {
    let open = OpenInterval::new();
    for key in [1, 2, 1, 2, 2] {
        open.register(key);
    }
    let receipts: Vec<String> = open.server.command(&["KEYS", "{repeats}:receipt:*"]);
    assert_eq!(receipts.len(), 2, "{receipts:?}");
    for receipt in receipts {
        let ttl = Duration::from_millis(open.server.command(&["PTTL", &receipt]));
        assert!(6 * Timing::MAX_INTERVAL < ttl && ttl <= 7 * Timing::MAX_INTERVAL, "{ttl:?}");
    }
}

#[test]
fn an_idempotency_record_gets_a_new_ttl_before_it_can_expire_within_the_interval() {
    let open = OpenInterval::new();
    let interval = open.register(0).interval;
    for (key, age, is_renewed) in [(1, 5, false), (2, 6, true)] {
        let receipt = format!("{{repeats}}:receipt:{}", IdempotencyKey::from_u128(key));
        let old = format!("{:<13} ok {}", interval - age, "9".repeat(120));
        open.server.command::<()>(&["SET", &receipt, &old, "EX", "1000"]);
        assert_eq!(open.register(key).index, open.register(key).index);
        let ttl: u64 = open.server.command(&["TTL", &receipt]);
        assert_eq!(ttl > 1_000, is_renewed, "after {age} intervals");
    }
}

#[test]
fn a_damaged_idempotency_record_is_replaced() {
    let open = OpenInterval::new();
    let first = open.register(1);
    let receipt = format!("{{repeats}}:receipt:{}", IdempotencyKey::from_u128(2));
    open.server.command::<u32>(&["HSET", &receipt, "of", "another type"]);
    assert_eq!([open.register(2).index, open.register(2).index], [1, 1]);
    assert_eq!(open.count(&first), 2);
}
