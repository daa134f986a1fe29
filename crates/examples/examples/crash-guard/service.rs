//! Eight tasks, each of which runs under the guard.

use std::{convert::Infallible, env, error::Error, io, path::Path, process, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::tasks::{Task, TaskSource};
use n_and_i_tokio::{Config, discover, shutdown_signal};

use crate::guard::CrashGuard;

/// Runs a worker until the shutdown signal.
pub(crate) async fn run() -> Result<(), Box<dyn Error>> {
    let directory = env::var_os("GUARD_DIRECTORY").ok_or("GUARD_DIRECTORY is not set")?;
    let guard = &CrashGuard::open(Path::new(&directory))?;

    let url = env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into());
    let redis = RedisRegistry::connect(url).await?;
    // A short interval shows changes quickly. In production, use 5 seconds.
    let config = Config::new("crash-guard", Duration::from_secs(1))?.with_partitions(4)?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
    let tasks = TaskSource::new(async |_| Ok::<_, Infallible>((0..8).map(|id| (id, ()))));
    let work = peers.run_tasks(tasks, async move |task: Task<i64>| {
        // The `?` fails the task if the guard holds it back.
        guard.run(task.key(), serve(&task)).await?
    });
    Ok(work.await?)
}

async fn serve(task: &Task<i64>) -> io::Result<()> {
    while task.is_live() {
        simulate_faults(*task.key());
        println!("serves task {}", task.key());
        task.pause(Duration::from_secs(60)).await;
    }
    Ok(())
}

/// Stands in for a bug that only one task's input triggers, such as a stack overflow in a parser.
fn simulate_faults(id: i64) {
    let is_named_by = |variable| env::var(variable) == Ok(id.to_string());
    if is_named_by("ABORTING_TASK") {
        println!("aborts in task {id}");
        process::abort();
    }
    assert!(!is_named_by("PANICKING_TASK"), "panics in task {id}");
}
