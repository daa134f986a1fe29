//! The registry's own connections: how many, how they are configured, and when they are replaced.

mod abandoned;
mod old_functions;
mod replacement;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::{Duration, Instant};

use n_and_i::partitions::{Answer, Request, Says, ViewRequest};
use n_and_i::{Config, LeaseStore as _, RegistrationError, WorkerId};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{Event, FailsAt, FaultProxy, Log, eventually_async, failing_pooler};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::instrument::WithSubscriber;

use super::events::assert_documented;
use super::owner::group;
use super::{Database, ask, comes_true, execute, pool};

/// A wait that ends before the registry's general timeout of 10 seconds.
const BEFORE_GENERAL_TIMEOUT: Duration = Duration::from_secs(9);

pub(crate) fn url(proxy: &FaultProxy, database: &str) -> String {
    format!("postgres://postgres@127.0.0.1:{}/{database}?sslmode=disable", proxy.port())
}

/// Returns a new database, a proxy in front of it, and a pool that uses the proxy.
pub(crate) fn proxied_pool_of(connections: u32) -> (Database, FaultProxy, PgPool) {
    let database = Database::new();
    let proxy = FaultProxy::start(database.port());
    let pool = pool(&url(&proxy, database.name()), connections);
    (database, proxy, pool)
}

/// Waits until `connect` warns of this cause. On a busy machine, it may warn of a timeout first.
pub(crate) async fn warns_of(log: &Log, cause: &str) {
    let names_cause = |event: &Event| {
        event.message == "waiting for PostgreSQL" && event.fields["error"].contains(cause)
    };
    let warning = eventually_async(cause, || log.events().into_iter().find(names_cause)).await;
    assert_documented(&warning);
    assert!(warning.fields["address"].starts_with("127.0.0.1:"), "{warning:?}");
}

/// A worker whose requests the test triggers.
#[derive(Clone)]
struct Client {
    registry: PostgresRegistry,
    request: Request,
    interval: Duration,
}

impl Client {
    async fn connect(pool: &PgPool) -> Self {
        Self::with_interval(pool, Duration::from_secs(100)).await
    }

    async fn with_interval(pool: &PgPool, interval: Duration) -> Self {
        Self::of(PostgresRegistry::connect(pool).await.unwrap(), interval).await
    }

    async fn of(registry: PostgresRegistry, interval: Duration) -> Self {
        let mut client =
            Self { registry, request: Request::new(WorkerId::from_u128(1), Says::Stays), interval };
        client.renew().await.unwrap();
        client
    }

    /// Sends a cheap request on the connection for views.
    async fn read_version(&self) -> Result<(), RegistrationError> {
        self.registry.execute_view(&group("", "own"), ViewRequest::Version).await.map(drop)
    }

    async fn renew(&mut self) -> Result<(), RegistrationError> {
        let config = Config::new("own", self.interval).unwrap().with_partitions(5).unwrap();
        self.request.number += 1;
        match self.registry.execute(config.group(), self.request.clone()).await? {
            Answer::NewEra { era, .. } => self.request.era = Some(era),
            Answer::Renewed(renewed) => self.request.revision = renewed.revision,
            _ => {}
        }
        Ok(())
    }

    /// Renews while another group sends a request, so that the registry opens a second connection.
    async fn renew_on_two_connections(&mut self) {
        let (registry, other) = (self.registry.clone(), group("", "other"));
        let (joined, renewed) =
            tokio::join!(registry.execute(&other, self.request.clone()), self.renew());
        joined.and(renewed).unwrap();
    }
}

#[tokio::test]
async fn a_renewal_is_one_round_trip_outside_the_pool() {
    let (_database, proxy, pool) = proxied_pool_of(10);
    let mut client = Client::connect(&pool).await;
    let before = proxy.requests();
    for _ in 0..50 {
        client.renew().await.unwrap();
    }
    assert_eq!((proxy.requests() - before, pool.size()), (50, 0));
    pool.close().await;
    assert!(matches!(client.renew().await, Err(RegistrationError::Configuration(_))));
}

