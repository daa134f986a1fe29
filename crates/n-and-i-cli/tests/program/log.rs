//! Logs go to standard error, and only there.

use n_and_i_test_support::Port;
use rustix::process::Signal;

use crate::child::{Program, program};

/// What a demo logs until its first worker owns something.
fn log(arguments: &[&str], directives: &str) -> String {
    let mut demo = Program::run(program(&["demo"]).args(arguments).env("RUST_LOG", directives));
    demo.wait_for("A owns");
    demo.signal(Signal::TERM);
    assert!(demo.end().success());
    let stdout = demo.stdout().join("\n");
    assert!(!stdout.contains("n_and_i"), "a log line on standard output: {stdout}");
    demo.stderr().join("\n")
}

#[test]
fn verbosity_grows_with_every_v() {
    let levels = [&[][..], &["-v"], &["-vv"], &["-v", "-v", "--verbose"]].map(|more| {
        let log = log(more, "");
        [" INFO ", "DEBUG ", "TRACE "].map(|level| log.contains(level))
    });
    let [no, yes] = [false, true];
    assert_eq!(levels, [[no, no, no], [yes, no, no], [yes, yes, no], [yes, yes, yes]]);
}

#[test]
fn rust_log_sets_the_verbosity_and_an_invalid_value_is_reported() {
    assert!(log(&[], "n_and_i=info").contains("discover started"));
    assert!(log(&[], "n_and_i=loud").contains("RUST_LOG is ignored"));
}

#[test]
fn rust_log_directives_for_other_crates_do_not_silence_the_warnings_of_exec() {
    // Nothing listens on this port.
    let port = Port::claim();
    let url = format!("redis://127.0.0.1:{}", port.number());
    for directives in ["my_app=info", "my_app=info,", "my_app, hyper=off"] {
        let mut command =
            program(&["exec", "--redis", &url, "--name=x", "--interval=5s", "--", "true"]);
        let worker = Program::run(command.env("RUST_LOG", directives));
        worker.wait_for_error("Connection refused");
    }
}

#[test]
fn rust_log_directives_for_other_crates_add_no_log_lines() {
    // The demo runs in real time, so a busy machine can cause a warning such as `lease expired`.
    // That is logged without any directive too.
    let log = log(&[], "my_app=trace");
    let is_added = |line: &str| !line.contains(" WARN n_and_i: ") || line.contains("RUST_LOG");
    assert!(!log.lines().any(is_added), "{log}");
}
