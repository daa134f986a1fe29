//! Which work can write late after a stall, as "Testing a fence" in `Scenario::rehearse` says.

use std::cell::RefCell;
use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::rc::Rc;

use futures_util::future::join;
use n_and_i::{Config, JobOptions, Pairs, Partitions, Peers, TaskSource};
use n_and_i_sim::{Fault, Faults, Member, Scenario, Sharing, Time};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::{INTERVAL, config};

type Outcome = Result<(), Infallible>;

/// Only a few stalls hit the owner and last until its successor writes.
const SEEDS: RangeInclusive<u64> = 1..=100;

/// Writes to one task without a fence.
#[derive(Clone)]
struct Writer {
    time: Time,
    /// The token of each write that has arrived.
    tokens: Rc<RefCell<Vec<i64>>>,
    /// The queue outside the loop, if the writes go through one.
    queue: Option<UnboundedSender<i64>>,
}

impl Writer {
    /// Sleeps between the caller's check of the lease and the write.
    async fn write(&self, token: i64) -> Outcome {
        if let Some(queue) = &self.queue {
            queue.send(token).unwrap();
        }
        self.time.sleep(INTERVAL / 5).await;
        if self.queue.is_none() {
            self.tokens.borrow_mut().push(token);
        }
        Ok(())
    }

    async fn write_while(&self, is_live: impl Fn() -> bool, token: i64) -> Outcome {
        while is_live() {
            self.write(token).await?;
        }
        Ok(())
    }
}

/// Returns whether a write arrives after one of the next owner.
fn writes_late<S: Sharing + 'static>(
    config: &Config<S>,
    seed: u64,
    has_queue: bool,
    run: impl AsyncFn(Peers<S>, Writer) -> Outcome + Copy + 'static,
) -> bool {
    let tokens = Rc::new(RefCell::new(Vec::new()));
    let scenario = Scenario::new(3, Faults::none().with(Fault::LongStall, 0.1)).with_intervals(100);
    let rehearsal = scenario.rehearse(config, seed, |Member { peers, time, .. }| {
        let (sender, mut queue) = unbounded_channel();
        let direct = Writer { time, tokens: Rc::clone(&tokens), queue: None };
        let writer = Writer { queue: has_queue.then_some(sender), ..direct.clone() };
        async move {
            let deliver = async {
                while let Some(token) = queue.recv().await {
                    let Ok(()) = direct.write(token).await;
                }
            };
            let (Ok(()), ()) = join(run(peers, writer), deliver).await;
        }
    });
    assert_eq!(rehearsal.violation, None, "{rehearsal}");
    let tokens = tokens.take();
    assert!(tokens.len() > 50, "only {} writes", tokens.len());
    !tokens.is_sorted()
}

#[track_caller]
fn assert_only_a_queue_writes_late<S: Sharing + 'static>(
    config: &Config<S>,
    run: impl AsyncFn(Peers<S>, Writer) -> Outcome + Copy + 'static,
) {
    let seed = SEEDS.into_iter().find(|&seed| writes_late(config, seed, true, run));
    let seed = seed.expect("the queue must deliver a late write");
    println!("the queue has delivered a late write with seed {seed}");
    assert!(!writes_late(config, seed, false, run), "the loop must cancel that write");
}

fn one_partition() -> Config<Partitions> {
    config().with_partitions(1).unwrap()
}

#[test]
#[ignore = "long search"]
fn under_next_the_work_itself_writes_late() {
    let run = async |mut peers: Peers<Pairs>, writer: Writer| {
        while let Some(change) = peers.next().await {
            if let Some(lease) = change.lease().filter(|lease| lease.owns(0)) {
                writer.write_while(|| lease.is_live(), lease.token()).await?;
            }
        }
        Ok(())
    };
    assert!(SEEDS.into_iter().any(|seed| writes_late(&config(), seed, false, run)));
}

#[test]
#[ignore = "long search"]
fn under_run_only_a_queue_writes_late() {
    assert_only_a_queue_writes_late(&config(), async |peers: Peers<Pairs>, writer: Writer| {
        let work = peers.run(async |lease| {
            writer.write_while(|| lease.owns(0) && lease.is_live(), lease.token()).await?;
            lease.ended().await;
            Ok(())
        });
        work.await
    });
}

#[test]
#[ignore = "long search"]
fn under_run_jobs_only_a_queue_writes_late() {
    assert_only_a_queue_writes_late(&config(), async |peers: Peers<Pairs>, writer: Writer| {
        let options = JobOptions::new(1, INTERVAL / 2).unwrap();
        let work = peers.run(async |lease| {
            let load =
                async |_| Ok::<_, Infallible>(Vec::from_iter(lease.owns(0).then_some((0, ()))));
            lease.run_jobs(&options, load, |_, ()| writer.write(lease.token())).await;
            Ok(())
        });
        work.await
    });
}

#[test]
#[ignore = "long search"]
fn under_run_each_only_a_queue_writes_late() {
    assert_only_a_queue_writes_late(&one_partition(), async |peers: Peers<_>, writer: Writer| {
        let work = peers.run_each(async |partition| {
            writer.write_while(|| partition.is_live(), partition.token()).await
        });
        work.await
    });
}

#[test]
#[ignore = "long search"]
fn under_run_singleton_only_a_queue_writes_late() {
    assert_only_a_queue_writes_late(&one_partition(), async |peers: Peers<_>, writer: Writer| {
        let work = peers.run_singleton(async |lease| {
            writer.write_while(|| lease.is_live(), lease.token()).await
        });
        work.await
    });
}

#[test]
#[ignore = "long search"]
fn under_run_tasks_only_a_queue_writes_late() {
    assert_only_a_queue_writes_late(&one_partition(), async |peers: Peers<_>, writer: Writer| {
        let source = TaskSource::new(async |_| Ok::<_, Infallible>([(0, ())]));
        let work = peers.run_tasks(source, async |task| {
            writer.write_while(|| task.is_live(), task.token()).await
        });
        work.await
    });
}
