//! Shares a temporary client among requests while the service's client is unavailable.
//!
//! After a connection reset, fred sleeps for its reconnect policy's delay, one second by default,
//! before it even tries to reconnect. A worker with pairs that waits so long misses its turn, which
//! pauses the whole group. So its registration takes a temporary client meanwhile, which concurrent
//! registrations share. Once a connection attempt has failed, the server is down, and only the
//! service's client keeps trying.
//!
//! All requests take the temporary client while the service's client is [silent](crate::silence)
//! after a timeout. With a dedicated client for a single server, they also take it while that
//! client connects. In both cases, each of the dedicated client's requests that finds no temporary
//! client connects one of its own, unless a registration's shared attempt is still under way.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Mutex;

use super::TemporaryClient;
use crate::connections::Connection;

/// The temporary client of one [`Connection`]. It closes when its last request has completed. With
/// a dedicated client for a single server, it stays open for at least a quarter of the interval.
#[derive(Default)]
pub(crate) struct TemporaryClientCache {
    /// Usually locked while connecting, so that concurrent callers share one attempt.
    current: Mutex<Weak<TemporaryClient>>,
    /// The number of failed attempts, so that those callers share a failure too.
    failures: AtomicU64,
}

impl TemporaryClientCache {
    /// Lets requests use this temporary client for as long as the caller keeps it.
    pub(crate) async fn offer(&self, temporary: &Arc<TemporaryClient>) {
        *self.current.lock().await = Arc::downgrade(temporary);
    }

    /// Returns a connected temporary client, or `None` if the request should use the service's
    /// client.
    pub(crate) async fn get(
        &self,
        of: &Connection,
        interval: Duration,
    ) -> Option<Arc<TemporaryClient>> {
        let is_needed = || of.needs_temporary_client() || of.is_interrupted(interval);
        let failures = self.failures.load(Ordering::SeqCst);
        let mut current = self.current.lock().await;
        if !is_needed() || self.failures.load(Ordering::SeqCst) != failures {
            return None;
        }
        if let Some(temporary) = current.upgrade()
            && !temporary.connection.is_interrupted(interval)
        {
            return Some(temporary);
        }
        let temporary = if of.trusts_temporary_clients && of.needs_temporary_client() {
            // The server may be silent, and an attempt ends with the request that began it. If
            // requests queued for the lock, each would begin its attempt too late to finish it, and
            // so would a worker's last retry. So each request connects at once, as it would with a
            // registry of its own.
            drop(current);
            let temporary = self.connect(of, interval).await?;
            self.offer(&temporary).await;
            temporary
        } else {
            let temporary = self.connect(of, interval).await?;
            *current = Arc::downgrade(&temporary);
            temporary
        };
        if of.trusts_temporary_clients {
            // A renewal on a new server takes three calls. Keep the temporary client open for them,
            // or each would have to connect again.
            let kept = Arc::clone(&temporary);
            of.runtime.spawn(async move {
                tokio::time::sleep(interval / 4).await;
                drop(kept);
            });
        }
        // After a stall, the service's client has answered by the time that the temporary client is
        // connected.
        is_needed().then_some(temporary)
    }

    /// Connects a new temporary client, or records the failure.
    async fn connect(&self, of: &Connection, interval: Duration) -> Option<Arc<TemporaryClient>> {
        let Ok(temporary) = TemporaryClient::connect(of, interval).await else {
            self.failures.fetch_add(1, Ordering::SeqCst);
            of.set_interrupted(false);
            return None;
        };
        Some(Arc::new(temporary))
    }
}
