const UNSENT: &str = "SELECT id FROM mail
    WHERE abs(id % 251) = ANY($1) AND NOT sent AND id <> ALL($2)
    ORDER BY tried NULLS FIRST, id LIMIT 100";

async fn unsent(
    db: &sqlx::PgPool,
    partitions: Vec<i32>,
    skipped: Vec<i64>,
) -> sqlx::Result<Vec<(i64, ())>> {
    let ids = sqlx::query_scalar(UNSENT).bind(partitions).bind(skipped);
    Ok(ids.fetch_all(db).await?.into_iter().map(|id| (id, ())).collect())
}