#[tokio::test]
async fn one_request_timeout_is_enough_to_recover_when_all_connections_hang() {
    let (_database, proxy, pool) = proxied_pool_of(100);
    let mut client = Client::connect(&pool).await;
    // These requests only open connections. They compete for one row, so some may time out.
    let renew = |mut client: Client| async move { client.renew().await };
    (0..100).map(|_| renew(client.clone())).collect::<JoinSet<_>>().join_all().await;
    // The registry keeps at most eight connections. A slow handshake causes a few more attempts.
    assert!((2..30).contains(&proxy.connections()), "{proxy:?}");
    proxy.silence();
    timeout(Duration::from_millis(50), client.renew()).await.unwrap_err();
    client.renew().await.unwrap();
}

#[tokio::test]
async fn no_request_fails_when_the_server_has_closed_several_idle_connections() {
    let database = Database::new();
    let mut client = Client::connect(&database.pool(2)).await;
    client.renew_on_two_connections().await;
    database.end_sessions().await;
    client.renew().await.unwrap();
}

#[tokio::test]
async fn with_a_short_interval_a_request_that_cannot_connect_fails_before_the_general_timeout() {
    let (database, proxy, pool) = proxied_pool_of(1);
    let mut client = Client::with_interval(&pool, Duration::from_secs(3)).await;
    proxy.silence_new(true);
    database.end_sessions().await;
    timeout(BEFORE_GENERAL_TIMEOUT, client.renew()).await.unwrap().unwrap_err();
}

#[tokio::test]
async fn a_lost_reply_is_reported_as_possibly_executed() {
    let (_database, proxy, pool) = proxied_pool_of(1);
    let mut client = Client::connect(&pool).await;
    proxy.lose_replies(1);
    assert!(matches!(client.renew().await, Err(RegistrationError::Unknown(_))));
    client.renew().await.unwrap();
}

#[tokio::test]
async fn a_reconnect_uses_rotated_credentials_and_after_connect() {
    let database = Database::new();
    let (admin, name) = (database.pool(1), database.name());
    let role = |suffix| format!("CREATE ROLE {name}_{suffix} LOGIN NOINHERIT IN ROLE postgres;");
    execute(&admin, &["old", "new"].map(role).concat()).await;
    let login = |suffix| (*admin.connect_options()).clone().username(&format!("{name}_{suffix}"));
    let options = PgPoolOptions::new().max_connections(1).after_connect(|connection, _| {
        Box::pin(async { sqlx::query("SET ROLE postgres").execute(connection).await.map(drop) })
    });
    let pool = options.connect_lazy_with(login("old"));
    let _held = pool.acquire().await.unwrap();
    let mut client = Client::connect(&pool).await;

    pool.set_connect_options(login("new"));
    execute(&admin, &format!("ALTER ROLE {name}_old NOLOGIN")).await;
    database.end_sessions().await;
    client.renew().await.unwrap();
}

#[tokio::test]
async fn one_new_connection_replaces_one_that_has_reached_the_max_lifetime_of_the_pool() {
    let database = Database::new();
    let lifetime = Duration::from_millis(50);
    let logins = Arc::new(AtomicU32::new(0));
    let counter = logins.clone();
    let options = PgPoolOptions::new().max_lifetime(lifetime).after_connect(move |_, _| {
        counter.fetch_add(1, SeqCst);
        Box::pin(async { Ok(()) })
    });
    let mut client = Client::connect(&options.connect_lazy(&database.url()).unwrap()).await;
    client.read_version().await.unwrap();
    for request in ["renewal", "view"] {
        logins.store(0, SeqCst);
        sleep(lifetime).await;
        match request {
            "renewal" => client.renew().await.unwrap(),
            _ => client.read_version().await.unwrap(),
        }
        assert_eq!(logins.load(SeqCst), 1, "{request}");
    }
}

#[tokio::test]
#[ignore = "long run in real time"]
async fn spare_and_view_connections_are_closed_after_a_minute_without_use() {
    let database = Database::new();
    let admin = database.pool(1);
    let mut client = Client::connect(&database.pool(2)).await;
    let started = Instant::now();
    client.renew_on_two_connections().await;
    client.read_version().await.unwrap();
    let renewals = async {
        while started.elapsed() < Duration::from_secs(90) {
            sleep(Duration::from_secs(1)).await;
            client.renew().await.unwrap();
        }
        panic!("only the connection for renewals may stay open");
    };
    futures_lite::future::or(sessions_fall_to(1, &admin), renewals).await;
    assert!(started.elapsed() >= Duration::from_mins(1), "closed after {:?}", started.elapsed());
}

