//! A connection that runs the scripts of the last release in place of the current ones.

use std::collections::HashMap;
use std::sync::LazyLock;

use n_and_i::partitions::{self, Says};
use n_and_i::scripts::Call;
use n_and_i::{HandOff, Request, Stamp, WorkerId};
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{Arg, Cmd, Pipeline, RedisFuture, Value};

use crate::workforce::{pairs, partitions};

/// The last release's copy of each script that can grant tasks, by the current script's hash.
static COPIES: LazyLock<HashMap<&[u8], &str>> = LazyLock::new(|| {
    let (pairs, table, worker) = (pairs(), partitions(), WorkerId::from_u128(1));
    let register = Call::register(&Request::new(pairs.group(), Stamp::from_u128(1), None));
    let hand_off = Call::hand_off(pairs.group(), worker, HandOff::Announce);
    let lease = Call::lease(table.group(), &partitions::Request::new(worker, Says::Stays));
    HashMap::from([
        (register.script.sha1.as_bytes(), include_str!("../../../previous/scripts/register.lua")),
        (hand_off.script.sha1.as_bytes(), include_str!("../../../previous/scripts/hand-off.lua")),
        (lease.script.sha1.as_bytes(), include_str!("../../../previous/scripts/lease.lua")),
    ])
});

#[derive(Clone)]
pub(super) struct PreviousScripts(pub(super) MultiplexedConnection);

impl ConnectionLike for PreviousScripts {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        let word = |argument| if let Arg::Simple(word) = argument { Some(word) } else { None };
        let words: Vec<_> = command.args_iter().filter_map(word).collect();
        if let [b"EVALSHA", hash, rest @ ..] = &words[..]
            && let Some(copy) = COPIES.get(hash)
        {
            let mut eval = redis::cmd("EVAL");
            eval.arg(copy).arg(rest);
            return Box::pin(async move { self.0.req_packed_command(&eval).await });
        }
        self.0.req_packed_command(command)
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.0.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.0.get_db()
    }
}
