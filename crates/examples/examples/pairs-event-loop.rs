//! A worker with pairs whose jobs run inside an event loop of your own. Start it in several
//! terminals.

use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::{env, pin::pin, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_smol::{BoxError, Config, JobOptions, discover_on, shutdown_signal};
use smol::Executor;

/// Wakes the loop from any thread. In your own loop, it might write to a pipe or post an event.
struct LoopWaker(mpsc::SyncSender<()>);

impl Wake for LoopWaker {
    fn wake(self: Arc<Self>) {
        _ = self.0.try_send(()); // if the channel is full, the loop wakes anyway
    }
}

fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let (sender, events) = mpsc::sync_channel(1);
    let waker = Waker::from(Arc::new(LoopWaker(sender)));
    let executor = Executor::new();
    let mut worker = pin!(executor.run(work(&executor)));
    loop {
        if let Poll::Ready(result) = worker.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        events.recv()?; // Wait for your own events here too, and handle them.
    }
}

/// Joins the group, and runs jobs until the worker has stopped.
async fn work(executor: &Executor<'_>) -> Result<(), BoxError> {
    let url = env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into());
    let redis = RedisRegistry::connect(url).await?;
    let config = Config::new("feed-reader", Duration::from_secs(5))?;
    let options = JobOptions::new(8, Duration::from_secs(2))?.with_guaranteed_time(&config)?;
    // With `discover_on`, the loop renews the lease. So if it hangs, other workers take over.
    let peers = discover_on(executor, redis, config).with_graceful_shutdown(shutdown_signal());
    let work = peers.run(async |lease| {
        let load = async |_| {
            let feeds = (0..6).filter(|&feed| lease.owns(feed));
            Ok::<_, BoxError>(feeds.map(|feed| (feed, ())).collect())
        };
        lease.run_jobs(&options, load, read_feed).await;
        Ok(())
    });
    work.await
}

async fn read_feed(feed: i64, (): ()) -> Result<(), BoxError> {
    println!("reads feed {feed}");
    Ok(())
}