#[tokio::test]
async fn a_startup_message_in_latin_1_is_retried() {
    let (database, proxy, pool) = proxied_pool_of(1);
    proxy.redirect(failing_pooler(FailsAt::Login, "57P03", b"le syst\xe8me se lance"));
    connects_after_a_warning(&database, &proxy, &pool).await;
}

/// Asserts that `connect` waits, and that it succeeds once the proxy leads to the database.
async fn connects_after_a_warning(database: &Database, proxy: &FaultProxy, pool: &PgPool) {
    let log = Log::default();
    let connect = async { PostgresRegistry::connect(pool).await.unwrap() };
    tokio::join!(connect.with_subscriber(log.clone()), async {
        eventually_async("a warning", || log.find("waiting for PostgreSQL")).await;
        proxy.redirect(database.port());
    });
}

#[tokio::test]
async fn connect_retries_a_hosted_poolers_outage_but_fails_on_its_login_errors() {
    let (database, proxy, pool) = proxied_pool_of(1);
    for refusal in [
        "Tenant or user not found",
        "(ENOTFOUND) tenant/user postgres.abc not found",
        "SSL connection is required",
        "password authentication failed for user 'worker'",
        "The endpoint has been disabled. Enable it using the API and retry.",
    ] {
        proxy.redirect(failing_pooler(FailsAt::Login, "XX000", refusal));
        let ended = timeout(Duration::from_mins(1), PostgresRegistry::connect(&pool)).await;
        assert!(ended.expect(refusal).unwrap_err().to_string().contains(refusal));
    }
    let lost = failing_pooler(FailsAt::Query, "XX000", "DbHandler exited");
    proxy.redirect(lost);
    connects_after_a_warning(&database, &proxy, &pool).await;

    // A proxy that has lost its server cannot know whether the request ran.
    let mut client = Client::connect(&pool).await;
    proxy.redirect(lost);
    database.end_sessions().await;
    while client.renew().await.is_ok() {}
    assert!(matches!(client.renew().await, Err(RegistrationError::Unknown(_))));
}

#[tokio::test]
async fn a_request_may_have_run_if_pgcat_reports_that_it_has_lost_its_server() {
    let (database, proxy, pool) = proxied_pool_of(1);
    let mut client = Client::connect(&pool).await;
    let lost = "error receiving data from server: SocketError";
    proxy.redirect(failing_pooler(FailsAt::Query, "58000", lost));
    database.end_sessions().await;
    while client.renew().await.is_ok() {}
    let renewed = client.renew().await;
    assert!(matches!(renewed, Err(RegistrationError::Unknown(_))), "{renewed:?}");
}

#[tokio::test]
async fn a_failed_request_tells_whether_it_may_have_run_and_whether_a_retry_can_help() {
    let (database, proxy, pool) = proxied_pool_of(1);
    let mut client = Client::connect(&pool).await;
    proxy.redirect(failing_pooler(FailsAt::Login, "08P01", "no server"));
    database.end_sessions().await;
    client.renew().await.unwrap_err();
    for (at, code, message, expected) in [
        (FailsAt::Login, "08P01", "server login has been failing", "NotExecuted"),
        (FailsAt::Login, "28P01", "wrong password", "Configuration"),
        (FailsAt::Login, "3D000", "unknown database", "Configuration"),
        (FailsAt::Query, "25006", "read-only transaction", "NotExecuted"),
        (FailsAt::Query, "53200", "out of memory", "NotExecuted"),
        (FailsAt::Query, "0A000", "unsupported feature", "Configuration"),
        (FailsAt::Query, "57P01", "terminating connection", "Unknown"),
        (FailsAt::Query, "08P01", "server conn crashed?", "Unknown"),
        (FailsAt::Query, "XX000", "the quota is exceeded", "Unknown"),
        // This case comes last, because the registry keeps its connections after such an error.
        (FailsAt::Query, "54000", "a limit other than that of the name", "NotExecuted"),
    ] {
        proxy.redirect(failing_pooler(at, code, message));
        let read = client.read_version().await;
        for error in [client.renew().await.unwrap_err(), read.unwrap_err()] {
            let error = format!("{error:?}");
            assert!(error.starts_with(expected) && error.contains(message), "{code}: {error}");
        }
    }
}

