//! A balanced group in a `LeaseStore` of one's own, with a loop that reports loads and failures through the handle.
//!
//! `lease-store work NAME WEIGHT` is a worker. Its work fails while the file `NAME.broken` exists, and that of one
//! partition while `PARTITION.broken` does. `lease-store drain NAME` and `lease-store resume NAME` command a worker, and
//! `lease-store show` prints the group.

mod sqlite_registry;

use std::collections::BTreeMap;
use std::{env, error::Error, path::Path, time::Duration};

use n_and_i::partitions::{View, ViewReply, ViewRequest, WorkerView};
use n_and_i::placement::{Note, Summary};
use n_and_i::{Config, FailureReport, Group, Partitions, Registry};
use sqlite_registry::SqliteRegistry;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> Outcome {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let config = Config::new("store", Duration::from_secs(1))?.with_partitions(12)?;
    let registry = SqliteRegistry::open("workers.db")?;
    let arguments: Vec<_> = env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    smol::block_on(async {
        match arguments[..] {
            ["work", name, weight] => {
                work(registry, config.with_address(name)?.with_weight(weight.parse()?)?, name).await
            }
            ["drain", name] => command(&registry, config.group(), name, true).await,
            ["resume", name] => command(&registry, config.group(), name, false).await,
            ["show"] => show(&registry, config.group()).await,
            _ => {
                Err("usage: lease-store work NAME WEIGHT | drain NAME | resume NAME | show".into())
            }
        }
    })
}

async fn work(registry: SqliteRegistry, config: Config<Partitions>, name: &str) -> Outcome {
    let peers = n_and_i_smol::discover(registry, config);
    let handle = peers.handle();
    let is_broken = |name: &str| Path::new(&format!("{name}.broken")).exists();
    let mut failures = BTreeMap::<i32, FailureReport>::new();
    let work = peers.run(async move |lease| {
        while lease.is_live() {
            let fails = |partition: &i32| is_broken(name) || is_broken(&partition.to_string());
            failures.retain(|partition, _| lease.owns_partition(*partition) && fails(partition));
            for &partition in lease.partitions() {
                if !fails(&partition) {
                    handle.record_load(partition, if partition == 0 { 1000 } else { 100 });
                } else if let Some(report) = failures.get(&partition) {
                    report.restarted();
                    report.failed_again("disk 100% full; stopped");
                } else {
                    failures.insert(partition, handle.record_failure(partition, "disk full"));
                }
            }
            lease.pause(Duration::from_millis(100)).await;
        }
        Ok(())
    });
    work.await
}

async fn command(registry: &SqliteRegistry, group: &Group, name: &str, drain: bool) -> Outcome {
    let view = read(registry, group).await?;
    let worker = view.workers.iter().find(|it| address(it) == name).ok_or("no such worker")?.id;
    let command =
        ViewRequest::Command { era: view.era, expected: view.command_stamp, worker, drain };
    match registry.view(group, command).await? {
        ViewReply::Accepted { .. } => Ok(()),
        reply => Err(format!("refused: {reply:?}").into()),
    }
}

async fn show(registry: &SqliteRegistry, group: &Group) -> Outcome {
    println!("groups {:?}", registry.groups("").await?);
    let view = read(registry, group).await?;
    let summary = Summary::of(&view);
    for worker in &view.workers {
        println!("{} is {:?}", address(worker), worker.phase);
        println!("{} owns {} partitions", address(worker), worker.partitions.len());
    }
    if let Some(hottest) = summary.hottest.first().filter(|_| summary.is_planned) {
        println!("hottest {}", hottest.partition);
    }
    for (_, failing) in &summary.failing {
        println!("failing {}: {}", failing.partition, failing.error);
    }
    Ok(())
}

async fn read(registry: &SqliteRegistry, group: &Group) -> Outcome<Box<View>> {
    match registry.view(group, ViewRequest::Read).await? {
        ViewReply::View(view) => Ok(view),
        _ => Err("no such group".into()),
    }
}

fn address(worker: &WorkerView) -> String {
    worker.note.as_ref().and_then(|note| Note::decode(note.text()).address).unwrap_or_default()
}
