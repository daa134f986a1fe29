//! A revoked partition's program is dead before the next owner's starts.

use n_and_i_test_support::eventually;

use super::group::TaskLog;
use super::words;
use crate::child::Program;
use crate::exec::timing::{MEDIUM_INTERVAL, vacant_server};

#[test]
#[ignore = "long run in real time"]
fn partitions_stay_exclusive_with_an_ignored_stop_signal_and_a_zero_drain_timeout() {
    let (server, log) = (vacant_server(), TaskLog::new());
    let options =
        [&["--partitions=12", "--time-to-finish=0s"][..], &log.program("stubborn")].concat();
    let workers = [1, 2, 3].map(|count| {
        let worker = Program::start(&words(&server.url(), MEDIUM_INTERVAL, &options));
        eventually("every worker runs its program", || (log.shares().len() == count).then_some(()));
        worker
    });
    workers[0].wait_for_error("program killed");
    let log = log.entries();
    assert!(log.iter().all(|entry| entry.what != "CONFLICT"), "{log:#?}");
}
