use std::time::{Duration, Instant};

use n_and_i_tokio::{BoxError, Lease};
use sqlx::PgPool;

/// Without `NOWAIT`, each try of a locked row would keep one more of the pool's connections.
/// `SKIP LOCKED` would send the customer's later rows first.
/// With `customer = $1`, PostgreSQL may search the primary key, past every sent row.
const OLDEST: &str = "SELECT id, payload FROM outbox WHERE customer BETWEEN $1 AND $1 AND NOT sent
    ORDER BY customer, id LIMIT 1 FOR NO KEY UPDATE NOWAIT";

async fn send_in_order<F: Future<Output = Result<(), BoxError>>>(
    db: &PgPool,
    lease: &Lease,
    customer: i64,
    publish: impl Fn(String) -> F,
) -> Result<(), BoxError> {
    let began = Instant::now();
    let mut has_sent = false;
    while lease.is_live() && began.elapsed() < Duration::from_secs(1) {
        let row = sqlx::query_as(OLDEST).bind(customer).fetch_optional(db).await?;
        let Some((id, payload)): Option<(i64, String)> = row else { break };
        match publish(payload).await {
            Ok(()) => has_sent = true,
            // Only a success resets the backoff, and under a rate limit every job ends in an error.
            Err(error) if has_sent => {
                eprintln!("the next job retries row {id}: {error}");
                break;
            }
            Err(error) => return Err(error),
        }
        sqlx::query("UPDATE outbox SET sent = true WHERE id = $1").bind(id).execute(db).await?;
    }
    Ok(())
}
