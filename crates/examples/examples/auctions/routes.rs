//! The HTTP interface. Any replica can list the auctions. A request about a single auction is
//! forwarded to the replica that owns it.

use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::{Router, response::Result, routing::get};
use n_and_i_tower::{ForwardLayer, key_after, state_response};

use crate::auction::{Auction, Refusal};
use crate::{Auctions, schedule::now};

/// Selects one page of names. Each page starts after the last name of the previous page.
const LIST: &str = "SELECT key FROM public.auctions
    WHERE key > $1 AND value ->> 'phase' <> 'empty' ORDER BY key LIMIT 100";

pub(crate) fn router(auctions: Auctions, db: sqlx::PgPool) -> Router {
    let forward = ForwardLayer::for_state(auctions.clone(), key_after("/auctions/"));
    Router::new()
        .route("/auctions", get(list).with_state(db))
        .route("/auctions/{name}", get(show).put(create).post(bid).delete(delete))
        .route("/health", get(health))
        .layer(forward.with_retry_if(|head| head.method.is_safe()))
        .with_state(auctions)
}

/// Returns an auction's name, which is its key, if that name is valid.
fn valid(name: &str) -> Result<&str, Refusal> {
    if !(1..=64).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err((StatusCode::BAD_REQUEST, "a name must be 1 to 64 ASCII letters or digits"));
    }
    Ok(name)
}

/// Reports only a part of the worker's status. The whole status can quote a database's errors.
async fn health(auctions: State<Auctions>) -> String {
    let status = auctions.handle().status();
    format!("{}, partitions: {}", status.state, status.partitions.len())
}

async fn list(State(db): State<sqlx::PgPool>, uri: Uri) -> Result<String> {
    let after = uri.query().and_then(|query| query.strip_prefix("after=")).unwrap_or_default();
    let names = sqlx::query_scalar::<_, String>(LIST).bind(after).fetch_all(&db).await;
    // Keep the database's error from the client, because it can name a role, a table or a server.
    let names = names.inspect_err(|error| tracing::warn!(%error, "list failed"));
    Ok(names.or(Err((StatusCode::SERVICE_UNAVAILABLE, "cannot list the auctions")))?.join("\n"))
}

async fn show(auctions: State<Auctions>, name: Path<String>) -> Result<String> {
    Ok(auctions.read_str(valid(&name)?, Auction::to_json).await.map_err(state_response)??)
}

async fn create(auctions: State<Auctions>, name: Path<String>, body: String) -> Result<()> {
    let ends_at =
        body.parse().or(Err((StatusCode::BAD_REQUEST, "send the end in Unix seconds")))?;
    let update = auctions.update_str(valid(&name)?, |auction| auction.create(ends_at));
    Ok(update.await.map_err(state_response)??)
}

async fn bid(auctions: State<Auctions>, name: Path<String>, body: String) -> Result<()> {
    let (price, bidder) = body.split_once(' ').unwrap_or_default();
    let price = price.parse().or(Err((StatusCode::BAD_REQUEST, "send a price and a bidder")))?;
    // Read the clock in the closure, which can run many seconds after the request has arrived.
    let update = auctions.update_str(valid(&name)?, |auction| auction.bid(bidder, price, now()));
    Ok(update.await.map_err(state_response)??)
}

async fn delete(auctions: State<Auctions>, name: Path<String>) -> Result<()> {
    let update = auctions.update_str(valid(&name)?, |auction| {
        auction.delete(now());
        Ok(())
    });
    update.await.map_err(state_response)?
}
