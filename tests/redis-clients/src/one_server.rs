//! A single Redis server that one test has to itself, optionally behind a fault proxy or TLS.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use n_and_i::{Config, Group};
use n_and_i_test_support::{FaultProxy, RedisServer};
use redis::{FromRedisValue, RedisResult};

use crate::endpoint::Endpoint;
use crate::site::{Site, counted};
use crate::tls::TlsProxy;

/// The server that a row breaks and repairs, with its proxies.
pub(crate) struct OneServer {
    /// The server. Besides the workers' user it has one for the test, `admin`.
    pub(crate) server: RedisServer,
    /// The address that clients connect to: the server's own, or a proxy's.
    pub(crate) endpoint: Endpoint,
    /// The proxy that injects network faults, if the row needs one.
    pub(crate) proxy: Option<FaultProxy>,
    /// The proxy that terminates TLS, if the row needs one.
    pub(crate) tls: Option<TlsProxy>,
    /// The group whose keys the test breaks and inspects.
    pub(crate) group: Group,
    /// The `admin` connection that `keep_admin` opened. Without it, each command opens a new one.
    pub(crate) kept: Option<redis::Connection>,
    /// The thread that `meanwhile` started. Dropping it stops the thread.
    pub(crate) background: Option<Background>,
}

/// Server options that create the user `admin`, so that the test can still run commands after a row
/// has locked the workers' user out.
const ADMIN: [&str; 6] = ["--user", "admin", "on", ">admin", "~*", "+@all"];

impl OneServer {
    /// A server with these options, reached directly.
    pub(crate) fn new(options: &[&str]) -> Self {
        let server = RedisServer::start_with(&[&ADMIN, options].concat());
        let endpoint = Endpoint::tcp(server.port());
        Self::of(server, endpoint)
    }

    /// A server behind a proxy.
    pub(crate) fn behind_proxy() -> Self {
        let mut site = Self::new(&[]);
        let proxy = FaultProxy::start(site.server.port());
        site.endpoint = Endpoint::tcp(proxy.port());
        site.proxy = Some(proxy);
        site
    }

    fn of(server: RedisServer, endpoint: Endpoint) -> Self {
        let config = Config::new("none", Duration::from_secs(1)).expect("a good name");
        let group = config.group().clone();
        let (proxy, tls, kept, background) = (None, None, None, None);
        Self { server, endpoint, proxy, tls, group, kept, background }
    }

    /// Returns the fault proxy. Panics if there is none.
    pub(crate) fn proxy(&self) -> &FaultProxy {
        self.proxy.as_ref().expect("a site with a proxy")
    }

    /// Returns the TLS proxy. Panics if there is none.
    pub(crate) fn tls(&self) -> &TlsProxy {
        self.tls.as_ref().expect("a site with TLS")
    }

    /// Runs a command as `admin`, and panics if it fails.
    pub(crate) fn admin<T: FromRedisValue>(&mut self, words: &[&str]) -> T {
        self.try_admin(words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Runs a command as `admin`.
    pub(crate) fn try_admin<T: FromRedisValue>(&mut self, words: &[&str]) -> RedisResult<T> {
        let mut command = redis::cmd(words[0]);
        command.arg(&words[1..]);
        match &mut self.kept {
            Some(connection) => command.query(connection),
            None => command.query(&mut admin(self.server.port())?),
        }
    }

    /// Opens one `admin` connection for all later commands, for faults that prevent new
    /// connections.
    pub(crate) fn keep_admin(&mut self) {
        self.kept = Some(admin(self.server.port()).expect("a connection"));
    }

    /// Closes every client connection except the one that sends this command.
    pub(crate) fn kill_clients(&mut self) {
        self.admin::<u64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        if let Some(tls) = &self.tls {
            tls.forward_closures();
        }
    }

    /// Changes a setting of the server.
    pub(crate) fn set(&mut self, setting: &str, value: &str) {
        self.admin::<String>(&["CONFIG", "SET", setting, value]);
    }

    /// Calls `act` with the server's port again and again on another thread, until
    /// [`OneServer::background`] is dropped.
    pub(crate) fn meanwhile(&mut self, pause: Duration, mut act: impl FnMut(u16) + Send + 'static) {
        let port = self.server.port();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            while !stopped.load(Ordering::SeqCst) {
                act(port);
                thread::sleep(pause);
            }
        });
        self.background = Some(Background { stop, thread: Some(thread) });
    }
}

impl Site for OneServer {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn group(&self) -> &Group {
        &self.group
    }

    fn look_at(&mut self, group: Group) {
        self.group = group;
    }

    fn time(&mut self) -> (u64, u64) {
        self.admin(&["TIME"])
    }

    fn counters(&mut self) -> Vec<(u64, u32)> {
        let group = self.group.clone();
        counted(&group, |words| self.try_admin(words).ok())
    }
}

/// A connection as `admin`.
pub(crate) fn admin(port: u16) -> RedisResult<redis::Connection> {
    let client = redis::Client::open(format!("redis://admin:admin@127.0.0.1:{port}/"))?;
    let connection = client.get_connection_with_timeout(Duration::from_secs(30))?;
    // A server that does not answer must not stop the test.
    connection.set_read_timeout(Some(Duration::from_secs(30)))?;
    Ok(connection)
}

/// A thread that repeats an action until this is dropped.
#[derive(Debug)]
pub(crate) struct Background {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Background {
    /// Stops the repetition, and calls `interrupt` until the action in progress has returned.
    pub(crate) fn end(self, mut interrupt: impl FnMut()) {
        self.stop.store(true, Ordering::SeqCst);
        while self.thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            interrupt();
            thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has already been printed.
            drop(thread.join());
        }
    }
}
