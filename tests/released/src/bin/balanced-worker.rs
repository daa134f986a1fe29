//! A worker that balances by load: `balanced-worker URL NAME WEIGHT INTERVAL_MILLIS`, with a URL of Redis or PostgreSQL.
//!
//! Its work fails while the file `NAME.broken` exists. It is drained while `NAME.drain` exists.
//! Times in the output are nanoseconds since boot, so the output of several processes can be merged.

use std::{env, error::Error, io, path::Path, time::Duration};

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::placement::{Note, Summary};
use n_and_i::{Group, Registry, boot_time};
use n_and_i_postgres::{PostgresRegistry, sqlx::PgPool};
use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, Handle, Partition, Partitions, discover, shutdown_signal};
use tokio::time::sleep;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [url, name, weight, interval] = &arguments[..] else {
        return Err("usage: balanced-worker URL NAME WEIGHT INTERVAL_MILLIS".into());
    };
    let config = Config::new("balanced", Duration::from_millis(interval.parse()?))?
        .with_partitions(12)?
        .with_address(name)?
        .with_load_balancing()
        .with_weight(weight.parse()?)?;
    if url.starts_with("redis") {
        run(RedisRegistry::connect(url.as_str()).await?, config, name).await
    } else {
        run(PostgresRegistry::connect(&PgPool::connect_lazy(url)?).await?, config, name).await
    }
}

async fn run(
    registry: impl Registry + Clone,
    config: Config<Partitions>,
    name: &str,
) -> Result<(), Box<dyn Error>> {
    tokio::spawn(watch_group(registry.clone(), config.group().clone()));
    let peers = discover(registry, config)?.with_graceful_shutdown(shutdown_signal());
    tokio::spawn(follow_drain_file(peers.handle(), format!("{name}.drain")));
    let broken = &format!("{name}.broken");
    Ok(peers.run_each(async move |partition| work(partition, broken).await).await?)
}

/// Prints `job PARTITION TOKEN START END`. The worker owned the partition for all of that time, even if it was stalled.
async fn work(partition: Partition, broken: &str) -> io::Result<()> {
    while partition.live().await {
        if Path::new(broken).exists() {
            return Err(io::Error::other("disk full"));
        }
        let (token, start) = (partition.token(), boot_time().as_nanos());
        sleep(Duration::from_millis(100)).await;
        let end = boot_time().as_nanos();
        if partition.may_finish() {
            println!("job {} {token} {start} {end}", partition.number());
        }
        partition.record_load(Duration::from_millis(100));
    }
    Ok(())
}

async fn follow_drain_file(handle: Handle, file: String) {
    loop {
        if !Path::new(&file).exists() {
            handle.resume();
        } else if let Err(error) = handle.drain() {
            eprintln!("not drained: {error}");
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Prints `group TIME IS_PLANNED`, and `NAME:WEIGHT:LOAD:OWNS_ITS_PART:PARTITION_COUNT` for each worker.
async fn watch_group(registry: impl Registry, group: Group) {
    loop {
        sleep(Duration::from_millis(250)).await;
        let time = boot_time().as_nanos();
        let Ok(ViewReply::View(view)) = registry.view(&group, ViewRequest::Read).await else {
            continue;
        };
        let summary = Summary::of(&view);
        let mut line = format!("group {time} {}", summary.is_planned);
        for worker in &summary.workers {
            let stored = view.workers.iter().find(|it| it.id == worker.id).unwrap();
            let address = stored.note.as_ref().and_then(|note| Note::decode(note.text()).address);
            let owns_its_part = worker.planned.clone().unwrap_or_default() == stored.partitions;
            line += &format!(
                " {}:{}:{}:{owns_its_part}:{}",
                address.unwrap_or_default(),
                worker.weight.unwrap_or(0),
                worker.load,
                stored.partitions.len()
            );
        }
        println!("{line}");
    }
}
