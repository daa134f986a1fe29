//! The warning of a move whose old place is empty.

use n_and_i::Registry;
use n_and_i_test_support::paused::{join, pairs, partitions, pass};
use n_and_i_test_support::{Ledger, Log, Server, Sharing};
use n_and_i_tokio::{Config, Handle};
use tracing::Level;
use tracing::subscriber::set_default;

use super::work;

const WARNING: &str = "old group was not found";

/// Starts a worker with a ledger of its own, because a wrong move does give two owners.
fn start<S: Send + 'static>(registry: impl Registry<S>, config: &Config<S>) -> Handle {
    work(join(registry, config.clone()), 0, &Ledger::default())
}

#[tokio::test(start_paused = true)]
async fn a_wrong_server_name_or_prefix_is_logged_once_and_at_once() {
    async fn check<S: Sharing>(config: Config<S>) {
        for (is_server_wrong, name, prefix) in
            [(true, "feeds", ""), (false, "fedes", ""), (false, "feeds", "prod:")]
        {
            let log = Log::default();
            let _logging = set_default(log.clone());
            let [old, wrong, new] = [(); 3].map(|()| Server::new());
            start(S::registry(old.link()), &config);
            pass(20.0).await;

            let named = if is_server_wrong { wrong.link() } else { old.link() };
            let moved = S::registry(new.link()).moved_from(named).with_old_name(name).unwrap();
            start(moved.with_old_prefix(prefix).unwrap(), &config);
            pass(1.0).await;
            let event = log.find(WARNING).expect("the warning");
            assert_eq!(event.level, Level::WARN);
            let place = ["registry", "old_name", "old_prefix"].map(|field| &event.fields[field]);
            assert_eq!(place, ["link", name, prefix]);

            pass(60.0).await;
            assert_eq!(log.count(WARNING), 1);
        }
    }
    check(pairs("feeds")).await;
    check(partitions(12)).await;
}

#[tokio::test(start_paused = true)]
async fn a_correct_move_logs_no_warning_whenever_a_new_worker_restarts() {
    async fn check<S: Sharing>(config: Config<S>) {
        let log = Log::default();
        let _logging = set_default(log.clone());
        let (old, new) = (Server::new(), Server::new());
        let start_new = || start(S::registry(new.link()).moved_from(old.link()), &config);
        let old_worker = start(S::registry(old.link()), &config);
        pass(20.0).await;
        start_new();
        for second in 0..60 {
            let restarting = start_new();
            if second == 20 {
                old_worker.stop();
            }
            pass(1.0).await;
            restarting.stop();
        }
        assert!(log.count("old group has ended") > 0);
        assert_eq!(log.find(WARNING), None);
    }
    check(pairs("feeds")).await;
    check(partitions(12)).await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_has_just_left_is_found() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let (old, new) = (Server::new(), Server::new());
    let old_worker = start(old.link(), &partitions(12));
    pass(20.0).await;
    old_worker.stop();
    pass(3.0).await;
    start(new.link().moved_from(old.link()), &partitions(12));
    pass(1.0).await;
    assert_eq!(log.count("old group has ended"), 1);
    assert_eq!(log.find(WARNING), None);
}

#[tokio::test(start_paused = true)]
async fn data_loss_during_a_move_is_not_taken_for_a_wrong_place() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let (old, new) = (Server::new(), Server::new());
    let start_new = || start(new.link().moved_from(old.link()), &partitions(12));
    let old_link = old.link();
    start(old_link.clone(), &partitions(12));
    pass(20.0).await;
    start_new();
    pass(20.0).await;
    old_link.cut();
    old.restart();
    // The second worker finds the first one's new table, which is still recovering.
    pass(6.0).await;
    start_new();
    pass(30.0).await;
    assert_eq!(log.count("old group has ended"), 2);
    assert_eq!(log.find(WARNING), None);
}
