//! A message whose connection is closed is sent once more, on a connection that works.

use std::assert_matches;
use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use n_and_i::{SaveError, Storage};
use n_and_i_test_support::{FailsAt, FaultProxy, eventually_async, failing_pooler};

use super::{Counters, counters, save};
use crate::{Database, ask, comes_true, execute, pool};

const NO_SERVER: &str = "server login has been failing";

/// A storage with one idle connection, through a proxy.
struct Setup {
    database: Database,
    proxy: FaultProxy,
    storage: Counters,
}

impl Setup {
    async fn new() -> Self {
        let database = Database::new();
        let proxy = FaultProxy::start(database.port());
        // Without the question for TLS, a login is one message.
        let (port, name) = (proxy.port(), database.name());
        let options = "sslmode=disable&application_name=storage";
        let url = format!("postgres://postgres@127.0.0.1:{port}/{name}?{options}");
        let storage = Counters::connect(&pool(&url, 1), "counters").await.unwrap();
        Self { database, proxy, storage }
    }

    /// Polls `call` until it has sent one message. Its reply stays unread.
    async fn send_one_message(&self, call: impl Future<Output: Debug>) {
        let before = self.proxy.requests();
        self.proxy.stall(true);
        poll_until(call, || self.proxy.requests() > before).await;
        self.proxy.stall(false);
    }

    /// Waits until the sessions that the server has answered meet this SQL condition.
    async fn await_sessions(&self, condition: &str) {
        let sql = format!(
            "SELECT {condition} FROM pg_stat_activity
            WHERE datname = current_database() AND state = 'idle' AND application_name = 'storage'"
        );
        comes_true(&self.database.pool(1), &sql).await;
    }

    /// Makes new connections lead to a pooler that has no server.
    fn begin_outage(&self, at: FailsAt) {
        self.proxy.redirect(failing_pooler(at, "08P01", NO_SERVER));
    }

    /// Polls `call` until it has opened two further connections.
    async fn await_retries(&self, call: impl Future<Output: Debug>) {
        let before = self.proxy.connections();
        poll_until(call, || self.proxy.connections() >= before + 2).await;
    }

    /// Lets `call` find its connection closed, and wait for a server that refuses logins. Then puts
    /// back another connection, which is still open.
    async fn await_resend_beside_an_open_connection(&self, call: impl Future<Output: Debug>) {
        let mut late = pin!(self.storage.load(&424_242));
        self.send_one_message(&mut late).await;
        self.storage.load(&2).await.unwrap();
        self.await_sessions("count(*) >= 2 AND bool_or(query LIKE '%424242%')").await;
        let end_others = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid()
            AND query NOT LIKE '%424242%'";
        execute(&self.database.pool(1), end_others).await;
        self.await_sessions("count(*) = 1").await;
        self.begin_outage(FailsAt::Login);
        self.await_retries(call).await;
        late.await.unwrap();
    }
}

async fn poll_until(call: impl Future<Output: Debug>, condition: impl Fn() -> bool) {
    tokio::select! {
        () = eventually_async("the call makes progress", || condition().then_some(())) => {}
        result = call => panic!("the call must still wait: {result:?}"),
    }
}

#[tokio::test]
async fn a_message_is_resent_if_its_login_was_answered_before_an_outage() {
    let setup = Setup::new().await;
    // The first of these calls closes the idle connection, and the second leaves a handshake.
    setup.send_one_message(setup.storage.load(&1)).await;
    setup.await_sessions("count(*) = 0").await;
    setup.send_one_message(setup.storage.load(&2)).await;
    setup.await_sessions("count(*) > 0").await;
    setup.database.end_sessions().await;
    assert_eq!(setup.storage.load(&7).await.unwrap(), (0, None));
}

#[tokio::test]
async fn a_login_that_was_answered_before_an_outage_does_not_use_up_the_resend() {
    let setup = Setup::new().await;
    let mut busy = pin!(setup.storage.load(&1));
    setup.send_one_message(&mut busy).await;
    // This call needs a second connection. The dialer keeps its handshake when it is dropped.
    setup.send_one_message(setup.storage.load(&2)).await;
    busy.await.unwrap();
    setup.await_sessions("count(*) >= 2").await;
    setup.database.end_sessions().await;
    save(&setup.storage, 7, 1, None).await.unwrap();
}

