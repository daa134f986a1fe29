//! Checks that the SQL lease function and the core's reference table give the same answers to the
//! same requests at the same times, under faults of workers, network and server.

use std::collections::HashMap;
use std::time::Duration;

use futures_lite::future::block_on;
use n_and_i::{Config, Group, LeaseStore as _, ServerTime};
use n_and_i_core::partitions::{
    Answer, Note, Notes, Phase, Request, Table, Terms, ViewReply, ViewRequest, ViewVersion,
};
use n_and_i_core_support::histories;
use n_and_i_core_support::world::{self, Random, Store, World, seeds};
use n_and_i_core_support::{arbitrary, store_tests};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::advice_request;
use sqlx::{Connection as _, PgConnection, PgPool};

use super::{Database, ask, execute};

/// A store that sends each request to both the reference table and PostgreSQL, and compares the
/// answers. The test dictates the server's time and id.
struct Both {
    table: Option<Table>,
    notes: Notes,
    versions: Versions,
    /// Chooses the view requests, the same ones in every run.
    random: Random,
    pool: PgPool,
    /// Sets the time before each request. A pool would add two round trips for its pings.
    clock: PgConnection,
    registry: PostgresRegistry,
    _database: Database,
}

/// The expression with which the functions read the clock. `install` replaces it.
const CLOCK: &str = "date_part('epoch', clock_timestamp()) * 1000000";
const SERVER: &str = "
    CREATE OR REPLACE FUNCTION n_and_i.server_1() RETURNS text LANGUAGE sql AS $$
        SELECT test_server FROM test_state $$";

/// Installs the schema with a clock and a server id that the test sets.
async fn install(pool: &PgPool) {
    let schema = PostgresRegistry::SCHEMA.replace(CLOCK, "(SELECT test_micros FROM test_state)");
    assert!(!schema.contains("clock_timestamp"));
    execute(pool, &format!("{schema}{SERVER}")).await;
}

store_tests!(Both);

impl Default for Both {
    fn default() -> Self {
        block_on(async {
            let database = Database::new();
            let pool = database.pool(1);
            let state = "CREATE UNLOGGED TABLE test_state AS SELECT 0::bigint AS test_micros, '' AS test_server";
            execute(&pool, state).await;
            let registry = PostgresRegistry::connect(&pool).await.unwrap();
            install(&pool).await;
            Self {
                table: None,
                notes: Notes::default(),
                versions: Versions::default(),
                random: Random(1),
                pool,
                clock: PgConnection::connect(&database.url()).await.unwrap(),
                registry,
                _database: database,
            }
        })
    }
}

fn group(terms: Terms) -> Group {
    let config = Config::new("both", Duration::from_millis(terms.interval_millis.into())).unwrap();
    let config = config.with_partitions(i32::try_from(terms.partitions).unwrap()).unwrap();
    config.with_worker_name("w").unwrap().group().clone()
}

/// Maps the view versions of the SQL and of the reference to each other. Their values differ, but
/// must correspond one to one.
#[derive(Default)]
struct Versions {
    in_sql: HashMap<ViewVersion, ViewVersion>,
    in_rust: HashMap<ViewVersion, ViewVersion>,
}

impl Versions {
    fn translate(&mut self, rust: &mut ViewVersion, sql: ViewVersion) {
        assert_eq!(self.in_rust.entry(sql).or_insert(*rust), rust, "the SQL missed a change");
        *rust = *self.in_sql.entry(*rust).or_insert(sql);
    }
}

impl Both {
    /// Sets the time and the server id that the functions see.
    fn set_server(&mut self, at: ServerTime, server: u128) {
        let set = sqlx::query("UPDATE test_state SET test_micros = $1, test_server = $2");
        let set = set.bind(i64::try_from(at.as_micros()).unwrap()).bind(format!("s{server}"));
        block_on(set.execute(&mut self.clock)).unwrap();
    }

