//! The auto traits of public futures, which callers can rely on although no signature shows them.
//!
//! The compiler checks the closures in these tests, so they need not be called.

use n_and_i::{Save, Storage};
use n_and_i_postgres::{DatabaseUrl, PostgresStorage, open_connection};
use sqlx::postgres::PgConnectOptions;

fn assert_send_and_sync(_: impl Future + Send + Sync) {}

#[test]
fn the_futures_that_open_a_connection_are_send_and_sync() {
    let _ = |options: &PgConnectOptions| assert_send_and_sync(open_connection(options));
    let _ = |url: &DatabaseUrl| assert_send_and_sync(url.open_connection());
}

#[test]
fn the_futures_that_load_and_save_are_send_and_sync() {
    type Counters = PostgresStorage<i64, u64>;
    let _ = |storage: &Counters| assert_send_and_sync(storage.load(&1));
    let _ = |storage: &Counters, save: Save<'_, Counters>| assert_send_and_sync(storage.save(save));
}