#[tokio::test]
async fn requests_override_a_strict_isolation_level_even_if_it_was_set_after_connect() {
    let database = Database::new();
    let admin = database.pool(1);
    let mut earlier = Client::connect(&admin).await;
    // The trigger stands for another worker's concurrent request.
    let strict = format!(
        "ALTER DATABASE {} SET default_transaction_isolation = serializable;
        CREATE FUNCTION collide() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE serialization_failure; END';
        CREATE TRIGGER collide BEFORE INSERT OR UPDATE ON n_and_i.groups_1
            WHEN (current_setting('transaction_isolation') <> 'read committed') EXECUTE FUNCTION collide()",
        database.name()
    );
    execute(&admin, &strict).await;
    database.end_sessions().await;
    earlier.renew().await.ok();
    earlier.renew().await.expect("only one request may fail");
    Client::connect(&admin).await;
}

#[tokio::test]
async fn connect_succeeds_even_if_the_handshake_takes_longer_than_one_attempt() {
    let database = Database::new();
    let options = PgPoolOptions::new().after_connect(|connection, _| {
        Box::pin(async { sqlx::query("SELECT pg_sleep(1.5)").execute(connection).await.map(drop) })
    });
    let pool = options.connect_lazy(&database.url()).unwrap();
    timeout(Duration::from_secs(100), Client::connect(&pool)).await.unwrap();
}

#[tokio::test]
async fn closing_the_pool_closes_the_connection_of_an_idle_registry() {
    let database = Database::new();
    let pool = database.pool(1);
    let _client = Client::connect(&pool).await;
    pool.close().await;
    sessions_fall_to(0, &database.pool(1)).await;
}

/// Counts the other client sessions in the current database.
const SESSIONS: &str = "(SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
    AND backend_type = 'client backend' AND pid <> pg_backend_pid())";

async fn sessions_fall_to(limit: u32, pool: &PgPool) {
    comes_true(pool, &format!("SELECT {SESSIONS} <= {limit}")).await;
}

/// A backend that waits for a lock does not notice that its client has gone.
#[tokio::test]
async fn abandoned_requests_leave_no_sessions_behind_a_table_lock() {
    let database = Database::new();
    let (admin, holder) = (database.pool(1), database.pool(1));
    let mut client = Client::connect(&admin).await;
    execute(&holder, "BEGIN; LOCK n_and_i.groups_1").await;
    for revision in [0, 1, 0, 0] {
        client.request.revision = revision;
        let reply = timeout(Duration::from_millis(400), client.renew()).await;
        assert!(!matches!(reply, Ok(Ok(()))));
    }
    drop(client);
    sessions_fall_to(1, &admin).await;
}

#[tokio::test]
async fn connect_succeeds_with_a_slow_handshake_and_a_connection_limit_of_one() {
    let database = Database::new();
    let (admin, name, (user, login)) = (database.pool(1), database.name(), database.user().await);
    execute(&admin, &format!("GRANT CREATE ON DATABASE {name} TO {user}")).await;
    execute(&admin, &format!("ALTER ROLE {user} CONNECTION LIMIT 0")).await;
    let options = PgPoolOptions::new().after_connect(|connection, _| {
        Box::pin(async { sqlx::query("SELECT pg_sleep(2)").execute(connection).await.map(drop) })
    });
    let (pool, log) =
        (options.connect_lazy_with((*login.connect_options()).clone()), Log::default());
    tokio::select! {
        _ = Client::connect(&pool).with_subscriber(log.clone()) => panic!("no slot is free"),
        () = warns_of(&log, "too many connections") => {}
    }
    execute(&admin, &format!("ALTER ROLE {user} CONNECTION LIMIT 1")).await;
    timeout(Duration::from_mins(1), Client::connect(&pool)).await.unwrap();
}
