//! Turns what the work has recorded into the placer's samples.

use n_and_i_core::Instant;
use n_and_i_core::placement::{Failing, Placer, Unit};

use super::failures::{Failure, Failures};
use super::load::{Load, Loads};

#[derive(Default)]
pub(crate) struct Sampler {
    sampled_at: Option<Instant>,
    /// Once the work has recorded a load, task counts are never used again.
    has_recorded: bool,
}

/// What has happened on the owned partitions since the previous sample.
pub(crate) struct Sample {
    unit: Unit,
    is_time: bool,
    loads: Vec<(u16, f64)>,
    failures: Vec<Failing>,
}

impl Sampler {
    pub(crate) fn take(
        &mut self,
        now: Instant,
        owned: &[i32],
        counters: &Loads,
        failures: &Failures,
    ) -> Sample {
        let elapsed = now.saturating_duration_since(self.sampled_at.replace(now).unwrap_or(now));
        let recorded = counters.take();
        self.has_recorded |= !recorded.is_empty();
        let measured = owned.iter().filter(|partition| !counters.is_expecting_tasks(**partition));
        let loads = measured.filter_map(|&partition| {
            let amount = if self.has_recorded {
                recorded.get(&partition).copied().unwrap_or(0.0)
            } else {
                counters.task_count(partition).unwrap_or(0).amount() * elapsed.as_secs_f64()
            };
            Some((u16::try_from(partition).ok()?, amount))
        });
        let failures = failures.snapshot(now);
        let failures = failures
            .chunk_by(|one, next| one.partition() == next.partition())
            .filter(|failures| owned.binary_search(&failures[0].partition()).is_ok())
            .filter_map(|failures| {
                summarize(failures, counters.task_count(failures[0].partition()))
            });
        Sample {
            unit: if self.has_recorded { Unit::Recorded } else { Unit::Tasks },
            is_time: counters.is_time(),
            loads: loads.collect(),
            failures: failures.collect(),
        }
    }
}

impl Sample {
    pub(crate) fn feed(self, now: Instant, placer: &mut Placer) {
        placer.set_records_time(self.is_time);
        placer.handle_sample(now, self.unit, self.loads, self.failures);
    }
}

/// Reports the worst failure of one partition. Failing tasks move the partition only if they are the majority.
fn summarize(failures: &[Failure], task_count: Option<usize>) -> Option<Failing> {
    let worst = failures.iter().max_by_key(|failure| failure.count())?;
    let error = match worst.task() {
        Some(task) => &format!("task {task}: {}", worst.error()),
        None => worst.error(),
    };
    let mut failing = Failing::new(u16::try_from(worst.partition()).ok()?, worst.count(), error);
    let threshold = worst.count().min(Failing::PERSISTENT);
    let mut counted: Vec<_> =
        failures.iter().filter(|it| !it.is_bad_input && it.count() >= threshold).collect();
    let is_whole = |failures: &[&Failure]| {
        failures.iter().any(|failure| failure.task().is_none())
            || task_count.is_some_and(|count| 2 * failures.len() > count)
    };
    failing.is_partial = !is_whole(&counted);
    failing.onset = counted.iter().map(|failure| failure.onset).max().unwrap_or_default();
    counted.retain(|failure| !failure.is_running);
    failing.is_running = !failing.is_partial && !is_whole(&counted);
    Some(failing)
}
