//! The driver wakes an idle `Peers::run_jobs`, to tell it from a loop that stands still.

use std::cell::Cell;
use std::convert::Infallible;
use std::fmt::Debug;
use std::pin::pin;

use n_and_i::{JobOptions, MemoryRegistry, discover};
use shuttle::future::spawn_local as spawn;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::clock::{Clock, TICK, ends_within, ticks};
use crate::group::{partitions, server_time};
use crate::search::{always, expect, search};

/// The minute after which the driver warns, and ten intervals.
const PAST_THE_LIMIT: u32 = 1_400;

thread_local! {
    /// How often `lease is not read` was logged.
    static WARNINGS: Cell<u32> = const { Cell::new(0) };
}

#[test]
fn an_idle_loop_of_jobs_gets_no_warning_until_it_stands_still() {
    // For all threads, because `tracing` remembers an event as disabled if a parallel test without
    // a subscriber reaches it first.
    tracing::subscriber::set_global_default(WarningCounter).unwrap();
    search(40, unread);
}

async fn unread() {
    WARNINGS.set(0);
    let (peers, driver) = discover(MemoryRegistry::with_clock(server_time), Clock, partitions());
    spawn(driver);
    let handle = peers.handle();
    // The period outlasts the scenario. So after the first load, only the driver wakes the loop, and
    // no timer makes up for a lost wake-up.
    let options = JobOptions::new(1, TICK).unwrap().with_period(TICK * 100_000).unwrap();
    let load = async |_, _| Ok::<Vec<(i32, ())>, Infallible>(Vec::new());
    let job = async |_, (), _| Ok::<_, Infallible>(());
    let mut jobs = pin!(peers.run_jobs(&options, load, job));

    ends_within(PAST_THE_LIMIT, &mut jobs).await;
    always(WARNINGS.get() == 0, "an idle loop gets no warning");

    ticks(PAST_THE_LIMIT).await;
    expect(WARNINGS.get() == 1, "a loop that is not polled gets one warning");

    handle.shutdown();
    jobs.await;
    ticks(100).await;
}

/// Counts into [`WARNINGS`].
struct WarningCounter;

impl Subscriber for WarningCounter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "n_and_i" && *metadata.level() == tracing::Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" && format!("{value:?}") == "lease is not read" {
                WARNINGS.set(WARNINGS.get() + 1);
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
