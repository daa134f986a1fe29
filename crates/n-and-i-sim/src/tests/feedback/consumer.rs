//! The code of a simulated service. It uses only the public interface.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use futures_lite::future::or;
use n_and_i::{FailureReport, Handle, Partition, Partitions, Peers, Task, TaskSource};

use super::case::{Style, Unit};
use super::site::{Key, SharedSite, TASKS_PER_PARTITION};
use crate::rehearsal::Time;

type Outcome = Result<(), &'static str>;

/// One process's access to the site.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) site: SharedSite,
    pub(super) host: usize,
}

impl Service {
    pub(super) async fn run(self, peers: Peers<Partitions>, time: Time) {
        let handle = peers.handle();
        let style = self.site.lock().case.style;
        let service = self.clone();
        let serve = async {
            let result = if style == Style::RunTasks {
                peers.run_tasks(self.source(), move |task| service.serve_task(task)).await
            } else {
                peers.run_each(move |partition| service.serve_partition(partition)).await
            };
            // Ignore the result, because injected failures may also strike during a shutdown.
            result.ok();
        };
        or(serve, self.tick(&handle, &time, style)).await;
    }

    /// Does the work of all partitions once per second, which is much cheaper than a timer for
    /// each.
    async fn tick(&self, handle: &Handle, time: &Time, style: Style) {
        let mut program = Program::default();
        let unit = self.site.lock().case.unit;
        loop {
            // Wake in the middle of the next second. Clock drift then cannot give one second of the
            // history two turns of a worker, or none.
            let past = Duration::from_nanos(time.true_time().subsec_nanos().into());
            time.sleep(Duration::from_millis(1_500).saturating_sub(past)).await;
            let loads = self.site.lock().work(self.host, handle.status().partitions);
            for (partition, load) in loads {
                if unit == Unit::TimeSpent {
                    handle.record_load(partition.into(), Duration::from_secs_f64(100.0 * load));
                } else {
                    handle.record_load(partition.into(), load);
                }
            }
            if style == Style::Program {
                program.supervise(self, handle);
            }
        }
    }

    fn source(&self) -> TaskSource<i64, Key> {
        let Self { site, host } = self.clone();
        let source = TaskSource::new(move |partitions: Vec<i32>| {
            let site = site.lock();
            if site.load_fails(host, &partitions) {
                return ready(Err("the load failed"));
            }
            let busy = partitions.into_iter().filter(|number| site.shard(*number).mean > 0.0);
            let keys = busy.flat_map(|number| {
                (0..TASKS_PER_PARTITION).map(move |task| (u16::try_from(number).unwrap(), task))
            });
            let id =
                |key: Key| i64::from(key.0) + i64::from(key.1) * i64::from(site.case.partitions);
            ready(Ok(keys.map(|key| (id(key), key)).collect::<Vec<_>>()))
        });
        source.with_period(Duration::from_secs(30)).unwrap()
    }

    async fn serve_task(self, task: Task<i64, Key>) -> Outcome {
        self.serve(*task.value(), task.ended()).await
    }

    async fn serve_partition(self, partition: Partition) -> Outcome {
        self.serve((partition.number().try_into().unwrap(), 0), partition.ended()).await
    }

    async fn serve(&self, key: Key, ended: impl Future<Output = ()>) -> Outcome {
        let failure = self.site.lock().begin(self.host, key);
        let _running = Running(self, key);
        let finish = async {
            ended.await;
            Ok(())
        };
        or(finish, async { failure.await.map_err(|_| "the work failed") }).await
    }
}

struct Running<'a>(&'a Service, Key);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.site.lock().hosts[self.0.host].runs.remove(&self.1);
    }
}

/// Restarts a program with backoff, and reports each crash as a failure of all its partitions.
#[derive(Default)]
struct Program {
    starts_at: u64,
    backoff: u64,
    crashes: u32,
    reports: BTreeMap<i32, FailureReport>,
}

impl Program {
    fn supervise(&mut self, service: &Service, handle: &Handle) {
        let mut site = service.site.lock();
        let now = site.now;
        let fails_after = site.case.fails_after;
        let is_poisoned = site.is_poisoned(service.host);
        let host = &mut site.hosts[service.host];
        self.reports.retain(|partition, _| host.owned.binary_search(partition).is_ok());
        if host.is_down && now >= self.starts_at {
            host.is_down = false;
            self.reports.values().for_each(FailureReport::restarted);
        }
        if !host.is_down && is_poisoned && now >= self.starts_at + fails_after {
            host.is_down = true;
            self.backoff =
                if now < self.starts_at + 10 { (2 * self.backoff).clamp(1, 30) } else { 1 };
            self.starts_at = now + self.backoff;
            self.crashes = if self.backoff > 1 { self.crashes + 1 } else { 1 };
            self.reports.values().for_each(|report| report.failed_again("crashed"));
        }
        // A partition that arrives during a crash loop inherits the count, as it does under `exec`.
        for &partition in host.owned.iter().filter(|_| host.is_down) {
            self.reports.entry(partition).or_insert_with(|| {
                let report = handle.record_failure(partition, "crashed");
                (1..self.crashes.min(10)).for_each(|_| report.failed_again("crashed"));
                report
            });
        }
    }
}
