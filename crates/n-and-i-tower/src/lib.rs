//! A tower layer that serves each HTTP request on the [`n_and_i`] worker that owns its key.
//!
//! You say how to get the key from a request. If this replica owns the key, [`ForwardLayer`] calls
//! your handler with a guard on the key's partition. Otherwise it forwards the request to the
//! owner's [address](n_and_i::Config::with_address), and streams the response back.
//!
//! ```
//! use std::{collections::HashMap, time::Duration};
//! use axum::{BoxError, Extension, Router, extract::Path, http::StatusCode, routing::post};
//! use n_and_i_tokio::{Config, MemoryRegistry, Shard, Shards, discover, shutdown_signal};
//! use n_and_i_tower::ForwardLayer;
//!
//! type Counters = HashMap<u64, u64>;
//!
//! async fn count(Path(id): Path<u64>, shard: Extension<Shard<Counters>>) -> Result<String, StatusCode> {
//!     let count = shard.with(|counters| *counters.entry(id).and_modify(|count| *count += 1).or_insert(1));
//!     Ok(count.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?.to_string())
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), BoxError> {
//!     let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//!     let config = Config::new("counters", Duration::from_secs(5))?.with_partitions(251)?;
//!     let config = config.with_address(listener.local_addr()?.to_string())?;
//!     let peers = discover(MemoryRegistry::new(), config)?.with_graceful_shutdown(shutdown_signal());
//!     let shards = Shards::<Counters>::new(peers.handle());
//!     # peers.handle().stop();
//!
//!     let layer = ForwardLayer::new(shards.clone(), |request| {
//!         request.uri.path().strip_prefix("/counters/")?.parse::<u64>().ok()
//!     });
//!     let router = Router::new().route("/counters/{id}", post(count)).layer(layer);
//!     // The server outlives the worker, because it forwards requests while the partitions move.
//!     let stopped = peers.handle().after_stop(Duration::from_secs(5));
//!     let server = axum::serve(listener, router).with_graceful_shutdown(stopped);
//!     let work = peers.run_each(async move |partition| {
//!         // A real service loads the state here, and saves it in the closure.
//!         shards.serve(&partition, Counters::new(), async |_| Ok::<_, BoxError>(())).await
//!     });
//!     let (work_result, server_result) = tokio::join!(work, server.into_future());
//!     work_result.and(Ok(server_result?))
//! }
//! ```
//!
//! While a partition moves, its requests wait for the new owner. By default, the layer retries only
//! requests that cannot have run. If it gives up, it answers with the status of a [`ForwardError`].
//! It needs a Tokio runtime with the I/O and time drivers.

mod address;
mod attempts;
mod body;
mod budget;
mod client;
mod deadline;
mod error;
mod first_serve;
mod grpc;
mod headers;
mod layer;
mod liveness;
mod marker;
mod outages;
mod outgoing;
mod prefetch;
mod read_ahead;
mod replay;
mod route;
mod service;
mod settings;
mod source;
mod stacking;
mod streams;
mod takeover;

pub use body::Body;
pub use error::{ForwardError, Miss};
pub use layer::ForwardLayer;
pub use service::Forward;
pub use source::Source;
