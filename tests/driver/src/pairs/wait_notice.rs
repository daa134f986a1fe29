//! The event `waits for tasks` says how long a replacement waits.

use n_and_i_test_support::Log;
use n_and_i_test_support::paused::{pairs, pass};
use n_and_i_tokio::TestRegistry;

#[tokio::test(start_paused = true)]
async fn a_successor_without_a_lease_announces_its_wait_at_once() {
    let registry = TestRegistry::new();
    let mut old = registry.discover(pairs("feeds")).unwrap();
    pass(28.0).await;
    old.handle().shutdown();
    while old.next().await.is_some() {}

    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let _new = registry.discover(pairs("feeds")).unwrap();
    pass(0.1).await;
    assert_eq!(log.find("waits for tasks").unwrap().fields["about"], "10s");
}
