/// Marks a mail as sent, and returns a row only if the mail was not marked before. With `NOT sent`,
/// PostgreSQL might search the whole index of unsent mail instead of using the primary key.
const MARK: &str = "UPDATE mail SET sent = true
    WHERE id = (SELECT id FROM mail WHERE id = $1 FOR NO KEY UPDATE NOWAIT) AND sent IS NOT TRUE
    RETURNING recipient";

async fn send(db: &PgPool, id: i64) -> Result<(), BoxError> {
    let row: Option<String> = sqlx::query_scalar(MARK).bind(id).fetch_optional(db).await?;
    let Some(recipient) = row else { return Ok(()) }; // deleted or marked since the load
    tokio::time::sleep(Duration::from_secs(2)).await; // deliver the mail here
    println!("sent mail {id} to {recipient}");
    Ok(())
}
