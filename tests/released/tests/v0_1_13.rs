//! The programs that were new in `244f604b` work with the current code.

mod core_loop;
#[rustfmt::skip] // It would rewrite the manual's test.
mod virtual_time;

use std::process::Command;

use n_and_i_test_support::{Process, RedisServer};

use crate::v0_1_2::programs::wait_for_pairs;
use crate::v0_1_2::shut_down;

#[test]
#[ignore = "long run in real time"]
fn a_blocking_worker_and_one_on_smol_divide_the_feeds() {
    let server = RedisServer::start();
    let [blocking, mut smol] = ["pairs-blocking", "pairs-smol"].map(|name| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_programs-244f604b"));
        Process::start(command.arg(name).env("REDIS_URL", server.url()))
    });
    wait_for_pairs(&[&blocking, &smol]);
    shut_down(&mut smol);
}