    /// Follows some lease requests with a view request. Notes may be outdated.
    fn view_request(&mut self, after: &Request) -> Option<ViewRequest> {
        let text = self.random.pick(&["", "address=a:1", r#" o'clock \ "é" "#]);
        let note = Note::new(1 + self.random.below(after.number + 1), text).unwrap();
        match self.random.below(24) {
            0 | 1 => Some(ViewRequest::Publish { worker: after.worker, note }),
            2 | 3 => Some(ViewRequest::Read),
            4 => Some(ViewRequest::Version),
            8 | 9 => {
                let workers = [after.worker].repeat(self.random.pick(&[0, 1]));
                Some(ViewRequest::ReadChanges { era: after.era?, token: after.token, workers })
            }
            5..=7 => {
                let seed = self.random.below(1 << 32);
                advice_request(&mut self.notes, self.table.as_ref(), after, seed)
            }
            _ => None,
        }
    }

    fn compare_view(&mut self, terms: Terms, request: &ViewRequest, at: ServerTime) {
        let mut expected = self.notes.answer(self.table.as_ref(), request, at);
        let mut found =
            block_on(self.registry.execute_view(&group(terms), request.clone())).unwrap();
        match (&mut expected, &mut found) {
            (ViewReply::Version(rust), ViewReply::Version(sql)) => {
                self.versions.translate(rust, *sql);
            }
            (ViewReply::View(rust), ViewReply::View(sql))
            | (ViewReply::Changes { view: rust, .. }, ViewReply::Changes { view: sql, .. }) => {
                self.versions.translate(&mut rust.version, sql.version);
                for worker in rust.workers.iter_mut().chain(&mut sql.workers) {
                    // The reference stores no names. A leaving worker's target is unused: only the
                    // SQL resets it.
                    worker.name = None;
                    worker.target.take_if(|_| worker.phase == Phase::Leaving);
                }
            }
            _ => {}
        }
        assert_eq!(found, expected, "{request:?} at {at}: {:#?}", self.table);
    }
}

impl Store for Both {
    type State = (Option<Table>, Notes, String);

    fn answer(
        &mut self,
        terms: Terms,
        request: &Request,
        at: ServerTime,
        server: Option<u128>,
    ) -> Answer {
        let before = self.table.clone();
        let mut expected =
            Table::answer_by_server_clock(&mut self.table, terms, request, at, server);
        self.notes.annotate(self.table.as_ref(), request.worker, &mut expected);
        self.set_server(at, server.unwrap());
        let found = block_on(self.registry.execute(&group(terms), request.clone()));
        let found = found.unwrap_or_else(|error| panic!("{error}: {request:?} {before:#?}"));
        if let (Answer::Renewed(found), Answer::Renewed(expected)) = (&found, &mut expected) {
            self.versions.translate(expected.version.as_mut().unwrap(), found.version.unwrap());
        }
        assert_eq!(found, expected, "{request:?} at {at}: {before:#?}");
        if let Some(request) = self.view_request(request) {
            self.compare_view(terms, &request, at);
        }
        found
    }

    /// Empties the tables, as a crash does. A new database would take much longer.
    fn lose_data(&mut self) {
        self.table = None;
        self.notes = Notes::default();
        self.versions = Versions::default();
        block_on(execute(&self.pool, "TRUNCATE n_and_i.groups_1, n_and_i.workers_1"));
    }

    fn state(&mut self) -> Self::State {
        let sql = "SELECT json_build_object('groups', (SELECT coalesce(json_agg(row), '[]') FROM n_and_i.groups_1 AS row),
            'workers', (SELECT coalesce(json_agg(row), '[]') FROM n_and_i.workers_1 AS row))::text";
        (self.table.clone(), self.notes.clone(), block_on(ask(&self.pool, sql)))
    }

    fn go_back(&mut self, (table, notes, rows): &Self::State) {
        self.notes.clone_from(notes);
        self.table.clone_from(table);
        for table in ["groups", "workers"] {
            // Skip the trigger that marks restored rows. It would start a new era after every
            // rollback, and so hide a mistake in any other check for data loss.
            let sql = format!(
                "SET LOCAL session_replication_role = replica;
                DELETE FROM n_and_i.{table}_1; INSERT INTO n_and_i.{table}_1
                SELECT * FROM json_populate_recordset(NULL::n_and_i.{table}_1, $${rows}$$::json -> '{table}')"
            );
            block_on(execute(&self.pool, &sql));
        }
    }
}

#[test]
#[ignore = "long search"]
fn the_sql_function_matches_the_reference_table_under_faults() {
    // The database always notices when it has lost data.
    histories::misbehave::<Both>(4, 100, |_| true);
}

#[test]
fn the_sql_function_matches_the_reference_table_when_group_parameters_change() {
    histories::change_terms::<Both>();
}

#[test]
fn the_sql_function_matches_the_reference_table_with_scattered_partitions() {
    histories::lose_scattered::<Both>();
}

#[test]
fn a_registry_rollback_to_a_workers_outdated_partition_claim_is_detected() {
    histories::go_back_to_a_claim::<Both>();
}

#[test]
fn view_versions_and_stamps_never_repeat_even_after_a_rollback() {
    histories::write_stamps(|both: &mut Both, request, at| {
        both.set_server(at, 1);
        block_on(both.registry.execute_view(&group(world::terms(12)), request.clone())).unwrap()
    });
}

#[test]
fn the_sql_function_matches_the_reference_table_on_arbitrary_requests() {
    arbitrary::requests::<Both>(3, false);
}

#[test]
#[ignore = "long search"]
fn the_sql_function_matches_the_reference_table_with_random_group_parameters() {
    seeds(1).for_each(|seed| World::<Both>::mix_terms(seed, 60));
}

#[test]
fn the_last_worker_to_drain_sees_zero_members_even_if_another_has_just_left() {
    histories::drain_beside_a_vacancy::<Both>();
}

#[test]
fn a_group_has_no_version_after_seven_silent_intervals() {
    const START: u64 = 1_800_000_000_000_000;
    let (mut both, terms) = (Both::default(), world::terms(12));
    histories::owner_above_target(&mut both, ServerTime::from_micros(START));
    let limit = START + 7_000 * u64::from(terms.interval_millis);
    // The first time is after a step of the clock back.
    for (micros, exists) in [(START - 1_000_000_000, true), (limit, true), (limit + 1, false)] {
        let at = ServerTime::from_micros(micros);
        both.set_server(at, 1);
        both.compare_view(terms, &ViewRequest::Version, at);
        let reply = block_on(both.registry.execute_view(&group(terms), ViewRequest::Version));
        assert_eq!(reply.unwrap() != ViewReply::NoGroup, exists, "at {at}");
    }
}

#[test]
fn creating_a_group_deletes_other_groups_only_after_a_day_without_requests() {
    let both = Both::default();
    for (name, seconds, left) in [("a", 1_000, "a"), ("b", 4_600, "ab"), ("c", 88_000, "bc")] {
        let start = format!(
            "UPDATE test_state SET test_micros = {seconds}000000;
            SELECT n_and_i.renew_1('{name}', 5000, 1, gen_random_uuid(), 1, '', 0, 0)"
        );
        block_on(execute(&both.pool, &start));
        let names = "SELECT string_agg(name, '' ORDER BY name) FROM n_and_i.groups_1";
        assert_eq!(block_on(ask(&both.pool, names)), left);
    }
}

#[test]
fn an_owner_of_excess_partitions_renews_on_the_fast_path_only_with_a_placement_plan() {
    let (mut both, at) = (Both::default(), ServerTime::from_micros(1_800_000_000_000_000));
    let Request { worker, era, revision, .. } = histories::owner_above_target(&mut both, at);
    let era = era.unwrap();
    for (number, is_planned, start) in [(20, true, "same "), (21, false, "ok ")] {
        let renew = format!(
            "SELECT n_and_i.serve_renewal_1('{{both}}', 5000, 12, '{worker}', {number}, '{era}', {revision}, 1, true, {is_planned})"
        );
        let reply: String = block_on(ask(&both.pool, &renew));
        assert!(reply.starts_with(start), "{reply}");
    }
}
