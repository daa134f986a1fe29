//! The log says when work begins, and when the store is back.

use n_and_i_test_support::eventually;

use crate::child::Program;
use crate::exec::start_shell;
use crate::exec::timing::{LONG_INTERVAL, vacant_server};

const WORKS: &str = "INFO n_and_i::progress: worker has tasks";
const BACK: &str = "INFO n_and_i::progress: store is back";

fn count(worker: &Program, text: &str) -> usize {
    worker.stderr().concat().matches(text).count()
}

#[test]
fn a_worker_logs_once_that_it_has_tasks_in_each_exec_mode() {
    for mode in [&[][..], &["-v"], &["--each"], &["--json-lines"]] {
        let server = vacant_server();
        let options = [&["--partitions=3"], mode].concat();
        let script = "read -r; echo program works >&2; exec sleep 600";
        let worker = start_shell(&server, LONG_INTERVAL, &options, script);
        worker.wait_for_error("program works");
        assert_eq!(count(&worker, WORKS), 1, "{mode:?}");
        assert!(count(&worker, BACK) <= count(&worker, "registration failed"), "{mode:?}");
    }
}

#[test]
fn the_end_of_an_outage_is_logged() {
    for options in [&["--partitions=1"][..], &["--partitions=1", "-v"], &[]] {
        let mut server = vacant_server();
        server.kill();
        let worker = start_shell(&server, "1s", options, "exec sleep 600");
        worker.wait_for_error("registration failed");
        assert_eq!(count(&worker, BACK), 0);
        server.restart();
        eventually("the recovery is logged after the last failure", || {
            let log = worker.stderr().concat();
            (log.rfind(BACK) > log.rfind("registration failed")).then_some(())
        });
    }
}
