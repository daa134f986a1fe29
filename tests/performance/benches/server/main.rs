//! Measures what requests cost Redis, compared with an `INCR`.
//!
//! `cargo bench -p n-and-i-performance --bench server` takes about nine minutes. With
//! `-- renewals`, `-- baseline`, `-- longest`, `-- crowd` or `-- rollout` it measures only that.

mod baseline;
mod crowd;
mod longest;
mod requests;
mod rollout;

use n_and_i_test_support::RedisServer;

fn main() {
    let chosen = std::env::args().skip(1).find(|argument| !argument.starts_with("--"));
    let is_chosen = |part| chosen.as_deref().is_none_or(|chosen| chosen == part);
    if is_chosen("renewals") {
        requests::measure();
    }
    if is_chosen("baseline") {
        baseline::measure();
    }
    if is_chosen("longest") {
        longest::measure();
    }
    if is_chosen("crowd") {
        crowd::measure();
    }
    if is_chosen("rollout") {
        rollout::measure();
    }
}

/// The server's processor time in seconds, and the bytes that it has received and sent.
fn used(server: &RedisServer) -> [f64; 3] {
    let info: String = server.command(&["INFO"]);
    let number = |name: &str| -> f64 {
        let text = info.lines().find_map(|line| line.strip_prefix(name)).expect("a known field");
        text.parse().expect("a number")
    };
    [
        number("used_cpu_user:") + number("used_cpu_sys:"),
        number("total_net_input_bytes:"),
        number("total_net_output_bytes:"),
    ]
}
