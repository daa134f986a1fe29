//! Notes and views on a real server.

mod blocking;
mod changes;
mod damage;

use std::time::Duration;

use n_and_i::partitions::{Answer, Note, Proposal, Request, Says, View, ViewReply, ViewRequest};
use n_and_i::scripts::{self, Call, Client};
use n_and_i::{Group, LeaseStore, RegistrationError, WorkerId};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;
use redis::Connection;

use crate::echoes::{self, eval_command};
use crate::previous::{Previous, Version};

fn group() -> Group {
    super::group("viewed", Duration::from_secs(600), Some(12))
}

/// Sends lease requests through the current script, or through that of the last release.
struct Workers {
    connection: Connection,
    /// The hash of the lease script.
    script: String,
    request: Request,
}

impl Workers {
    /// Starts a group in which worker 0 owns every partition.
    fn start(server: &RedisServer) -> Self {
        Self::of(Version::Current, server)
    }

    /// Like [`start`](Self::start), with this version of the lease script.
    fn of(version: Version, server: &RedisServer) -> Self {
        let request = Request::new(WorkerId::from_u128(0), Says::Stays);
        let text = version.script(&Call::lease(&group(), &request));
        let mut workers = Self {
            connection: server.client().get_connection().unwrap(),
            script: server.command(&["SCRIPT", "LOAD", text]),
            request,
        };
        let Answer::NewEra { era, number, .. } = workers.send(0, Says::Stays) else {
            panic!("no era")
        };
        (workers.request.era, workers.request.over) = (Some(era), number);
        workers.send(0, Says::Stays);
        workers
    }

    fn send(&mut self, worker: u128, says: Says) -> Answer {
        (self.request.worker, self.request.says) = (WorkerId::from_u128(worker), says);
        self.request.number += 1;
        let call = Call::lease(&group(), &self.request);
        let mut command = redis::cmd("EVALSHA");
        command.arg(&self.script).arg(1).arg(&call.key).arg(&call.arguments);
        scripts::parse_lease(&echoes::query(command, &mut self.connection).unwrap()).unwrap()
    }

    /// Runs the call's current script.
    fn eval(&mut self, call: &Call) -> String {
        echoes::query(eval_command(call.script.text, call), &mut self.connection).unwrap()
    }
}

async fn publish(registry: &RedisRegistry, worker: u128, text: &str) {
    let (worker, note) = (WorkerId::from_u128(worker), Note::new(1, text).unwrap());
    let reply = registry.execute_view(&group(), ViewRequest::Publish { worker, note }).await;
    assert_eq!(reply.unwrap(), ViewReply::Published { note: 1 });
}

async fn read(registry: &RedisRegistry) -> View {
    // A reader does not know the group's interval or partition count, so only the name matches.
    let named = super::group("viewed", Duration::from_secs(30), None);
    let reply = registry.execute_view(&named, ViewRequest::Read).await;
    let Ok(ViewReply::View(view)) = reply else { panic!("{reply:?}") };
    *view
}

fn notes(view: &View) -> Vec<Option<&str>> {
    view.workers.iter().map(|worker| worker.note.as_ref().map(Note::text)).collect()
}

fn user(server: &RedisServer, name: &str, commands: &[&str]) -> RedisRegistry {
    let rules = ["ACL", "SETUSER", name, "on", ">secret", "~{viewed}:*", "-@all"];
    server.command::<String>(&[&rules, commands].concat());
    let url = format!("redis://{name}:secret@127.0.0.1:{}", server.port());
    RedisRegistry::from_client(redis::Client::open(url).unwrap())
}

#[tokio::test]
async fn notes_of_workers_that_left_are_deleted_without_extra_acl_permissions() {
    let server = RedisServer::start();
    let registry = user(&server, "worker", &super::refusals::PARTITIONS);
    let mut workers = Workers::start(&server);
    let mut plan = 0;
    for worker in 1..=200 {
        workers.send(worker, Says::Stays);
        publish(&registry, worker, "10.0.0.7:8080").await;
        let parts = vec![(WorkerId::from_u128(worker), "0-3".into())];
        let proposal = Proposal::new(plan, String::new(), None, parts).unwrap();
        let reply = registry.execute_view(&group(), ViewRequest::Propose(proposal)).await;
        let Ok(ViewReply::Accepted { stamp }) = reply else { panic!("{reply:?}") };
        plan = stamp;
        if worker > 20 {
            workers.send(worker, Says::Leaves);
        }
    }
    let fields: Vec<String> = server.command(&["HKEYS", "{viewed}:guard"]);
    for kind in ['n', 'p', 'v'] {
        let count = fields.iter().filter(|field| field.starts_with(&format!("{kind}0"))).count();
        assert_eq!(count, 20, "{fields:?}");
    }
    let reader = user(&server, "reader", &["+eval", "+evalsha", "+time", "+hmget"]);
    let view = read(&reader).await;
    assert_eq!(notes(&view), [&[None][..], &[Some("10.0.0.7:8080"); 20]].concat());
    assert_eq!(view.workers[0].partitions.to_string(), "0-11");
}

