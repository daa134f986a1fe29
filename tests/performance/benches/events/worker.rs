//! A worker process. It prints its start time, and then a line for each finished job with its
//! start, its end and its tasks. A cancelled job prints nothing, so it counts as lost work.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use n_and_i::{Config, Lease, Partitions, boot_time};
use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{discover, shutdown_signal};
use tokio::time::sleep;

use crate::speed::sped_up;
use crate::{INTERVAL, TASKS};

const SHORT_JOB: Duration = Duration::from_millis(250);
const LONG_JOB: Duration = Duration::from_secs(3);

/// What a worker does with its tasks.
#[derive(Clone, Copy)]
pub(crate) enum Jobs {
    /// One [`SHORT_JOB`] after the other, each for all of the worker's tasks.
    Short,
    /// One [`LONG_JOB`] after the other for each task, out of step with the other tasks. So in a
    /// drain, a task idles from the end of its own job until the worker's last job has ended.
    Long,
}

impl Jobs {
    pub(crate) fn named(name: &str) -> Self {
        let jobs = [Self::Short, Self::Long].into_iter().find(|jobs| jobs.name() == name);
        jobs.unwrap_or_else(|| panic!("'{name}' is neither short-jobs nor long-jobs"))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Short => "short-jobs",
            Self::Long => "long-jobs",
        }
    }

    /// Works on the tasks that the worker `owns`, until the lease ends. Calls `after_job` with the
    /// tasks of each finished job.
    async fn run<S>(
        self,
        lease: &Lease<S>,
        owns: impl Fn(i32) -> bool,
        after_job: impl Fn(&[i32]),
    ) -> Result<(), Infallible> {
        let tasks: Vec<i32> = (0..TASKS).filter(|&task| owns(task)).collect();
        match self {
            Self::Short => repeat_job(lease, &tasks, SHORT_JOB, SHORT_JOB, &after_job).await,
            Self::Long => {
                // Jobs that begin together would also end together, and no task would idle in a
                // drain. So each task's first job has another length.
                let count = u32::try_from(tasks.len()).expect("there are few tasks");
                let loops = tasks.chunks(1).zip(1..).map(|(task, position)| {
                    repeat_job(lease, task, LONG_JOB * position / count, LONG_JOB, &after_job)
                });
                join_all(loops).await;
            }
        }
        Ok(())
    }
}

pub(crate) async fn run(url: &str, sharing: &str, jobs: Jobs) {
    let client = redis::Client::open(url).expect("a well-formed address");
    let registry = RedisRegistry::from_client(client);
    let config = Config::new(sharing, sped_up(INTERVAL)).expect("a good name");
    println!("{}", boot_time().as_nanos());
    let Ok(()) = if sharing == "pairs" {
        let peers = discover(registry, config).expect("a runtime");
        let peers = peers.with_graceful_shutdown(shutdown_signal());
        peers.run(async |lease| jobs.run(&lease, |task| lease.owns(task), |_| ()).await).await
    } else {
        let config = config.with_partitions(TASKS).expect("not too many");
        let config = if sharing == "load" { config.with_load_balancing() } else { config };
        let peers = discover(registry, config).expect("a runtime");
        let peers = peers.with_graceful_shutdown(shutdown_signal());
        let handle = peers.handle();
        // Every task has the same load, so that lost work is comparable between the groups.
        let record_load = |tasks: &[i32]| {
            for &task in tasks {
                handle.record_load(task, 1);
            }
        };
        let serve = async |lease: Lease<Partitions>| {
            jobs.run(&lease, |task| lease.owns_partition(task), record_load).await
        };
        peers.run(serve).await
    };
}

/// Runs jobs for `tasks` back to back while the lease is live, and prints each one.
async fn repeat_job<S>(
    lease: &Lease<S>,
    tasks: &[i32],
    first_length: Duration,
    later_length: Duration,
    after_job: &impl Fn(&[i32]),
) {
    let ids: Vec<String> = tasks.iter().map(i32::to_string).collect();
    let mut length = first_length;
    let mut begin = boot_time().as_nanos();
    while lease.is_live() {
        sleep(sped_up(length)).await;
        let end = boot_time().as_nanos();
        println!("{begin} {end} {}", ids.join(" "));
        after_job(tasks);
        begin = end;
        length = later_length;
    }
}
