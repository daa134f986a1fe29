//! Runs the registry contract checks against PostgreSQL, on both runtimes that the client supports.

use futures_lite::future::block_on;
use n_and_i_contract::{Contract, Report, Threads};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_tokio::Tokio;

use super::Database;

/// The number of contract checks for partitioned groups.
const ALL: usize = 15;

fn complete(report: &Report) {
    println!("{report}");
    assert_eq!((report.kind, report.passed.len()), ("postgres", ALL));
    assert!(report.passed.iter().all(|passed| passed.is_partitioned && passed.note.is_none()));
}

#[tokio::test]
async fn the_postgres_registry_keeps_the_contract_on_tokio() {
    let database = Database::new();
    let connect = async || PostgresRegistry::connect(&database.pool(8)).await.unwrap();
    complete(&Contract::new().check_partitions(Tokio::new(), connect).await.unwrap());
}

#[test]
#[ignore = "long run in real time"]
fn the_postgres_registry_keeps_the_contract_on_smol_with_a_prefix() {
    block_on(async {
        let database = Database::new();
        let connect = async || PostgresRegistry::connect(&database.pool(8)).await.unwrap();
        let contract = Contract::new().with_prefix(r#"o'clock "\:"#).unwrap();
        complete(&contract.check_partitions(Threads, connect).await.unwrap());
    });
}
