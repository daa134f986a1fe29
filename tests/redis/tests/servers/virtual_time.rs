//! Runs the registration and hand-off scripts on a real server, at times that the test chooses.
//! Their keys expire by that time too, so no result depends on the speed of the machine.

use n_and_i::scripts::{self, Call};
use n_and_i::{Group, Reply, Request, Stamp};
use n_and_i_test_support::RedisServer;
use redis::{Cmd, Connection, RedisResult};

use crate::echoes;

/// When a test begins, in microseconds. Every interval in these tests has a boundary here.
pub(crate) const START: u64 = 1_800_000_000_000_000;

/// The commands that [`PRELUDE`] adds to those of a script while no key expires.
pub(crate) const OWN_COMMANDS: [&str; 3] = ["zrangebyscore", "zadd", "persist"];

/// Replaces the reply to `TIME`, and moves each key's expiry into a sorted set.
const PRELUDE: &str = "
local virtual_now = KEYS[2] * 1000000 + KEYS[3]
for _, key in ipairs(redis.call('ZRANGEBYSCORE', 'expiries', '0', string.format('(%.0f', virtual_now))) do
  redis.call('DEL', key)
  redis.call('ZREM', 'expiries', key)
end
local function expire_in(key, millis)
  redis.call('PERSIST', key)
  redis.call('ZADD', 'expiries', string.format('%.0f', virtual_now + millis * 1000), key)
end
local function in_virtual_time(run)
  return function(...)
    local words, reply = { ... }, run(...)
    if words[1] == 'TIME' then
      return { KEYS[2], KEYS[3] }
    elseif words[1] == 'PEXPIRE' and reply == 1 then
      expire_in(words[2], words[3])
    elseif words[1] == 'SET' and words[4] == 'PX' and reply then
      expire_in(words[2], words[5])
    end
    return reply
  end
end
local redis = setmetatable(
  { call = in_virtual_time(redis.call), pcall = in_virtual_time(redis.pcall) }, { __index = redis })
";

/// Runs `script` with the call's key and arguments, at a time in microseconds.
pub(crate) fn eval(connection: &mut Connection, script: &str, call: &Call, at: u64) -> String {
    try_eval(connection, script, call, at).unwrap()
}

/// Like [`eval`], for a script that may fail.
pub(crate) fn try_eval(
    connection: &mut Connection,
    script: &str,
    call: &Call,
    at: u64,
) -> RedisResult<String> {
    let mut eval = command(script, &call.key, at);
    eval.arg(&call.arguments);
    echoes::query(eval, connection)
}

/// Returns the command that runs any script at a time in microseconds. It has no arguments yet.
pub(crate) fn command(script: &str, key: &str, at: u64) -> Cmd {
    let mut eval = redis::cmd("EVAL");
    eval.arg(format!("{PRELUDE}{script}"));
    eval.arg(3).arg(key).arg(at / 1_000_000).arg(at % 1_000_000);
    eval
}

/// Returns the time that lies this many of the group's intervals after [`START`].
pub(crate) fn after_intervals(group: &Group, count: u32) -> u64 {
    START + u64::try_from((group.interval() * count).as_micros()).unwrap()
}

/// Sends single registrations without a running worker. Each has a new stamp, and counts as another
/// worker.
pub(crate) struct Newcomers {
    group: Group,
    stamp: u128,
    intervals: u32,
}

impl Newcomers {
    pub(crate) fn of(group: Group) -> Self {
        Self { group, stamp: 0, intervals: 0 }
    }

    pub(crate) fn register(&mut self, server: &RedisServer) -> Reply {
        self.stamp += 1;
        let call = Call::register(&Request::new(&self.group, Stamp::from_u128(self.stamp), None));
        let mut connection = server.client().get_connection().unwrap();
        let at = after_intervals(&self.group, self.intervals);
        let answer = eval(&mut connection, call.script.text, &call, at);
        scripts::parse(&self.group, &answer).unwrap().reply
    }

    pub(crate) fn register_in_next_interval(&mut self, server: &RedisServer) -> Reply {
        self.intervals += 1;
        self.register(server)
    }
}

/// A copy of a server's keys, including their virtual expiry times.
#[derive(Default)]
pub(crate) struct Replica(Vec<(String, Vec<u8>)>);

impl Replica {
    pub(crate) fn of(connection: &mut Connection) -> Self {
        let keys: Vec<String> = redis::cmd("KEYS").arg("*").query(connection).unwrap();
        let dump = |key| {
            let value = redis::cmd("DUMP").arg(&key).query(connection).unwrap();
            (key, value)
        };
        Self(keys.into_iter().map(dump).collect())
    }

    /// Replaces all of the server's keys by the copy.
    pub(crate) fn restore(&self, connection: &mut Connection) {
        redis::cmd("FLUSHALL").exec(connection).unwrap();
        for (key, value) in &self.0 {
            redis::cmd("RESTORE").arg(key).arg(0).arg(value).exec(connection).unwrap();
        }
    }
}
