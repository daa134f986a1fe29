//! Captures fred's warnings and errors, which go to `log` instead of `tracing`.

use std::cell::RefCell;
use std::sync::Once;

use log::{Level, LevelFilter, Log, Metadata, Record};

thread_local! {
    /// A test on a current-thread runtime finds only its own warnings here.
    static WARNINGS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Starts to record, for the rest of the process.
pub(crate) fn record() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        log::set_logger(&Recorder).expect("the only logger");
        log::set_max_level(LevelFilter::Warn);
    });
}

/// Removes and returns what this thread has logged.
pub(crate) fn of_this_thread() -> Vec<String> {
    WARNINGS.take()
}

struct Recorder;

impl Log for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record<'_>) {
        WARNINGS.with_borrow_mut(|warnings| warnings.push(record.args().to_string()));
    }

    fn flush(&self) {}
}
