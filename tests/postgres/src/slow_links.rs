//! Workers whose links to PostgreSQL are slow.

use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{TestDatabase, check_slow_links};

#[test]
#[ignore = "real fault scenario"]
fn a_worker_on_a_slow_link_takes_over_from_one_whose_renewals_time_out() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let database = TestDatabase::create();
    check_slow_links(database.port(), |port, config| {
        let url =
            format!("postgres://postgres@127.0.0.1:{port}/{}?sslmode=disable", database.name());
        let registry = runtime.block_on(PostgresRegistry::connect(&crate::pool(&url, 1))).unwrap();
        n_and_i_tokio::discover(registry, config).unwrap()
    });
}
