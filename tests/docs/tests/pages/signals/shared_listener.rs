//! On smol and async-std, all calls of `shutdown_signal` share one listener.

use std::fs::read_dir;
use std::sync::{Arc, mpsc};
use std::task::{Context, Waker};
use std::thread;
use std::time::Duration;

use async_io::Timer;
use async_signal::Signals;
use futures_lite::StreamExt;
use futures_lite::future::block_on;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use futures_util::task::{ArcWake, waker};
use rustix::process::{Resource, Rlimit, Signal, getpid, getrlimit, kill_process, setrlimit};

use super::{DEBOUNCE, READY, start};

#[test]
fn more_calls_than_file_descriptors_all_complete() {
    assert_succeeds("has 300 calls", Some(Signal::TERM));
}

#[test]
fn a_call_completes_while_other_calls_are_not_polled_and_the_executor_is_blocked() {
    assert_succeeds("has stalled calls", Some(Signal::TERM));
}

#[test]
fn a_call_that_found_no_file_descriptor_tries_again_at_its_next_poll() {
    assert_succeeds("runs out of descriptors", Some(Signal::TERM));
}

#[test]
fn a_second_sigint_does_not_force_the_exit_if_no_call_has_completed() {
    assert_succeeds("handles Ctrl-C itself", None);
}

/// A program that daemonizes after the first poll would lose such a thread.
#[test]
#[cfg(target_os = "linux")]
fn listening_starts_no_thread() {
    assert_succeeds("counts its threads", None);
}

/// Runs a child process on each runtime, and sends it `signal` once it is ready.
fn assert_succeeds(behaviour: &str, signal: Option<Signal>) {
    for runtime in ["smol", "async-std"] {
        let mut process = start(runtime, &format!("listener: {behaviour}"));
        if let Some(signal) = signal {
            process.signal(signal);
        }
        assert_eq!(process.end().code(), Some(0), "on {runtime}");
    }
}

type Call = BoxFuture<'static, ()>;

/// What differs between the two runtimes.
struct Adapter {
    call: fn() -> Call,
    spawn: fn(BoxFuture<'static, ()>),
}

/// Runs in the child process.
pub(super) fn behave(runtime: &str, behaviour: &str) {
    let adapter = match runtime {
        "smol" => Adapter {
            call: || n_and_i_smol::shutdown_signal().boxed(),
            spawn: |task| smol::spawn(task).detach(),
        },
        "async-std" => Adapter {
            call: || n_and_i_async_std::shutdown_signal().boxed(),
            spawn: |task| drop(async_std::task::spawn(task)),
        },
        other => panic!("unknown runtime {other}"),
    };
    // Start the reactor, which needs descriptors and a thread of its own.
    block_on(Timer::after(Duration::from_millis(1)));
    match behaviour {
        "has 300 calls" => await_300_calls(&adapter),
        "has stalled calls" => await_beside_stalled_calls(&adapter),
        "runs out of descriptors" => await_after_a_lack_of_descriptors(&adapter),
        "handles Ctrl-C itself" => handle_two_interrupts(&adapter),
        "counts its threads" => count_threads(&adapter),
        other => panic!("unknown behaviour {other}"),
    }
}

fn await_300_calls(adapter: &Adapter) {
    limit_descriptors(256);
    let calls: Vec<_> = (0..300).map(|_| adapter.polled_call()).collect();
    println!("{READY}");
    block_on(join_all(calls));
}

/// Neither the first caller, nor the latest one, nor the runtime's only thread polls any more.
fn await_beside_stalled_calls(adapter: &Adapter) {
    let (blocks, is_blocked) = mpsc::channel();
    (adapter.spawn)(Box::pin(async move {
        blocks.send(()).unwrap();
        thread::sleep(Duration::MAX);
    }));
    is_blocked.recv().unwrap();

    let _first = adapter.polled_call();
    let (sender, wake_ups) = mpsc::channel();
    let waker = waker(Arc::new(WakeUps(sender)));
    let mut context = Context::from_waker(&waker);
    let mut call = (adapter.call)();
    assert!(call.poll_unpin(&mut context).is_pending());
    let _latest = adapter.polled_call();
    assert!(wake_ups.try_recv().is_err(), "a poll must wake no other call, or two would spin");

    println!("{READY}");
    wake_ups.recv().unwrap();
    assert!(call.poll_unpin(&mut context).is_ready());
}

fn await_after_a_lack_of_descriptors(adapter: &Adapter) {
    limit_descriptors(0);
    let mut call = adapter.polled_call();
    limit_descriptors(256);
    assert!((&mut call).now_or_never().is_none());
    println!("{READY}");
    block_on(call);
}

/// The worker has ended without a signal, and the program goes on with a handler of its own.
fn handle_two_interrupts(adapter: &Adapter) {
    drop(adapter.polled_call());
    let mut interrupts = Signals::new([async_signal::Signal::Int]).unwrap();
    println!("{READY}");
    for _ in 0..2 {
        kill_process(getpid(), Signal::INT).unwrap();
        block_on(interrupts.next());
        thread::sleep(DEBOUNCE * 6 / 5);
    }
}

fn count_threads(adapter: &Adapter) {
    let threads = || read_dir("/proc/self/task").unwrap().count();
    let before = threads();
    let _call = adapter.polled_call();
    println!("{READY}");
    assert_eq!(threads(), before);
}

impl Adapter {
    /// Returns a call that has been polled once, with a waker that does nothing.
    fn polled_call(&self) -> Call {
        let mut call = (self.call)();
        assert!(call.poll_unpin(&mut Context::from_waker(Waker::noop())).is_pending());
        call
    }
}

/// Reports each wake-up.
struct WakeUps(mpsc::Sender<()>);

impl ArcWake for WakeUps {
    fn wake_by_ref(this: &Arc<Self>) {
        _ = this.0.send(());
    }
}

fn limit_descriptors(limit: u64) {
    let limits = Rlimit { current: Some(limit), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limits).unwrap();
}
