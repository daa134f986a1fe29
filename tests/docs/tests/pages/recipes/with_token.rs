//! `with_token` adapts code that takes a `CancellationToken` to each of the four loops.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use n_and_i::{Handle, TaskSource};
use n_and_i_test_support::paused::{block, join, pairs, partitions, pass};
use n_and_i_test_support::{Log, Server};
use tokio::task::{JoinHandle, LocalSet, spawn_local};

include!("with_token/snippet.rs");

type Outcome = Result<(), &'static str>;

#[derive(Clone, Copy, Debug)]
enum Consumer {
    Run,
    RunEach,
    RunSingleton,
    RunTasks,
}

impl Consumer {
    /// Runs `scenario` with each loop.
    async fn try_each(scenario: impl AsyncFn(Self)) {
        for consumer in [Self::Run, Self::RunEach, Self::RunSingleton, Self::RunTasks] {
            println!("{consumer:?}");
            LocalSet::new().run_until(scenario(consumer)).await;
        }
    }

    /// Starts a worker of a group that has one task.
    fn start(self, server: &Server, service: Service) -> (Handle, JoinHandle<Outcome>) {
        let work = move |token| service.work(token);
        if let Self::Run = self {
            let peers = join(server.link(), pairs("feeds"));
            let handle = peers.handle();
            let run = peers.run(async move |lease| with_token(lease.ended(), work.clone()).await);
            return (handle, spawn_local(run));
        }
        let peers = join(server.link(), partitions(1));
        let handle = peers.handle();
        let consumer_loop = match self {
            Self::RunEach => {
                spawn_local(peers.run_each(|partition| with_token(partition.ended(), work)))
            }
            Self::RunSingleton => {
                spawn_local(peers.run_singleton(|lease| with_token(lease.ended(), work)))
            }
            _ => {
                let source = TaskSource::new(async |_| Ok::<_, Infallible>([(0, ())]));
                spawn_local(peers.run_tasks(source, |task| with_token(task.ended(), work)))
            }
        };
        (handle, consumer_loop)
    }
}

/// Code that was written for a token, and knows nothing of leases.
#[derive(Clone, Default)]
struct Service {
    fault: Option<Fault>,
    /// What all replicas have done.
    steps: Arc<Mutex<Vec<&'static str>>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    AtTheStart,
    InTheFinalSave,
}

impl Service {
    fn with(fault: Fault) -> Self {
        Self { fault: Some(fault), ..Self::default() }
    }

    async fn work(self, token: CancellationToken) -> Outcome {
        self.record("starts");
        if self.fault == Some(Fault::AtTheStart) {
            return Err("wrong password");
        }
        let child = tokio::spawn({
            let service = self.clone();
            let token = token.clone();
            async move {
                token.cancelled().await;
                service.record("child stops");
            }
        });
        token.cancelled().await;
        child.await.unwrap();
        pass(2.0).await;
        if self.fault == Some(Fault::InTheFinalSave) {
            return Err("disk full");
        }
        self.record("saves");
        Ok(())
    }

    fn record(&self, step: &'static str) {
        self.steps.lock().unwrap().push(step);
    }

    fn steps(&self) -> Vec<&'static str> {
        self.steps.lock().unwrap().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn the_final_save_finishes_before_the_replacement_starts() {
    Consumer::try_each(async |consumer| {
        let server = Server::new();
        let service = Service::default();
        let (old, old_loop) = consumer.start(&server, service.clone());
        pass(30.0).await;
        consumer.start(&server, service.clone());
        pass(1.0).await;
        old.shutdown();
        assert_eq!(old_loop.await.unwrap(), Ok(()));
        pass(30.0).await;
        assert_eq!(service.steps(), ["starts", "child stops", "saves", "starts"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_error_of_the_final_save_is_returned() {
    Consumer::try_each(async |consumer| {
        let service = Service::with(Fault::InTheFinalSave);
        let (handle, consumer_loop) = consumer.start(&Server::new(), service);
        pass(30.0).await;
        handle.shutdown();
        assert_eq!(consumer_loop.await.unwrap(), Err("disk full"));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_error_is_reported_while_the_lease_is_live() {
    Consumer::try_each(async |consumer| {
        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());
        let (_, consumer_loop) = consumer.start(&Server::new(), Service::with(Fault::AtTheStart));
        pass(30.0).await;
        let warning = match consumer {
            Consumer::Run => {
                assert!(consumer_loop.is_finished());
                assert_eq!(consumer_loop.await.unwrap(), Err("wrong password"));
                return;
            }
            Consumer::RunEach | Consumer::RunSingleton => "work failed",
            Consumer::RunTasks => "task failed",
        };
        assert_eq!(log.find(warning).expect(warning).fields["error"], "wrong password");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_spawned_child_stops_if_the_work_is_dropped_after_a_freeze() {
    Consumer::try_each(async |consumer| {
        let service = Service::default();
        consumer.start(&Server::new(), service.clone());
        pass(30.0).await;
        block(15.0);
        pass(60.0).await;
        // The work has never seen the end of its lease, or it would have saved.
        assert_eq!(service.steps()[..3], ["starts", "child stops", "starts"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn each_start_of_the_work_gets_the_current_pair() {
    let page = include_str!("../../../../../docs/guides/existing-service.md");
    assert!(page.contains("|token| your_work(lease.i(), lease.n(), token)"));

    let server = Server::new();
    let running = Mutex::new(BTreeSet::new());
    let your_work = async |i: i64, n: i64, token: CancellationToken| {
        running.lock().unwrap().insert((i, n));
        token.cancelled().await;
        running.lock().unwrap().remove(&(i, n));
        Outcome::Ok(())
    };
    let worker = async |delay| {
        pass(delay).await;
        let peers = join(server.link(), pairs("feeds"));
        let work = peers.run(async |lease| {
            with_token(lease.ended(), |token| your_work(lease.i(), lease.n(), token)).await
        });
        work.await
    };
    let check = async {
        pass(50.0).await;
        assert_eq!(*running.lock().unwrap(), [(0, 1)].into());
        pass(60.0).await;
        assert_eq!(*running.lock().unwrap(), [(0, 2), (1, 2)].into());
    };
    tokio::select! {
        () = check => {}
        ended = worker(0.0) => panic!("the first worker ended: {ended:?}"),
        ended = worker(60.0) => panic!("the second worker ended: {ended:?}"),
    }
}
