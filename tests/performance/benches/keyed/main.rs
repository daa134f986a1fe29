//! What `KeyedState` gains for one hot key, and what it costs with a million keys.
//!
//! `cargo bench -p n-and-i-performance --bench keyed` takes about two minutes. Add `-- hot` or
//! `-- many` to run one part.

mod hot_key;
mod many_keys;

use std::env;

fn main() {
    let part = env::args().skip(1).find(|argument| !argument.starts_with("--"));
    match part.as_deref() {
        None => {
            hot_key::run();
            many_keys::run();
        }
        Some("hot") => hot_key::run(),
        Some("many") => many_keys::run(),
        Some(other) => panic!("there is no part {other:?}: choose `hot` or `many`"),
    }
}
