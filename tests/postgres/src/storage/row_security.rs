//! Loads from a table with row-level security.

use n_and_i::Storage;
use n_and_i_test_support::FaultProxy;
use sqlx::PgPool;

use super::{Counters, assert_failed, counters, increment_all, save, sum};
use crate::{Database, comes_true, execute, pool, waiting_for};

const HIDDEN: &str = "row-level security hides every row of public.";
const ENABLE: &str = "ALTER TABLE counters ENABLE ROW LEVEL SECURITY";

/// A table whose key 7 has the value 9, and the storage of a user who does not own that table.
struct Setup {
    database: Database,
    admin: PgPool,
    user: String,
    proxy: FaultProxy,
    storage: Counters,
}

impl Setup {
    async fn new() -> Self {
        let (database, admin, _) = counters().await;
        let (user, _) = database.user().await;
        execute(&admin, &format!("GRANT SELECT, INSERT, UPDATE ON counters TO {user}")).await;
        let proxy = FaultProxy::start(database.port());
        let url = format!("postgres://{user}@127.0.0.1:{}/{}", proxy.port(), database.name());
        let storage = Counters::connect(&pool(&url, 1), "counters").await.unwrap();
        save(&storage, 7, 9, None).await.unwrap();
        Self { database, admin, user, proxy, storage }
    }

    async fn load(&self, key: i64) -> Result<i64, String> {
        self.storage.load(&key).await.map(|(value, _)| value).map_err(|error| error.to_string())
    }

    /// Loads a key that must have this value. Returns how many round trips that took.
    async fn round_trips(&self, key: i64, value: i64) -> u32 {
        let before = self.proxy.requests();
        assert_eq!(self.load(key).await, Ok(value));
        self.proxy.requests() - before
    }
}

#[tokio::test]
async fn a_load_fails_exactly_while_no_policy_lets_the_user_select() {
    let setup = Setup::new().await;
    let Setup { admin, user, .. } = &setup;
    // The storage keeps its connection, so it must notice each change on that connection.
    assert_eq!(setup.load(8).await, Ok(0));
    let roles = format!("CREATE ROLE team_{user} ROLE {user}; CREATE ROLE other_{user}");
    execute(admin, &format!("{roles}; {ENABLE}")).await;
    for (policy, lets_select) in [
        (None, false),
        (Some("USING (true)".to_owned()), true),
        (Some("FOR INSERT WITH CHECK (true)".to_owned()), false),
        (Some(format!("FOR SELECT TO {user} USING (true)")), true),
        (Some("WITH CHECK (true)".to_owned()), false),
        (Some("USING (true) WITH CHECK (false)".to_owned()), true),
        (Some("FOR SELECT".to_owned()), false),
        (Some("FOR UPDATE USING (true)".to_owned()), false),
        (Some(format!("TO other_{user}, team_{user} USING (true)")), true),
        (Some(format!("TO other_{user} USING (true)")), false),
        (Some("AS RESTRICTIVE USING (true)".to_owned()), false),
    ] {
        execute(admin, "DROP POLICY IF EXISTS workers ON counters").await;
        if let Some(policy) = &policy {
            execute(admin, &format!("CREATE POLICY workers ON counters {policy}")).await;
        }
        let loaded = <[_; 2]>::from(tokio::join!(setup.load(7), setup.load(8)));
        if lets_select {
            assert_eq!(loaded, [Ok(9), Ok(0)], "{policy:?}");
        } else {
            for result in loaded {
                assert!(result.as_ref().is_err_and(|error| error.contains(HIDDEN)), "{result:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_policy_of_another_table_does_not_count() {
    let setup = Setup::new().await;
    let other = "CREATE TABLE other (); CREATE POLICY workers ON other USING (true)";
    execute(&setup.admin, &format!("{other}; {ENABLE}")).await;
    assert!(setup.load(7).await.unwrap_err().contains(HIDDEN));
}

#[tokio::test]
async fn the_owner_needs_a_policy_only_if_row_security_is_forced() {
    let setup = Setup::new().await;
    let Setup { admin, user, .. } = &setup;
    execute(admin, &format!("{ENABLE}, OWNER TO {user}")).await;
    assert_eq!((setup.load(7).await, setup.load(8).await), (Ok(9), Ok(0)));
    execute(admin, "ALTER TABLE counters FORCE ROW LEVEL SECURITY").await;
    assert!(setup.load(7).await.unwrap_err().contains(HIDDEN));
}

#[tokio::test]
async fn with_a_policy_everything_works_and_only_a_new_key_takes_a_second_round_trip() {
    let setup = Setup::new().await;
    assert_eq!(setup.round_trips(8, 0).await, 1);
    let policy = "CREATE POLICY workers ON counters USING (true)";
    execute(&setup.admin, &format!("{ENABLE}; {policy}")).await;
    assert_eq!(setup.round_trips(7, 9).await, 1);
    assert_eq!(setup.round_trips(8, 0).await, 2);

    assert_failed(&increment_all(&setup.storage, 20).await, &[]);
    assert_eq!(sum(&setup.admin).await, "29");
}

#[tokio::test]
async fn a_user_who_may_not_read_the_policies_loads_new_keys_without_reconnecting() {
    let setup = Setup::new().await;
    let policy = "CREATE POLICY workers ON counters USING (true)";
    let revoke = "REVOKE SELECT ON pg_policy FROM PUBLIC";
    execute(&setup.admin, &format!("{ENABLE}; {policy}; {revoke}")).await;
    for key in [8, 9] {
        assert_eq!(setup.round_trips(key, 0).await, 1);
    }
    assert_eq!(setup.proxy.connections(), 1);
}

/// A migration that enables row security often creates the policy in its next statement.
#[tokio::test]
async fn a_policy_that_is_created_during_a_load_does_not_vouch_for_a_row_that_was_hidden() {
    let setup = Setup::new().await;
    let admin = &setup.admin;
    // These locks make the load run after the first statement, and before the second.
    let mut first = admin.begin().await.unwrap();
    sqlx::raw_sql(ENABLE).execute(&mut *first).await.unwrap();
    let migrate = async {
        comes_true(admin, &waiting_for("Lock", "count(*) = 1")).await;
        let other_session = setup.database.pool(1);
        let second = execute(&other_session, "CREATE POLICY workers ON counters USING (true)");
        let commit_first = async {
            comes_true(admin, &waiting_for("Lock", "bool_or(query LIKE 'CREATE%')")).await;
            first.commit().await.unwrap();
        };
        tokio::join!(second, commit_first);
    };
    let (loaded, ()) = tokio::join!(setup.load(7), migrate);
    // On a busy machine, the load can time out behind the locks.
    assert!(loaded.is_err() || loaded == Ok(9), "{loaded:?}");
    assert_eq!(setup.load(7).await, Ok(9));
}
