//! What `KeyedState` gains for one hot key and for cold keys, and what it costs with a million
//! keys.
//!
//! `cargo bench -p n-and-i-performance --bench keyed` takes about three minutes. Add `-- hot`,
//! `-- cold` or `-- many` to run one part.
//!
//! For the hot key, `KeyedState` and plain SQL use one PostgreSQL server, and take turns in one
//! run. The clients are tasks in one process, so neither side pays for HTTP. Each figure is the
//! median of five rounds.

mod cold_keys;
mod hot_key;
mod many_keys;
mod turn;

use std::env;

fn main() {
    let part = env::args().skip(1).find(|argument| !argument.starts_with("--"));
    match part.as_deref() {
        None => {
            hot_key::run();
            cold_keys::run();
            many_keys::run();
        }
        Some("hot") => hot_key::run(),
        Some("cold") => cold_keys::run(),
        Some("many") => many_keys::run(),
        Some(other) => panic!("there is no part {other:?}: choose `hot`, `cold` or `many`"),
    }
}
