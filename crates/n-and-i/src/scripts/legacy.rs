//! Deprecated: the legacy protocol, which derives partitions from counters. It remains only for
//! registries that do not implement leases. New code uses `partitions`. The replies and the
//! hand-offs are those of pairs.

use super::call::Script;

/// Registers a worker. Uses TIME, HMGET, HGET, HGETALL, HSET, HDEL, PEXPIRE, GET and INFO.
pub(super) const REGISTER: Script = Script {
    text: concat!(include_str!("pairs/server.lua"), include_str!("legacy/register.lua")),
    sha1: "cf74edee7cd598c636535cb44e5008d35eed0dc4",
};

/// The protocol version in the stored terms.
pub(super) const VERSION: &str = "1";
