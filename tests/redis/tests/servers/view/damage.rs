//! Damage to the fields of notes, plans and commands fails no request, and the next write repairs
//! it.

use std::time::Duration;

use n_and_i::partitions::{
    Answer, Note, PartitionSet, Proposal, Renewed, Request, Says, ViewReply, ViewRequest,
};
use n_and_i::{Config, LeaseStore, WorkerId};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, eventually};
use n_and_i_tokio::discover;
use n_and_i_tokio::routing::gateway;

use super::{Workers, group, publish, read};

const OWNER: WorkerId = WorkerId::from_u128(0);
const DAMAGE: [&[u8]; 8] = [
    b"",
    b"several words that are no numbers",
    b"7 two\nlines\tand a tab",
    b"7 \xff\xfe",
    b"007 padded",
    b"-7 negative",
    b"999999999999999999999999 999999999999999999999999",
    b"000000000000000 999999999999999999999999/0/x y",
];

async fn renew(registry: &RedisRegistry, request: &mut Request) -> Renewed {
    request.number += 1;
    let answer = registry.execute(&group(), request.clone()).await;
    let Ok(Answer::Renewed(renewed)) = answer else { panic!("{answer:?}") };
    request.revision = renewed.revision;
    renewed
}

/// Writes a note, a plan and a command, and checks that the view and a renewal show them.
async fn write_all(registry: &RedisRegistry, request: &mut Request) {
    let (renewed, view) = (renew(registry, request).await, read(registry).await);
    assert_eq!((renewed.version, &renewed.advice.plan), (Some(view.version), &view.plan));
    let (worker, note) = (OWNER, Note::new(request.number, "note").unwrap());
    let parts = vec![(worker, "part".into())];
    let plan = Proposal::new(view.plan.stamp, "header".into(), Some("body".into()), parts);
    for write in [
        ViewRequest::Publish { worker, note: note.clone() },
        ViewRequest::Propose(plan.unwrap()),
        ViewRequest::Command { era: view.era, expected: view.command_stamp, worker, drain: true },
    ] {
        let reply = registry.execute_view(&group(), write).await.unwrap();
        assert!(!matches!(reply, ViewReply::Conflict { .. }), "{reply:?}");
    }
    let (advice, view) = (renew(registry, request).await.advice, read(registry).await);
    let owner = &view.workers[0];
    assert_eq!([&advice.plan.text, &view.plan_body, &owner.part.text], ["header", "body", "part"]);
    assert_eq!((&owner.note, advice.command.unwrap().stamp), (&Some(note), view.command_stamp));
}

async fn assert_repaired(fields: &[&str]) {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let mut workers = Workers::start(&server);
    let mut request = workers.request.clone();
    request.planned = Some(PartitionSet::new());
    write_all(&registry, &mut request).await;
    let cases = fields.iter().flat_map(|field| DAMAGE.map(|value| (field, value)));
    for (newcomer, (field, value)) in (1..).zip(cases) {
        println!("{field} = {}", value.escape_ascii());
        let mut damage = redis::cmd("HSET");
        damage.arg("{viewed}:guard").arg(field).arg(value).exec(&mut workers.connection).unwrap();
        // The first renewal takes the fast path. The one after a change of membership does not.
        renew(&registry, &mut request).await;
        workers.send(newcomer, Says::Stays);
        publish(&registry, newcomer, "new").await;
        write_all(&registry, &mut request).await;
    }
}

#[tokio::test]
async fn a_damaged_plan_is_replaced() {
    assert_repaired(&["plan", "body", &format!("p{OWNER}")]).await;
}

#[tokio::test]
async fn a_damaged_note_is_replaced() {
    assert_repaired(&[&format!("v{OWNER}"), &format!("n{OWNER}")]).await;
}

#[tokio::test]
async fn a_damaged_counter_is_replaced() {
    assert_repaired(&["stamp", "command"]).await;
}

#[test]
fn a_worker_that_reads_its_damaged_address_publishes_it_again() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    for (name, damage) in [("wrong", "address=b"), ("unreadable", "\u{1b}")] {
        let config = Config::new(name, Duration::from_millis(400)).unwrap();
        let config = config.with_partitions(2).unwrap();
        let peers = discover(registry.clone(), config.clone().with_address("a").unwrap()).unwrap();
        let find = |what| {
            let gateway = gateway(registry.clone(), config.clone()).unwrap();
            eventually(what, || {
                runtime
                    .block_on(gateway.owner_of(&0))
                    .ok()?
                    .filter(|owner| owner.address() == Some("a"))
            })
        };
        let field = format!("n{}", find("the address is published").id());
        server.command::<()>(&["HSET", &format!("{{{name}}}:guard"), &field, damage]);
        eventually("the worker reads the view", || {
            runtime.block_on(peers.handle().refresh_owners()).ok()
        });
        find("the address is repaired");
    }
}
