//! Opens connections that are configured like those of the service's pool, but take none of its slots.

use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_io::Timer;
use async_lock::Mutex;
use futures_lite::future::{Boxed, or};
use sqlx::{ConnectOptions, Connection, Error, PgConnection, PgPool};

use crate::error::is_too_many_connections;
use crate::timeout::STEP;

/// How long a handshake may take before a second connection looks for the cause.
const DIAGNOSE_AFTER: Duration = Duration::from_millis(500);

/// Opens connections, and keeps one unfinished handshake when its caller gives up.
///
/// A slow server and a silent one look alike. So the next caller races the kept handshake, which wins on a slow server,
/// against a new one, which wins after the silence.
#[derive(Default)]
pub(crate) struct Dialer {
    kept: Mutex<Option<Handshake>>,
    refusal: Refusal,
}

/// The server's latest "too many connections". It ends no handshake, because that handshake may hold the last slot.
type Refusal = Arc<Mutex<Option<Error>>>;

struct Handshake {
    started: Instant,
    connection: Boxed<sqlx::Result<PgConnection>>,
}

impl Dialer {
    pub(crate) async fn dial(&self, template: &PgPool) -> sqlx::Result<PgConnection> {
        let connection: Boxed<_> = Box::pin(open(template.clone(), self.refusal.clone()));
        let Some(mut slot) = self.kept.try_lock() else { return connection.await };
        let opened = if let Some(kept) = slot.as_mut().filter(|it| it.started.elapsed() < STEP) {
            or(&mut kept.connection, connection).await
        } else {
            let handshake = slot.insert(Handshake { started: Instant::now(), connection });
            (&mut handshake.connection).await
        };
        *slot = None;
        opened
    }

    /// Closes a kept handshake that has timed out. It holds a server slot, and the next dial may never come.
    pub(crate) fn close_expired(&self) {
        if let Some(mut slot) = self.kept.try_lock() {
            slot.take_if(|kept| kept.started.elapsed() >= STEP);
        }
    }

    /// Returns the likely cause of a timeout while connecting.
    pub(crate) fn explain(&self, timeout: Error) -> Error {
        self.refusal.try_lock().and_then(|mut refusal| refusal.take()).unwrap_or(timeout)
    }
}

/// Connects through a temporary copy of the pool, which is the only way to run its `after_connect`.
async fn open(template: PgPool, refusal: Refusal) -> sqlx::Result<PgConnection> {
    let options = template.connect_options();
    let copy = template.options().clone().min_connections(0).acquire_timeout(STEP);
    let copy = copy.max_lifetime(None).idle_timeout(None).connect_lazy_with((*options).clone());
    // A pool retries a refused connection and never reports the cause.
    let diagnosis = async {
        Timer::after(DIAGNOSE_AFTER).await;
        match options.connect().await {
            Err(full) if is_too_many_connections(&full) => *refusal.lock().await = Some(full),
            second => second?.close().await?,
        }
        pending().await
    };
    let connection = or(copy.acquire(), diagnosis).await?.detach();
    *refusal.lock().await = None;
    Ok(connection)
}
