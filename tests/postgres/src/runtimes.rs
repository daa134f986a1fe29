//! Workers in a process that has no Tokio runtime.

use std::time::Duration;

use n_and_i::Config;
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::Members;

use super::Database;

#[test]
fn workers_on_smol_and_on_async_std_share_a_group() {
    let database = Database::new();
    let url = database.url();
    let config = Config::new("runtimes", Duration::from_secs(1)).unwrap();
    let config = config.with_partitions(4).unwrap();
    let mut members = Members::of(&config);
    for discover in [n_and_i_smol::discover, n_and_i_async_std::discover] {
        let registry = smol::block_on(PostgresRegistry::connect_url(&url)).unwrap();
        let (_, consumer) = members.join(discover(registry, config.clone()));
        smol::spawn(consumer).detach();
    }
    members.settled();
    members.leave(0);
    members.settled();
    members.check();
}
