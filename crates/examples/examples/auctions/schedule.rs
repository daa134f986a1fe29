//! Closes this worker's auctions when they are due, and purges those deleted over a day ago.

use std::time::{Duration, UNIX_EPOCH};

use futures_util::{StreamExt, stream};
use tokio::time::{sleep, timeout};

use crate::Auctions;

/// Selects the auctions that are due to close. The query has no `LIMIT`, because auctions that keep
/// failing to close would fill the result and crowd out the others. It skips locked rows, because
/// the sweep would otherwise have to wait for their saves to time out.
///
/// The query keeps the due rows locked until the server has sent all of them. So if a worker
/// freezes while it receives a very long list, the rows stay locked, and their next owner cannot
/// close these auctions.
const DUE: &str = "SELECT key FROM public.auctions WHERE due <= $1 AND partition = ANY($2)
    FOR NO KEY UPDATE SKIP LOCKED";
/// Removes the rows of auctions that were deleted over a day ago. A deleted auction keeps an empty
/// row for that long, because a delayed first save of its key would otherwise create the row again.
const PURGE: &str = "DELETE FROM public.auctions WHERE key IN (SELECT key FROM public.auctions
    WHERE deleted_at < $1 - 86400 LIMIT 1000 FOR UPDATE SKIP LOCKED)";
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(auctions: Auctions, db: sqlx::PgPool) {
    loop {
        if let Err(error) = sweep(&auctions, &db).await {
            tracing::warn!(%error, "sweep failed");
        }
        sleep(Duration::from_secs(1)).await;
    }
}

async fn sweep(auctions: &Auctions, db: &sqlx::PgPool) -> Result<(), axum::BoxError> {
    let owned = auctions.handle().status().partitions;
    let due = sqlx::query_scalar(DUE).bind(now()).bind(owned).fetch_all(db);
    let names: Vec<String> = timeout(QUERY_TIMEOUT, due).await??;
    stream::iter(names).for_each_concurrent(100, |name| close(auctions, name)).await;
    timeout(QUERY_TIMEOUT, sqlx::query(PURGE).bind(now()).execute(db)).await??;
    Ok(())
}

/// Closes an auction if it is due. The due time is checked again here, because the auction may have
/// been replaced by another of the same name since the query.
///
/// The auction is saved even if it is not due, because the copy in memory may be out of date. That
/// happens, for example, if an earlier save reached the database late. The new save then fails with
/// a conflict, which makes `KeyedState` load the newer row.
async fn close(auctions: &Auctions, name: String) {
    let update = auctions.update(&name, |auction| {
        auction.close_if_due(now());
        Ok::<_, ()>(())
    });
    // `KeyedState` logs a failed load or save. The row stays due, so the next sweep retries.
    _ = update.await;
}

pub(crate) fn now() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed()
}
