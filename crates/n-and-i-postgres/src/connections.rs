//! The registry's own connections.
//!
//! An sqlx pool does not fit: it pings on every release, and finds silent connections one timeout at a time.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use async_lock::{Semaphore, SemaphoreGuard};
use sqlx::pool::CloseEvent;
use sqlx::{Error, PgConnection, PgPool};

use crate::dialer::Dialer;
use crate::timeout::within;

/// How long an unused spare connection stays open.
const SPARE_TIMEOUT: Duration = Duration::from_mins(1);

/// One connection for each concurrent request, up to a limit.
pub(crate) struct Connections {
    template: PgPool,
    dialer: Dialer,
    permits: Semaphore,
    idle: Arc<IdleList>,
    /// Wakes `idle` when the pool closes. The registry has no runtime on which a task could await this.
    _closing: CloseEvent,
}

/// The most recently used connection comes last. Waking the list closes all of them.
#[derive(Default)]
struct IdleList(Mutex<Vec<Idle>>);

impl IdleList {
    fn lock(&self) -> MutexGuard<'_, Vec<Idle>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for IdleList {
    fn wake(self: Arc<Self>) {
        self.lock().clear();
    }
}

struct Idle {
    connection: PgConnection,
    opened: Instant,
    used: Instant,
}

impl Connections {
    pub(crate) fn like(template: &PgPool, limit: u32) -> Self {
        let permits = Semaphore::new(limit as usize);
        let (idle, mut closing) = (Arc::<IdleList>::default(), template.close_event());
        let _ = Pin::new(&mut closing).poll(&mut Context::from_waker(&Waker::from(idle.clone())));
        let template = template.clone();
        Self { template, dialer: Dialer::default(), permits, idle, _closing: closing }
    }

    /// Takes an idle connection or opens one, within `limit`.
    pub(crate) async fn check_out(&self, limit: Duration) -> sqlx::Result<Checkout<'_>> {
        if self.template.is_closed() {
            return Err(Error::PoolClosed);
        }
        let checkout = async {
            let permit = self.permits.acquire().await;
            let (connection, opened, is_reused) = match self.take_idle() {
                Some(idle) => (idle.connection, idle.opened, true),
                None => (self.dialer.dial(&self.template).await?, Instant::now(), false),
            };
            let guard = Guard { owner: self, suspect_since: Some(Instant::now()), _permit: permit };
            Ok(Checkout { connection, is_reused, opened, guard })
        };
        within(limit, "connection", checkout)
            .await
            .map_err(|timeout| self.dialer.explain(timeout))?
    }

    /// Closes the connections that have been unused for a minute, even the last one.
    pub(crate) fn close_unused(&self) {
        self.idle.lock().retain(|idle| idle.used.elapsed() < SPARE_TIMEOUT);
    }

    fn take_idle(&self) -> Option<Idle> {
        let lifetime = self.template.options().get_max_lifetime().unwrap_or(Duration::MAX);
        let mut idle = self.idle.lock();
        idle.retain(|it| it.opened.elapsed() < lifetime);
        let latest = idle.pop();
        idle.retain(|spare| spare.used.elapsed() < SPARE_TIMEOUT);
        latest
    }
}

/// A connection in use. Dropping it without [`release`](Self::release) closes it, together with the idle connections that
/// have not answered since: they lead to the same silent or read-only server.
pub(crate) struct Checkout<'a> {
    pub(crate) connection: PgConnection,
    /// Whether the connection was idle, so that the server may have closed it unnoticed.
    pub(crate) is_reused: bool,
    opened: Instant,
    guard: Guard<'a>,
}

impl Checkout<'_> {
    /// Keeps a healthy connection for the next request.
    pub(crate) fn release(self) {
        let Self { connection, opened, mut guard, .. } = self;
        guard.suspect_since = None;
        let mut idle = guard.owner.idle.lock();
        if !guard.owner.template.is_closed() {
            idle.push(Idle { connection, opened, used: Instant::now() });
        }
    }
}

struct Guard<'a> {
    owner: &'a Connections,
    suspect_since: Option<Instant>,
    _permit: SemaphoreGuard<'a>,
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        if let Some(since) = self.suspect_since {
            self.owner.idle.lock().retain(|idle| idle.used > since);
        }
    }
}
