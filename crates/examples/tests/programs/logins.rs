//! The advice of `docs/partitions/tasks.md` for servers that restrict logins, in virtual time.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::BoxError;
use n_and_i_tokio::tasks::{Task, TaskSource};
use tokio::time::Instant;

// A test on the paused clock has one thread.
thread_local! {
    static LOGINS: RefCell<Vec<Instant>> = const { RefCell::new(Vec::new()) };
    /// The password in the service's table.
    static CONFIGURED: Cell<&'static str> = const { Cell::new("wrong") };
    /// The password that the server accepts.
    static ACCEPTED: Cell<&'static str> = const { Cell::new("right") };
    static IS_CONNECTED: Cell<bool> = const { Cell::new(false) };
}

fn record_login() {
    LOGINS.with_borrow_mut(|logins| logins.push(Instant::now()));
}

async fn pause_after_a_wrong_password(account: Task<i64, &'static str>) -> Result<(), BoxError> {
    while account.is_live() {
        record_login();
        if *account.value() == ACCEPTED.get() {
            IS_CONNECTED.set(true);
            account.ended().await;
            IS_CONNECTED.set(false);
        } else {
            account.pause(Duration::from_mins(30)).await;
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_pause_after_a_wrong_password_spares_the_account_and_ends_when_it_should() {
    let state = || (LOGINS.with_borrow(Vec::len), IS_CONNECTED.get());
    let peers = join(Server::new().link(), partitions(1));
    let handle = peers.handle();
    let accounts = TaskSource::new(async |_| Ok::<_, Infallible>([(0, CONFIGURED.get())]));
    let worker = tokio::spawn(peers.run_tasks(accounts, pause_after_a_wrong_password));
    pass(1800.0).await;
    assert_eq!(state(), (1, false));
    assert_eq!(handle.status().failing, []);

    ACCEPTED.set("wrong");
    pass(30.0).await;
    assert_eq!(state(), (2, true), "the task must notice that the server accepts the password");

    for (password, expected) in [("typo", (3, false)), ("wrong", (4, true)), ("typo", (5, false))] {
        CONFIGURED.set(password);
        pass(11.0).await;
        assert_eq!(state(), expected, "the next load must end the pause");
    }

    handle.shutdown();
    worker.await.unwrap().expect("a shutdown during the pause must succeed");
}

#[tokio::test(start_paused = true)]
async fn tasks_that_return_after_a_long_connection_log_in_at_the_limited_rate() {
    let log = Log::default();
    let _subscriber = tracing::subscriber::set_default(log.clone());
    let restart_of_server = Instant::now() + Duration::from_secs(100);
    let connect_once = async move |account: Task<i64, ()>| {
        record_login();
        match restart_of_server.checked_duration_since(Instant::now()) {
            Some(session) => account.pause(session).await,
            None => account.ended().await,
        }
        Ok::<_, Infallible>(())
    };
    let accounts = TaskSource::new(async |_| Ok::<_, Infallible>((0..100).map(|id| (id, ()))));
    let accounts = accounts.with_max_start_rate(10).unwrap();
    tokio::spawn(join(Server::new().link(), partitions(1)).run_tasks(accounts, connect_once));
    pass(115.0).await;

    let logins = LOGINS.take();
    assert_eq!(logins.len(), 200);
    let shortest = logins.windows(13).map(|burst| burst[12] - burst[0]).min().unwrap();
    assert!(shortest >= Duration::from_secs(1), "13 logins within {shortest:?}");
    assert_eq!(log.take_warnings(), [""; 0]);
}
