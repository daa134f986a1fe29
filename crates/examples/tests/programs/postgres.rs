//! The program of the page on PostgreSQL, with the table of that page.

use std::collections::BTreeSet;
use std::process::Command;

use n_and_i_test_support::{PostgresServer, Process, eventually, example};
use rustix::process::Signal;
use sqlx::Connection;

use super::{said, share};

const PAGE: &str = include_str!("../../../../docs/guides/getting-started-postgres.md");

/// On a slow machine a minute may pass.
const ONCE: &str = "
    CREATE FUNCTION once() RETURNS trigger LANGUAGE plpgsql AS
        $$ BEGIN NEW.due := 'infinity'; RETURN NEW; END $$;
    CREATE TRIGGER once BEFORE UPDATE ON feeds FOR EACH ROW EXECUTE FUNCTION once()";

#[test]
fn five_workers_share_a_table() {
    let server = PostgresServer::start();
    let url = server.url("postgres");
    let (_, sql) = PAGE.split_once("<<'SQL'\n").unwrap();
    let (sql, _) = sql.split_once("\nSQL\n").unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut db = sqlx::PgConnection::connect(&url).await.unwrap();
        sqlx::raw_sql(sql).execute(&mut db).await.unwrap();
        sqlx::raw_sql(ONCE).execute(&mut db).await.unwrap();
    });

    let start = |_| {
        let mut command = Command::new(example("feed-reader-postgres"));
        Process::start(command.env("POSTGRES_URL", &url).env("NO_COLOR", "1"))
    };
    let mut processes: [Process; 5] = std::array::from_fn(start);
    share(&processes.each_ref());
    eventually("all have read some", || {
        processes.iter().all(|one| said(one, "reads").len() > 100).then_some(())
    });
    for process in &mut processes {
        process.signal(Signal::TERM);
        assert!(process.end().success(), "it leaves in order");
    }
    let read: Vec<String> = processes.iter().flat_map(|one| said(one, "reads")).collect();
    let distinct: BTreeSet<&String> = read.iter().collect();
    // Where the machine was too busy to finish in time.
    let lines = processes.iter().flat_map(Process::lines);
    let unfinished = lines.filter(|line| line.contains("work dropped")).count();
    assert!(read.len() - distinct.len() <= unfinished, "{unfinished} unfinished, {read:?}");
}
