//! Deprecated: the script of the legacy protocol, in which workers are counted as with pairs, and
//! compute their partitions from their indices. It remains only for registries that do not
//! implement `Registry::lease`. The module `pairs` builds its calls and parses its replies.

use super::call::Script;

/// Counts a worker in the current interval, and lets it keep its index if it can. Uses TIME, HMGET,
/// HGET, HGETALL, HSET, HDEL, PEXPIRE, GET and INFO.
pub(super) const REGISTER: Script = Script {
    text: concat!(include_str!("pairs/server.lua"), include_str!("legacy/register.lua")),
    sha1: "cf74edee7cd598c636535cb44e5008d35eed0dc4",
};

/// The protocol's version. It is stored with the group's interval and partition count, so that the
/// script refuses workers of another version.
pub(super) const VERSION: &str = "1";
