//! The mail sender with the guide's job for an effect that must never happen twice.

use std::future::pending;
use std::time::Duration;

use n_and_i_test_support::{Process, eventually};
use rustix::process::Signal;
use sqlx::PgPool;
use tokio::time::sleep;

use super::first_queries::assert_joins_once_it_may_update;
use super::{GUIDE, INTERVAL, JOB_TIMEOUT, Service, choose_options, repeats};
use crate::database::Database;
use crate::said;

copied_example!(example, "mail-sender-at-most-once.rs");

const SNIPPET: &str = include_str!("at_most_once/snippet.rs");

/// Replaces the job's placeholder. The job prints `sent mail` once this has returned.
async fn deliver(_: &PgPool, id: i64, recipient: &str) -> sqlx::Result<()> {
    println!("delivers {id}");
    if recipient == "dead" {
        pending::<()>().await;
    }
    sleep(Duration::from_secs(1)).await;
    Ok(())
}

fn await_all_marked(service: &Service) {
    eventually("all mail is marked", || (service.count("NOT sent") == 0).then_some(()));
}

/// Returns the number of jobs that have completed their delivery, or have timed out. Only a stall
/// of the machine makes a healthy job time out.
fn ended_jobs(service: &Service) -> usize {
    let lines = service.workers.all().flat_map(Process::lines);
    lines.filter(|line| line.starts_with("sent mail") || line.contains("task failed")).count()
}

#[test]
fn the_guide_quotes_the_tested_job() {
    let quote = format!("```rust,ignore\n{SNIPPET}```");
    assert!(GUIDE.contains(&quote), "the guide lacks:\n{SNIPPET}");
}

#[test]
fn the_sender_joins_once_its_role_may_run_the_mark() {
    assert_joins_once_it_may_update(example::run, &["sent"]);
}

#[test]
#[ignore = "real fault scenario"]
fn a_rollout_loses_no_mail_and_a_kill_repeats_none() {
    let mut service = Service::start(example::run, Database::shared, "own");
    for _ in 0..2 {
        service.start_worker();
    }
    service.keep_busy_until_settled();
    for _ in 0..2 {
        service.start_worker();
        service.workers.stop(1);
        service.keep_busy_until_settled();
    }
    await_all_marked(&service);
    let mails = service.count("true");
    eventually("each mail's job has ended", || (ended_jobs(&service) >= mails).then_some(()));

    // Kill the worker in the middle of this mail's delivery.
    service.add_mail(1, "dead");
    let hung = service.database.sql("SELECT id FROM mail WHERE recipient = 'dead'");
    let workers = &mut service.workers;
    let owner = eventually("the delivery begins", || {
        workers.present.iter().position(|worker| said(worker, "delivers").contains(&hung))
    });
    workers.present.swap(owner, 1);
    workers.end_newest(Signal::KILL);
    let is_marked = service.count("sent AND recipient = 'dead'") == 1;
    assert!(is_marked, "the next owner must not find the interrupted mail");
    service.keep_busy_until_settled();

    await_all_marked(&service);
    service.workers.stop(1);
    assert_eq!(repeats(&service.deliveries()), 0);
}

/// Returns a statement that prepares the guide's `MARK` under the name `mark`.
fn prepare_mark() -> String {
    let (_, rest) = SNIPPET.split_once("const MARK: &str = \"").unwrap();
    let (mark, _) = rest.split_once('"').unwrap();
    format!("PREPARE mark (bigint) AS {mark}")
}

/// The second job is that of a former owner that has frozen after its load.
#[test]
fn only_the_first_of_two_jobs_gets_the_row() {
    let database = Database::shared().with_tables_of(GUIDE);
    let mark = || database.sql(&format!("{}; EXECUTE mark (1)", prepare_mark()));
    assert!(mark().contains("user1@example.com"));
    assert!(mark().ends_with("UPDATE 0"));
}

#[test]
fn the_mark_does_not_scan_the_unsent_mail() {
    let database = Database::shared().with_tables_of(GUIDE);
    database.sql("UPDATE mail SET sent = true");
    database.sql("VACUUM FULL ANALYZE mail");
    let plan = database.sql(&format!("{}; EXPLAIN EXECUTE mark (1)", prepare_mark()));
    assert!(plan.contains("mail_pkey") && !plan.contains("mail_tried_id_idx"), "{plan}");
}