/// A load report does not change the view's version, so nothing else creates the field `stamp`.
#[tokio::test]
async fn the_note_of_a_worker_that_left_is_deleted_even_if_it_only_reported_loads() {
    for version in Version::BOTH {
        let server = RedisServer::start();
        let registry = RedisRegistry::from_client(server.client());
        let mut workers = Workers::of(version, &server);
        let worker = WorkerId::from_u128(1);
        let fields = || {
            let [receipt, note] = ['v', 'n'].map(|kind| format!("{kind}{worker}"));
            server.command::<Vec<Option<String>>>(&["HMGET", "{viewed}:guard", &receipt, &note])
        };
        workers.send(1, Says::Stays);
        let report = ViewRequest::Report { worker, note: Note::new(1, "load").unwrap() };
        registry.execute_view(&group(), report).await.unwrap();
        assert!(fields().iter().all(Option::is_some), "{:?}", fields());
        workers.send(1, Says::Leaves);
        assert_eq!(fields(), [None, None], "{version:?}");
    }
}

#[tokio::test]
async fn the_view_scripts_of_both_versions_keep_each_others_notes() {
    let server = RedisServer::start();
    let current = RedisRegistry::from_client(server.client());
    let previous = Previous::connect(&server).await;
    let mut workers = Workers::of(Version::Previous, &server);
    for id in 0..30 {
        workers.send(id, Says::Stays);
        let worker = WorkerId::from_u128(id);
        // The last note is a delayed duplicate, which only the receipt reveals.
        for (turn, number) in (id..).zip([1, 2, 1]) {
            let note = Note::new(number, format!("note {number}")).unwrap();
            let request = ViewRequest::Publish { worker, note };
            let reply = match turn % 3 {
                0 => previous.execute_view(&group(), request).await,
                _ => current.execute_view(&group(), request).await,
            };
            let stored = if turn == id { 1 } else { 2 };
            assert_eq!(reply.unwrap(), ViewReply::Published { note: stored });
        }
        let Answer::Renewed(renewed) = workers.send(id, Says::Stays) else { panic!("no renewal") };
        assert_eq!(renewed.note, 2);
    }
    assert_eq!(notes(&read(&current).await), [Some("note 2"); 30]);
}

#[tokio::test]
async fn long_notes_are_read_one_page_at_a_time() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let (mut workers, text) = (Workers::start(&server), "x".repeat(Note::MAX_LEN));
    for worker in 0..5 {
        workers.send(worker, Says::Stays);
        publish(&registry, worker, &text).await;
    }
    let before = server.calls("evalsha");
    assert_eq!(notes(&read(&registry).await), [Some(text.as_str()); 5]);
    assert_eq!(server.calls("evalsha") - before, 5);
}

/// A reader that changes the group after the first page.
struct Interrupted(Workers, Option<fn(&mut Workers)>);

impl Client for Interrupted {
    async fn run(
        &mut self,
        _: &'static str,
        _: &'static str,
        call: &Call,
    ) -> Result<scripts::Answer, RegistrationError> {
        let page = self.0.eval(call);
        if let Some(change) = self.1.take() {
            change(&mut self.0);
        }
        Ok(scripts::Answer::Text(page))
    }
}

/// Reads a group of 150 workers in which every partition is free.
async fn read_during(change: fn(&mut Workers)) -> Result<ViewReply, RegistrationError> {
    let server = RedisServer::start();
    let mut workers = Workers::start(&server);
    for worker in 1..=150 {
        workers.send(worker, Says::Stays);
    }
    workers.request.returns = "0-11".parse().unwrap();
    workers.send(0, Says::Leaves);
    scripts::view(&mut Interrupted(workers, Some(change)), &group(), &ViewRequest::Read).await
}

