//! Names and intervals at and beyond the limits of the database.

use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use n_and_i::partitions::{Answer, Request, Says, ViewRequest};
use n_and_i::{Config, Group, LeaseStore as _, RegistrationError, WorkerId};
use n_and_i_postgres::PostgresRegistry;

use super::{Database, ask, execute, pool};

const MINUTE_MS: u64 = 60_000;

fn group(prefix: &str, name: &str, millis: u64) -> Group {
    let config = Config::of_existing_group(prefix, name, Duration::from_millis(millis)).unwrap();
    config.with_partitions(4).unwrap().group().clone()
}

fn incompressible(bytes: usize) -> String {
    let mut hasher = DefaultHasher::new();
    let character = |_| {
        hasher.write_u8(0);
        char::from(b'0' + u8::try_from(hasher.finish() % 64).unwrap())
    };
    (0..bytes).map(character).collect()
}

/// Registers a worker, which writes to both tables.
async fn join(registry: &PostgresRegistry, group: &Group) -> Result<(), RegistrationError> {
    let mut request = Request::new(WorkerId::from_u128(1), Says::Stays);
    let Answer::NewEra { era, .. } = registry.execute(group, request.clone()).await? else {
        panic!("a new worker learns the era first")
    };
    (request.era, request.number) = (Some(era), request.number + 1);
    assert!(matches!(registry.execute(group, request).await?, Answer::Renewed(_)));
    Ok(())
}

#[tokio::test]
async fn the_longest_allowed_group_names_and_interval_are_accepted() {
    let database = Database::new();
    let pool = database.pool(1);
    let registry = PostgresRegistry::connect(&pool).await.unwrap();
    let groups = [
        group("", &incompressible(2600), MINUTE_MS),
        group("", &"a".repeat(4000), MINUTE_MS),
        group("é", "x", 2_147_483_647),
    ];
    for group in &groups {
        registry.check_group(group).await.unwrap();
    }
    assert_eq!(ask(&pool, "SELECT count(*)::text FROM n_and_i.groups_1").await, "0");
    for group in &groups {
        join(&registry, group).await.unwrap();
    }
    pool.close().await;
    registry.check_group(&groups[0]).await.expect("a name that always fits needs no query");
}

#[tokio::test]
async fn errors_name_the_field_the_value_and_the_limit() {
    let database = Database::new();
    let name = format!("{}_latin", database.name());
    let create = format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'");
    execute(&database.pool(1), &create).await;
    let url = database.url().replace(database.name(), &name);
    let registry = PostgresRegistry::connect(&pool(&url, 1)).await.unwrap();
    let config = Config::new("x", Duration::from_secs(1)).unwrap().with_partitions(4).unwrap();
    for (group, expected) in [
        (config.with_worker_name("名").unwrap().group().clone(), r#"worker name is "名", must"#),
        (group("", &incompressible(4000), MINUTE_MS), "4000 bytes, must be at most 2600"),
        (group(&incompressible(20_000), "x", MINUTE_MS), "20001 bytes, must be at most 2600"),
        (group("", "x", 1 << 31), "interval is 2147483648 ms, must be at most 2147483647"),
        (group("a\0", "x", MINUTE_MS), r#"prefix is "a\0", must not contain"#),
        (group("", "名", MINUTE_MS), "must all fit the database's encoding"),
    ] {
        for result in [registry.check_group(&group).await, join(&registry, &group).await] {
            let Err(RegistrationError::Configuration(reason)) = result else {
                panic!("{result:?}")
            };
            assert!(reason.to_string().contains(expected), "{reason}");
        }
    }
    let view = registry.execute_view(&group("a\0", "x", MINUTE_MS), ViewRequest::Read).await;
    assert!(matches!(view, Err(RegistrationError::Configuration(_))), "{view:?}");
}
