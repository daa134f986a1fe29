//! Valid input that the tests of several crates damage.

/// Replies to lease requests, in the text format that the Redis script and PostgreSQL share. The
/// assignment `8` is valid as a list and as a bitmap.
pub const ANSWERS: &[&str] = &[
    "same 41 7 3",
    "same 41 7 3 2 250 12 v ab-17/3/9 1/2/-3 p 2 mode=planned",
    "ok 41 7 3 1 0 0 1 1800000000123 8 v ab-17/3/9 1/2/3",
    "ok 41 7 3 0 1 1 0 - -",
    "era ab-1800000000000000 41 1",
    "other 0 1f 0000005000 00012 1",
    "stale",
];

/// Replies to view requests that hold no view.
pub const VIEW_REPLIES: &[&str] =
    &["none", "published 3", "accepted 4", "conflict 5", "part 2 set=0-3", "version ab-17/3/9"];

/// The Redis script's only page about a group with eight partitions, two members and a standby.
pub const REDIS_VIEW: &str = "page ab-17 0\n\
    ab-17/3/1800000000123 5000 8 1800000001000000 1800000000900000 42 1 1 6;7  250 9\t4\t2 mode=planned\t\n\
    c w 39 1800000000800000 0 -  three 0/0/0\t\t\n\
    b l 40 1800000000700000 1800000000100 3 3-5 two 1/2/4\taddress=two:80&weight=2&max=2\tset=3-5\n\
    a m 41 1800000000900000 1800000000123 3 0-2 one 1/2/0\taddress=one:80&weight=1&failing=1:3:0:x\tset=0-2";
