//! Reading only what has changed.

use n_and_i::LeaseStore;
use n_and_i::partitions::{Says, View, ViewReply, ViewRequest};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;

use super::{Workers, group, read, user};

/// Returns the ids of the workers that have changed since a view, or `None` if Redis cannot tell.
async fn changed_since(registry: &RedisRegistry, view: &View) -> Option<Vec<u128>> {
    let request =
        ViewRequest::ReadChanges { era: view.era, token: view.token.unwrap(), workers: Vec::new() };
    match registry.execute_view(&group(), request).await.unwrap() {
        ViewReply::Changes { view, .. } => {
            Some(view.workers.iter().map(|worker| worker.id.as_u128()).collect())
        }
        ViewReply::Version(_) => None,
        reply => panic!("{reply:?}"),
    }
}

#[tokio::test]
async fn a_read_only_user_reads_all_grants_since_its_last_view_or_learns_of_a_gap() {
    let server = RedisServer::start();
    let reader = user(&server, "reader", &["+eval", "+evalsha", "+time", "+hmget"]);
    let mut workers = Workers::start(&server);
    // Each request has revision 0, so it gets a new token.
    let mut grant = |worker| _ = workers.send(worker, Says::Stays);

    let first = read(&reader).await;
    assert_eq!(changed_since(&reader, &first).await, Some(vec![]));
    grant(1);
    grant(2);
    grant(1);
    assert_eq!(changed_since(&reader, &first).await, Some(vec![2, 1]));

    // The format allows a grant that the log lacks.
    let log: String = server.command(&["HGET", "{viewed}:guard", "grants"]);
    grant(3);
    server.command::<()>(&["HSET", "{viewed}:guard", "grants", &log]);
    assert_eq!(changed_since(&reader, &first).await, None);
    let second = read(&reader).await;
    grant(4);
    assert_eq!(changed_since(&reader, &first).await, None);
    assert_eq!(changed_since(&reader, &second).await, Some(vec![4]));

    (0..99).for_each(|_| grant(4));
    assert_eq!(changed_since(&reader, &second).await, Some(vec![4]));
    grant(4);
    assert_eq!(changed_since(&reader, &second).await, None);
}
