//! The inserts under "Storing each item once" tell a duplicate from a lost claim, on PostgreSQL.

use super::feeds::{
    Feeds, NEW_TOKEN, OLD_TOKEN, assert_fails, bind, execute, insert_and_batch_claim, replaced,
    without,
};
use super::{PAGE, statements, statements_under};
use crate::sql::{between, run};

const CARDINALITY_VIOLATION: &str = "21000";
const INSUFFICIENT_PRIVILEGE: &str = "42501";
const OBJECT_NOT_IN_PREREQUISITE_STATE: &str = "55000";

/// Returns the page's fenced insert, with the ending that stores its item once.
fn insert_one() -> String {
    let [insert, _] = insert_and_batch_claim();
    let ending = between(PAGE, "end the fenced insert with `", "`");
    replaced(insert, ";", &format!(" {ending}"))
}

fn insert_many() -> &'static str {
    let [insert] = statements_under("### Storing each item once");
    insert
}

async fn feeds_with_a_unique_key() -> Feeds {
    let key = between(PAGE, "a unique key on `", "`");
    let mut feeds = Feeds::create().await;
    run(&mut feeds.first, &format!("ALTER TABLE items ADD UNIQUE {key}")).await;
    feeds
}

async fn titles(feeds: &mut Feeds) -> Vec<String> {
    let titles = sqlx::query_scalar("SELECT title FROM items ORDER BY title");
    titles.fetch_all(&mut feeds.first).await.unwrap()
}

/// Returns the rows that `insert` counts for a new item, for a duplicate, and for a late write.
async fn counts(insert: &str) -> [u64; 3] {
    let [_, claim, ..] = statements();
    let mut feeds = feeds_with_a_unique_key().await;
    let new = run(&mut feeds.first, &bind(insert, 1, OLD_TOKEN)).await;
    let duplicate = run(&mut feeds.first, &bind(insert, 1, OLD_TOKEN)).await;
    run(&mut feeds.first, &bind(claim, 1, NEW_TOKEN)).await;
    let late_insert = replaced(insert, ":title", "'late'");
    let late = run(&mut feeds.first, &bind(&late_insert, 1, OLD_TOKEN)).await;
    assert_eq!(titles(&mut feeds).await, ["news"]);
    [new, duplicate, late]
}

#[tokio::test]
async fn a_new_item_and_a_duplicate_count_as_one_row_and_a_late_write_as_none() {
    let insert = insert_one();
    assert_eq!(counts(&insert).await, [1, 1, 0]);
    let do_nothing = replaced(&insert, "DO UPDATE SET title = excluded.title", "DO NOTHING");
    assert_eq!(counts(&do_nothing).await, [1, 0, 0]);
}

#[tokio::test]
async fn a_statement_with_the_same_key_twice_fails_unless_it_drops_its_duplicates() {
    let mut feeds = feeds_with_a_unique_key().await;
    run(&mut feeds.first, &bind(&insert_one(), 1, OLD_TOKEN)).await;
    let insert = bind(insert_many(), 1, OLD_TOKEN);
    assert_eq!(run(&mut feeds.first, &insert).await, 3, "each distinct title must count once");
    assert_eq!(titles(&mut feeds).await, ["news", "sport", "weather"]);

    let with_duplicates = without(&insert, "DISTINCT ON (title)");
    assert_fails(execute(&mut feeds.first, with_duplicates).await, CARDINALITY_VIOLATION);
}

#[tokio::test]
async fn the_insert_of_many_items_waits_for_a_claim_and_then_inserts_nothing() {
    let [_, claim, ..] = statements();
    let mut feeds = feeds_with_a_unique_key().await;
    feeds.begin(&bind(claim, 1, NEW_TOKEN)).await;
    let late_insert = feeds.start(bind(insert_many(), 1, OLD_TOKEN)).await;
    feeds.commit().await;
    assert_eq!(late_insert.await.unwrap().unwrap(), 0);
}

/// PostgreSQL does not lock a row that the same statement has changed, but skips it.
#[tokio::test]
async fn the_insert_of_many_items_stores_all_although_a_trigger_first_updates_the_feed() {
    let mut feeds = feeds_with_a_unique_key().await;
    let trigger = "CREATE FUNCTION touch_feed() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            UPDATE feeds SET token = token WHERE id = NEW.feed;
            RETURN NEW;
        END $$;
        CREATE TRIGGER touch_feed BEFORE INSERT ON items
            FOR EACH ROW EXECUTE FUNCTION touch_feed()";
    run(&mut feeds.first, trigger).await;
    let locking_in_the_join = "INSERT INTO items (feed, title)
        SELECT id, title FROM feeds, unnest('{news, sport, weather}'::text[]) AS title
        WHERE id = 1 FOR NO KEY UPDATE OF feeds";
    assert_eq!(run(&mut feeds.first, locking_in_the_join).await, 1);

    assert_eq!(run(&mut feeds.first, &bind(insert_many(), 1, OLD_TOKEN)).await, 3);
    assert_eq!(titles(&mut feeds).await, ["news", "sport", "weather"]);
}

#[tokio::test]
async fn only_a_duplicate_fires_an_update_trigger() {
    let mut feeds = feeds_with_a_unique_key().await;
    let trigger = "CREATE TABLE updates (title text);
        CREATE FUNCTION record_update() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO updates VALUES (NEW.title);
            RETURN NULL;
        END $$;
        CREATE TRIGGER record_update AFTER UPDATE ON items
            FOR EACH ROW EXECUTE FUNCTION record_update()";
    run(&mut feeds.first, trigger).await;
    for updates in [0, 1] {
        run(&mut feeds.first, &bind(&insert_one(), 1, OLD_TOKEN)).await;
        assert_eq!(run(&mut feeds.first, "SELECT FROM updates").await, updates);
    }
}

#[tokio::test]
async fn even_a_new_item_needs_the_privileges_select_and_update() {
    let mut feeds = feeds_with_a_unique_key().await;
    let role = feeds.create_role().await;
    let insert = bind(&insert_one(), 1, OLD_TOKEN);
    let mut insert_with = async |privileges: &str| {
        let grant = format!(
            "RESET ROLE; REVOKE ALL ON items FROM {role};
            GRANT {privileges} ON items TO {role}; SET ROLE {role}"
        );
        run(&mut feeds.first, &grant).await;
        execute(&mut feeds.first, insert.clone()).await
    };
    assert_fails(insert_with("INSERT, SELECT").await, INSUFFICIENT_PRIVILEGE);
    assert_fails(insert_with("INSERT, UPDATE").await, INSUFFICIENT_PRIVILEGE);
    assert_eq!(insert_with("INSERT, SELECT, UPDATE").await.unwrap(), 1);
}

#[tokio::test]
async fn even_a_new_item_needs_a_primary_key_in_a_published_table() {
    let mut feeds = feeds_with_a_unique_key().await;
    run(&mut feeds.first, "CREATE PUBLICATION everything FOR ALL TABLES").await;
    let insert = bind(&insert_one(), 1, OLD_TOKEN);
    assert_fails(execute(&mut feeds.first, insert.clone()).await, OBJECT_NOT_IN_PREREQUISITE_STATE);
    run(&mut feeds.first, "ALTER TABLE items ADD PRIMARY KEY (feed, title)").await;
    assert_eq!(run(&mut feeds.first, &insert).await, 1);
}
