//! Workers on async-std.

mod redis;
mod workers;
