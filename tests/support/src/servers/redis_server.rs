//! A private Redis server for one test.

use std::env;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::WITHOUT_A_SERVER;
use super::port::Port;
use crate::wait::eventually;

/// A running `redis-server` with its own directory, on a free loopback port. Dropping this kills
/// the server and deletes the directory.
#[derive(Debug)]
pub struct RedisServer {
    child: Option<Child>,
    directory: TempDir,
    port: Port,
    options: Vec<String>,
}

impl RedisServer {
    /// Starts a server that keeps nothing on disk.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with more options, as on its command line: `["--maxmemory", "1mb"]`.
    pub fn start_with(options: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let options = options.iter().map(ToString::to_string).collect();
        let mut server = Self { child: None, directory, port: Port::claim(), options };
        // Retry, because a program other than the tests can take the port before the server does.
        for _ in 0..10 {
            if server.launch() {
                return server;
            }
            server.port = Port::claim();
        }
        panic!("redis-server did not start: {}", server.output());
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The address as a URL: `redis://127.0.0.1:<port>`.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port())
    }

    /// The server's own directory, which lasts through restarts.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A client for the server.
    pub fn client(&self) -> redis::Client {
        redis::Client::open(self.url()).expect("a well-formed address")
    }

    /// Runs one command on a new connection, and panics if it fails.
    pub fn command<T: redis::FromRedisValue>(&self, words: &[&str]) -> T {
        self.try_command(words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Runs one command on a new connection, and returns its result.
    pub fn try_command<T: redis::FromRedisValue>(&self, words: &[&str]) -> redis::RedisResult<T> {
        try_command(&self.url(), words)
    }

    /// The number of the present interval of this length, by the server's clock.
    pub fn present_interval(&self, length: Duration) -> u64 {
        u64::try_from(self.now().as_millis() / length.as_millis()).expect("a number of this epoch")
    }

    /// The server's time since the Unix epoch.
    pub fn now(&self) -> Duration {
        let (seconds, micros): (u64, u64) = self.command(&["TIME"]);
        Duration::from_secs(seconds) + Duration::from_micros(micros)
    }

    /// Returns how often the server has run a command, including calls from scripts. `name` must be
    /// in lower case.
    pub fn calls(&self, name: &str) -> u64 {
        let stats: String = self.command(&["INFO", "commandstats"]);
        let start = format!("cmdstat_{name}:calls=");
        let line = stats.lines().find_map(|line| line.strip_prefix(start.as_str()));
        line.and_then(|rest| rest.split(',').next()?.parse().ok()).unwrap_or(0)
    }

    /// Kills the server: every connection is reset, nothing is saved.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Also ends a suspended server. Fails only if it has ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Starts the killed server again, on the same port with the same options and directory.
    pub fn restart(&mut self) {
        self.kill();
        eventually("the server comes back", || self.launch().then_some(()));
    }

    /// Starts the killed server again, from now on with more options.
    pub fn restart_with(&mut self, options: &[&str]) {
        self.options.extend(options.iter().map(ToString::to_string));
        self.restart();
    }

    /// Starts the killed server again, this time with more options, and does not wait until it has
    /// loaded what it finds in its directory.
    pub fn restart_loading(&mut self, options: &[&str]) {
        self.kill();
        eventually("the server comes back", || self.launch_with(options, false).then_some(()));
    }

    /// Suspends the server with SIGSTOP: connections stay open, nothing is answered.
    pub fn suspend(&self) {
        self.signal(Signal::STOP);
    }

    /// Lets the suspended server go on.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("the server runs");
        kill_process(Pid::from_child(child), signal).expect("the server's process takes signals");
    }

    /// Starts the server, and returns whether it came up.
    fn launch(&mut self) -> bool {
        self.launch_with(&[], true)
    }

    /// Starts the server with extra options, and returns whether it came up. If `loaded` is true,
    /// also waits until the server has loaded its data.
    fn launch_with(&mut self, options: &[&str], loaded: bool) -> bool {
        let log = std::fs::File::create(self.log_file()).expect("a log file");
        let child = Command::new(program())
            .args(["--bind", "127.0.0.1", "--port", &self.port().to_string()])
            .args(["--save", "", "--appendonly", "no"])
            .args(["--dir".as_ref(), self.directory.path()])
            .args(&self.options)
            .args(options)
            .stdin(Stdio::null())
            .stdout(log)
            .spawn();
        let mut child = child.unwrap_or_else(|error| panic!("{}", no_server(&error)));
        let up = eventually("redis-server starts or ends", || {
            if matches!(child.try_wait(), Ok(Some(_))) {
                return Some(false);
            }
            match self.try_command::<String>(&["PING"]) {
                Ok(_) => Some(true),
                // An error reply also shows that the server is up: it may want a password.
                // `LOADING` counts only if the caller does not wait for the data.
                Err(error) if error.code().is_some_and(|code| !loaded || code != "LOADING") => {
                    Some(true)
                }
                Err(_) => None,
            }
        });
        if up {
            self.child = Some(child);
        }
        up
    }

    fn log_file(&self) -> PathBuf {
        self.directory.path().join("redis.log")
    }

    fn output(&self) -> String {
        std::fs::read_to_string(self.log_file()).unwrap_or_default()
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Runs one command on a connection of its own.
pub(crate) fn try_command<T: redis::FromRedisValue>(
    url: &str,
    words: &[&str],
) -> redis::RedisResult<T> {
    redis::cmd(words[0]).arg(&words[1..]).query(&mut connect(url)?)
}

pub(crate) fn connect(url: &str) -> redis::RedisResult<redis::Connection> {
    redis::Client::open(url)?.get_connection_with_timeout(Duration::from_secs(10))
}

pub(crate) fn program() -> OsString {
    env::var_os("REDIS_SERVER").unwrap_or_else(|| "redis-server".into())
}

pub(crate) fn no_server(error: &io::Error) -> String {
    format!(
        "cannot run {}: {error}. Install Redis 6.2 or later, or set REDIS_SERVER to the path of a redis-server. {WITHOUT_A_SERVER}",
        program().display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_panic_without_a_server_names_the_same_command_as_the_readme() {
        let message = no_server(&io::ErrorKind::NotFound.into());
        let command = message.split('`').nth(1).expect("the message names a command");
        let readme = concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md");
        let readme = std::fs::read_to_string(readme).unwrap();
        assert!(readme.contains(&format!("`{command}`")), "README.md lacks `{command}`");
    }
}