#[tokio::test]
async fn a_change_between_pages_lists_each_worker_and_partition_once() {
    let reply = read_during(|workers| {
        workers.send(3, Says::Leaves);
        workers.request.had = std::mem::take(&mut workers.request.returns);
        workers.send(4, Says::Claims);
    });
    let Ok(ViewReply::View(view)) = reply.await else { panic!("no view") };
    let mut ids: Vec<_> = view.workers.iter().map(|worker| worker.id.as_u128()).collect();
    ids.sort_unstable();
    assert_eq!(ids, (1..=150).filter(|id| *id != 3).collect::<Vec<_>>());
    assert_eq!((view.workers[4].partitions.len(), view.free.len()), (12, 0));
}

#[tokio::test]
async fn data_loss_between_pages_fails_the_read() {
    let reply = read_during(|workers| {
        redis::cmd("FLUSHALL").exec(&mut workers.connection).unwrap();
        workers.send(1, Says::Stays);
    });
    assert!(matches!(reply.await, Err(RegistrationError::NotExecuted(_))));
}

#[tokio::test]
async fn the_view_marks_a_worker_silent_if_only_other_workers_keep_renewing() {
    let server = RedisServer::start();
    let mut workers = Workers::start(&server);
    for _ in 0..20 {
        workers.send(1, Says::Stays);
    }
    let view = read(&RedisRegistry::from_client(server.client())).await;
    assert_eq!([view.workers[0].is_silent, view.workers[1].is_silent], [true, false]);
}

#[tokio::test]
async fn frequent_polls_by_one_worker_do_not_make_the_view_mark_a_healthy_one_silent() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let mut workers = Workers::start(&server);
    workers.send(1, Says::Stays);
    publish(&registry, 1, "address=10.0.0.7:8080").await;
    // A healthy member renews before another worker has polled 64 times, so it is not silent yet.
    for _ in 0..64 {
        workers.send(1, Says::Stays);
    }
    assert!(!read(&registry).await.workers[0].is_silent);

    // The polls still count right after the grant that ends them.
    workers.request.returns = "0-5".parse().unwrap();
    workers.send(0, Says::Stays);
    workers.request.returns = "".parse().unwrap();
    for is_silent in [false, true] {
        for _ in 0..64 {
            workers.send(1, Says::Stays);
        }
        let view = read(&registry).await;
        assert_eq!((view.workers[0].is_silent, view.workers[1].partitions.len()), (is_silent, 6));
    }
}

/// A group that falls back to sharing by count keeps the parts of its last plan in the registry.
#[tokio::test]
async fn a_stale_placement_plan_does_not_keep_the_view_from_marking_a_worker_silent() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let mut workers = Workers::start(&server);
    // With more members than partitions, the last one has its share by count, which is nothing.
    for worker in 1..=12 {
        workers.send(worker, Says::Stays);
    }
    publish(&registry, 12, "address=10.0.0.7:8080").await;
    // This many answers are too many for the ordinary polls of the others, but not for eager ones.
    for _ in 0..230 {
        workers.send(12, Says::Stays);
    }
    // A token near the clock would count as a wait that has just ended, so get one far from it.
    workers.request.token = 1 << 50;
    workers.request.number += 1;
    registry.execute(&group(), workers.request.clone()).await.unwrap();

    let mut plan = 0;
    for (header, is_silent) in [("mode=planned", false), ("mode=mixed_group", true)] {
        let parts = vec![(WorkerId::from_u128(12), "set=0-3".into())];
        let proposal = Proposal::new(plan, header.into(), None, parts).unwrap();
        let reply = registry.execute_view(&group(), ViewRequest::Propose(proposal)).await;
        let Ok(ViewReply::Accepted { stamp }) = reply else { panic!("{reply:?}") };
        plan = stamp;
        let view = read(&registry).await;
        assert_eq!(view.workers[0].is_silent, is_silent, "{header}");
    }
}

#[tokio::test]
async fn a_group_with_pairs_is_told_from_a_missing_group() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let pairs = super::group("by-hand", Duration::from_secs(30), None);
    let read = async || registry.execute_view(&pairs, ViewRequest::Read).await.unwrap();
    assert_eq!(read().await, ViewReply::NoGroup);
    super::register(&registry).await.unwrap();
    assert_eq!(read().await, ViewReply::Pairs);
}
