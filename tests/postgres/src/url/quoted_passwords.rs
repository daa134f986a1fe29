//! A password that the server quotes is in no error, however the caller takes that error apart.

use std::error::Error;
use std::iter::successors;

use n_and_i::partitions::ViewRequest;
use n_and_i::{RegistrationError, Storage as _};
use n_and_i_core_support::damage::reveals;
use n_and_i_postgres::{PostgresRegistry, PostgresStorage};
use n_and_i_test_support::{FailsAt, Log, eventually_async, failing_pooler};
use sqlx::error::DatabaseError;
use sqlx::postgres::PgPoolOptions;

use crate::connections::{proxied_pool_of, url};
use crate::owner::{Owner, group};

const MESSAGE: &str = "database \"feeds&password=sesame\" does not exist";

/// Asserts that the error names the mistake, and that none of its causes has the password.
#[track_caller]
fn assert_hidden(error: &(dyn Error + 'static)) {
    assert_eq!(error.to_string().matches("misplaced").count(), 1, "{error}");
    for cause in successors(Some(error), |&error| error.source()) {
        let reply = cause.downcast_ref::<sqlx::Error>().and_then(sqlx::Error::as_database_error);
        // This is the value that a downcast of the reply yields.
        let shown = format!("{cause} {cause:?} {:?}", reply.map(DatabaseError::as_error));
        assert!(!reveals(&shown, "sesame"), "{shown}");
    }
}

#[tokio::test]
async fn a_running_registry_and_storage_hide_the_password_in_the_cause() {
    for (at, code) in [
        (FailsAt::Login, "3D000"),
        (FailsAt::Query, "3D000"),
        (FailsAt::Query, "08P01"),
        (FailsAt::Query, "42501"),
    ] {
        let (database, proxy, pool) = proxied_pool_of(1);
        let mut owner = Owner::start(&pool).await;
        let storage = PostgresStorage::<i64, i64>::connect(&pool, "counters").await.unwrap();
        proxy.redirect(failing_pooler(at, code, MESSAGE));
        database.end_sessions().await;
        // The first request finds its old connection closed.
        while !owner.send().await.is_err_and(|error| error.to_string().contains("feeds")) {}

        for error in
            [owner.send().await.unwrap_err(), owner.view(ViewRequest::Read).await.unwrap_err()]
        {
            let (RegistrationError::Configuration(cause)
            | RegistrationError::NotExecuted(cause)
            | RegistrationError::Unknown(cause)) = &error
            else {
                panic!("{error:?}")
            };
            assert_hidden(&**cause);
        }
        assert_hidden(&*storage.load(&1).await.unwrap_err());
    }
}

#[tokio::test]
async fn connecting_and_inspecting_hide_the_password_in_the_cause() {
    for at in [FailsAt::Login, FailsAt::Query] {
        let port = failing_pooler(at, "3D000", MESSAGE);
        let url = format!("postgres://me@127.0.0.1:{port}/feeds");
        assert_hidden(&PostgresRegistry::connect_url(&url).await.unwrap_err());
        assert_hidden(&PostgresStorage::<i64, i64>::connect_url(&url, "a").await.unwrap_err());

        let options = n_and_i_postgres::parse_url(&url).unwrap();
        let read = async {
            let mut connection = n_and_i_postgres::open_connection(&options).await?;
            PostgresRegistry::read_view(&mut connection, &group("", "x")).await
        };
        assert_hidden(&read.await.unwrap_err());
    }
}

#[tokio::test]
async fn the_warning_about_a_failed_replacement_hides_the_password() {
    let (database, proxy, _) = proxied_pool_of(1);
    let options = PgPoolOptions::new().max_lifetime(std::time::Duration::ZERO);
    let mut owner =
        Owner::start(&options.connect_lazy(&url(&proxy, database.name())).unwrap()).await;
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    proxy.redirect(failing_pooler(FailsAt::Query, "3D000", MESSAGE));
    owner.assert_renews().await;
    let find = || log.find("PostgreSQL connection cannot be replaced");
    let error = &eventually_async("the warning", find).await.fields["error"];
    assert!(error.contains("misplaced") && !reveals(error, "sesame"), "{error}");
}
