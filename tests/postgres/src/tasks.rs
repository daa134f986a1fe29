//! `run_tasks` and `run_singleton` on PostgreSQL.

use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::changing_tasks;

use super::Database;

#[tokio::test]
async fn tasks_and_singletons_move_between_workers() {
    let database = Database::new();
    let registry = PostgresRegistry::connect(&database.pool(2)).await.unwrap();
    changing_tasks::check_on_tokio(registry).await;
}
