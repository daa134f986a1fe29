//! Reading only what has changed, also beside released workers, which do not log their grants.

use n_and_i::Registry;
use n_and_i::partitions::{Says, View, ViewReply, ViewRequest};
use n_and_i::scripts::Call;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;

use super::{Workers, group, read, user};

/// Returns the ids of the workers that have changed since a view, or `None` if Redis cannot tell.
async fn changed_since(registry: &RedisRegistry, view: &View) -> Option<Vec<u128>> {
    let request =
        ViewRequest::ReadChanges { era: view.era, token: view.token.unwrap(), workers: Vec::new() };
    match registry.view(&group(), request).await.unwrap() {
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
    let released = workers.script.clone();
    let text = Call::lease(&group(), &workers.request).script.text;
    let current: String = server.command(&["SCRIPT", "LOAD", text]);
    // Each request has revision 0, so it gets a new token.
    let mut grant = |script: &String, worker| {
        workers.script.clone_from(script);
        workers.send(worker, Says::Stays);
    };

    let first = read(&reader).await;
    assert_eq!(changed_since(&reader, &first).await, Some(vec![]));
    grant(&current, 1);
    grant(&current, 2);
    grant(&current, 1);
    assert_eq!(changed_since(&reader, &first).await, Some(vec![2, 1]));

    grant(&released, 3);
    assert_eq!(changed_since(&reader, &first).await, None);
    let second = read(&reader).await;
    grant(&current, 4);
    assert_eq!(changed_since(&reader, &first).await, None);
    assert_eq!(changed_since(&reader, &second).await, Some(vec![4]));

    (0..99).for_each(|_| grant(&current, 4));
    assert_eq!(changed_since(&reader, &second).await, Some(vec![4]));
    grant(&current, 4);
    assert_eq!(changed_since(&reader, &second).await, None);
}
