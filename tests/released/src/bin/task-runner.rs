//! Runs one future for each line `ID URL` of the file `monitors`. Reloads only on demand, when the file has changed.

use std::{env, error::Error, fs, io, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, Handle, Reloader, Task, TaskSource, discover, shutdown_signal};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let redis = RedisRegistry::connect(env::var("REDIS_URL")?).await?;
    let config = Config::new("monitors", Duration::from_secs(1))?.with_partitions(12)?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
    let monitors = TaskSource::new(async move |partitions| load(&partitions))
        .with_period(Duration::from_secs(3600))?
        .with_timeout(Duration::from_secs(10))?;
    tokio::spawn(reload_on_change(monitors.reloader()));
    tokio::spawn(reload_first_key(monitors.reloader()));
    tokio::spawn(print_failures(peers.handle()));
    let work = peers.run_tasks(monitors, async move |task: Task<i64, String>| {
        if !task.value().starts_with("https://") {
            return Err(io::Error::other("not a URL"));
        }
        assert!(i64::from(task.partition()) == task.key() % 12 && task.token() > 0);
        let _run = Run::start(&task);
        while task.live().await {
            task.record_load(task.value().len());
            task.pause(Duration::from_millis(100)).await;
        }
        Ok(())
    });
    Ok(work.await?)
}

/// Prints the end of a run even if it is cancelled.
struct Run(String);

impl Run {
    fn start(task: &Task<i64, String>) -> Self {
        let line = format!("{} {}", task.key(), task.value());
        println!("starts {line}");
        Self(line)
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        println!("ends {}", self.0);
    }
}

fn load(partitions: &[i32]) -> io::Result<Vec<(i64, String)>> {
    let text = fs::read_to_string("monitors")?;
    let monitors = text.lines().filter_map(|line| {
        let (id, url) = line.split_once(' ')?;
        let id: i32 = id.parse().ok()?;
        partitions.contains(&(id % 12)).then(|| (i64::from(id), url.to_owned()))
    });
    Ok(monitors.collect())
}

async fn reload_first_key(reloader: Reloader<i64>) {
    while reloader.reload_key(&0).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
    println!("reloaded key 0");
}

async fn reload_on_change(reloader: Reloader<i64>) {
    let mut loaded = None;
    loop {
        let current = fs::read_to_string("monitors").ok();
        if current != loaded && reloader.reload().await.is_ok() {
            loaded = current;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn print_failures(handle: Handle) {
    loop {
        for failure in handle.status().failing.iter().filter(|failure| failure.count() > 1) {
            let task = failure.task().unwrap_or("-");
            println!("failing {task} in {}: {}", failure.partition(), failure.error());
        }
        sleep(Duration::from_millis(500)).await;
    }
}