#[tokio::test]
async fn a_connection_whose_reply_is_read_during_an_outage_does_not_use_up_the_resend() {
    let setup = Setup::new().await;
    let mut late = pin!(setup.storage.load(&424_242));
    setup.send_one_message(&mut late).await;
    setup.storage.load(&2).await.unwrap();
    setup.await_sessions("count(*) >= 2 AND bool_or(query LIKE '%424242%')").await;
    setup.database.end_sessions().await;
    setup.begin_outage(FailsAt::Login);

    let mut saving = pin!(save(&setup.storage, 7, 1, None));
    setup.await_retries(&mut saving).await;
    // This puts a closed connection back, where the save finds it.
    late.await.unwrap();
    setup.await_retries(&mut saving).await;
    setup.proxy.redirect(setup.database.port());
    saving.await.unwrap();
}

/// If logins are slow or refused, a reused connection is the only way to the server.
#[tokio::test]
async fn a_load_is_resent_on_a_reused_connection_that_answers() {
    let setup = Setup::new().await;
    let mut loading = pin!(setup.storage.load(&7));
    setup.await_resend_beside_an_open_connection(&mut loading).await;
    assert_eq!(loading.await.unwrap(), (0, None));
}

/// A further wait could outlast the timeout of `KeyedState`.
#[tokio::test]
#[ignore = "long run in real time"]
async fn a_ping_that_times_out_ends_the_call() {
    let setup = Setup::new().await;
    let mut loading = pin!(setup.storage.load(&7));
    setup.await_resend_beside_an_open_connection(&mut loading).await;
    setup.proxy.silence();
    let error = loading.await.unwrap_err().to_string();
    assert!(error.contains("no reply within"), "{error}");
}

/// Waiting would make the saves that queue behind this one time out, with an unknown outcome.
#[tokio::test]
async fn a_pooler_that_refuses_statements_fails_a_call_without_further_logins() {
    let setup = Setup::new().await;
    setup.begin_outage(FailsAt::Query);
    setup.database.end_sessions().await;
    let saved = save(&setup.storage, 7, 1, None).await;
    assert_eq!(format!("{saved:?}"), format!("Err(Rejected({NO_SERVER:?}))"));
    assert_eq!(setup.storage.load(&7).await.unwrap_err().to_string(), NO_SERVER);
    assert!(setup.proxy.connections() < 10, "{:?}", setup.proxy);
}

/// If logins are slow, each one ends as a kept handshake, and a resend would double the wait.
#[tokio::test]
async fn a_message_that_a_pooler_refuses_after_a_kept_handshake_is_not_resent() {
    let setup = Setup::new().await;
    setup.begin_outage(FailsAt::Query);
    // The first of these calls closes the idle connection, and the second leaves a handshake.
    setup.send_one_message(setup.storage.load(&1)).await;
    setup.send_one_message(setup.storage.load(&2)).await;
    setup.proxy.silence_new(true);
    let saved = save(&setup.storage, 7, 1, None).await;
    assert_eq!(format!("{saved:?}"), format!("Err(Rejected({NO_SERVER:?}))"));
}

/// A slow login ends as a kept handshake, so its connection gets a ping before a resend.
#[tokio::test]
async fn a_pooler_that_refuses_the_ping_after_a_slow_login_fails_a_call_without_further_logins() {
    let setup = Setup::new().await;
    setup.begin_outage(FailsAt::Query);
    setup.proxy.delay_new(Duration::from_millis(1200));
    setup.database.end_sessions().await;
    let saved = save(&setup.storage, 7, 1, None).await;
    assert_eq!(format!("{saved:?}"), format!("Err(Rejected({NO_SERVER:?}))"));
    assert!(setup.proxy.connections() < 8, "{:?}", setup.proxy);
}

/// If a message crashes the server, each copy crashes it again.
#[tokio::test]
async fn a_load_or_a_save_that_ends_its_session_is_sent_at_most_twice() {
    let (database, admin, _) = counters().await;
    let (user, pool) = database.user().await;
    // A sequence also counts in transactions that are rolled back.
    let policy = format!(
        "CREATE SEQUENCE copies;
        CREATE FUNCTION end_session() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN
            PERFORM nextval('copies'), pg_terminate_backend(pg_backend_pid()), pg_sleep(60);
        END $$;
        INSERT INTO counters VALUES (7, 1, '0');
        ALTER TABLE counters ENABLE ROW LEVEL SECURITY;
        CREATE POLICY fatal ON counters USING (end_session());
        GRANT ALL ON counters, copies TO {user}"
    );
    execute(&admin, &policy).await;
    let copies = async || ask(&admin, "SELECT last_value::text FROM copies").await;
    let storage = Counters::connect(&pool, "counters").await.unwrap();
    storage.load(&7).await.unwrap_err();
    assert_eq!(copies().await, "2");
    assert_matches!(save(&storage, 8, 1, None).await, Err(SaveError::Unknown(_)));
    assert_eq!(copies().await, "4");
}
