// A worker with concurrent jobs, as a user would write it: they borrow its state, and can fail.
// `.ci/outside` builds it below `run_jobs` from the guide to pairs, which also imports `Lease`.

use std::collections::BTreeMap;
use std::{error::Error, io, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, discover, shutdown_signal};
use tokio::time::timeout;

struct Reader {
    urls: BTreeMap<i64, String>,
}

impl Reader {
    async fn read_feeds(&self, lease: &Lease) {
        let feeds = self.urls.iter().filter(|(id, _)| lease.owns(**id));
        let jobs = feeds.map(async |(id, url)| {
            if let Err(error) = self.fetch(url).await {
                eprintln!("cannot fetch feed {id}: {error}");
            }
        });
        run_jobs(lease, jobs).await;
    }

    async fn fetch(&self, url: &str) -> io::Result<()> {
        let request = async { Err(io::Error::other(format!("{url} is gone"))) };
        timeout(Duration::from_secs(10), request).await?
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let reader = Reader { urls: BTreeMap::from([(1, "https://example.com/a.xml".into())]) };
    let redis = RedisRegistry::connect("redis://127.0.0.1").await?;
    let config = Config::new("feed-reader", Duration::from_secs(5))?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
    let work = peers.run(async |lease| {
        while lease.is_live() {
            reader.read_feeds(&lease).await;
            lease.pause(Duration::from_secs(1)).await;
        }
        Ok(())
    });
    work.await
}
