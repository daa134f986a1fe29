//! Workers that run their own loop on a thread, and send the scripts through a blocking client.

use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use n_and_i::pairs::{Action, RedisWorker};
use n_and_i::scripts::{self, Call, Echo};
use n_and_i::{Config, Instant, Partitions, WorkerId, boot_time};
use n_and_i_core::partitions::{Machine, Output};
use n_and_i_test_support::{Span, Tasks};
use redis::{Cmd, Connection, RedisResult};

use super::kinds::{Sentinels, Worker};
use crate::registry::ErrorLog;
use crate::subject::PARTITIONS;

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn with_pairs(sentinels: &Sentinels, config: &Config) -> Worker {
    let mut worker = RedisWorker::new(config, boot_time());
    spawn(sentinels, move |link, history| match worker.poll(boot_time()) {
        Action::Send(command) => {
            if command.needs_new_connection() {
                link.connection = None;
            }
            let reply = link.send(Cmd::new().arg(command.words()));
            worker.handle_reply(boot_time(), command, reply);
        }
        Action::ScheduleAt(timer) => {
            let now = boot_time();
            history.observe(worker.begin_pair_job(now).map(|(pair, job)| {
                let tasks = Tasks { parts: vec![pair.i().into()], of: pair.n().into() };
                (tasks, job.token(), job.deadline(now))
            }));
            sleep_until(timer);
        }
        _ => {}
    })
}

pub(super) fn with_partitions(sentinels: &Sentinels, config: &Config<Partitions>) -> Worker {
    let group = config.group().clone();
    let (start, interval) = (boot_time(), group.interval());
    let id = WorkerId::from_u128(u128::from(start.as_nanos()) << 64);
    let mut machine = Machine::new(id, group.terms().into(), start, group.standby(), interval);
    spawn(sentinels, move |link, history| {
        machine.handle_timeout(boot_time());
        history.observe(machine.lease().map(|lease| {
            let parts = lease.partitions.iter().map(i64::from).collect();
            (Tasks { parts, of: PARTITIONS.into() }, lease.token, lease.drain_until)
        }));
        machine.handle_finished(boot_time());
        match machine.poll_output() {
            Some(Output::Ask(request)) => match link.call(&Call::lease(&group, &request)) {
                Ok(text) => {
                    let answer = scripts::parse_lease(&text).expect("a well-formed answer");
                    machine.handle_answer(boot_time(), request.number, answer);
                }
                Err(_) => machine.handle_failure(boot_time(), request.number, false),
            },
            Some(_) => {}
            None => sleep_until(machine.poll_timeout().expect("the machine runs")),
        }
    })
}

/// Repeats `turn` on a new thread, until the worker is dropped.
fn spawn(
    sentinels: &Sentinels,
    mut turn: impl FnMut(&mut Link, &mut History) + Send + 'static,
) -> Worker {
    let (spans, errors) = (Arc::new(Mutex::new(Vec::new())), ErrorLog::default());
    let mut link = Link { sentinels: sentinels.clone(), connection: None, errors: errors.clone() };
    let mut history = History { spans: Arc::downgrade(&spans), is_open: false };
    thread::spawn(move || {
        while history.spans.strong_count() > 0 {
            turn(&mut link, &mut history);
        }
    });
    Worker { spans: Box::new(move || spans.lock().unwrap().clone()), errors, _token: None }
}

fn sleep_until(timer: Instant) {
    thread::sleep(timer.saturating_duration_since(boot_time()));
}

/// A connection to the server that the sentinels named when it was opened.
struct Link {
    sentinels: Sentinels,
    connection: Option<Connection>,
    errors: ErrorLog,
}

impl Link {
    fn send(&mut self, command: &Cmd) -> RedisResult<String> {
        self.try_send(command).inspect_err(|error| self.errors.record(error))
    }

    /// Keeps the connection only if the command succeeds.
    fn try_send(&mut self, command: &Cmd) -> RedisResult<String> {
        let connect = || self.sentinels.client().get_client()?.get_connection_with_timeout(TIMEOUT);
        let mut connection = self.connection.take().map_or_else(connect, Ok)?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        let reply = command.query(&mut connection)?;
        self.connection = Some(connection);
        Ok(reply)
    }

    fn call(&mut self, call: &Call) -> RedisResult<String> {
        let mut run = |command, script| {
            let echo = Echo::new().expect("random numbers");
            let mut command = redis::cmd(command);
            command.arg(script).arg(1).arg(&call.key).arg(&call.arguments).arg(echo.as_str());
            let reply = self.send(&command)?;
            RedisResult::Ok(echo.strip(&reply).expect("the call's own reply").to_owned())
        };
        match run("EVALSHA", call.script.sha1) {
            Err(error) if error.code() == Some("NOSCRIPT") => run("EVAL", call.script.text),
            reply => reply,
        }
    }
}

/// What a loop has owned.
struct History {
    spans: Weak<Mutex<Vec<Span>>>,
    /// Whether the last span was the loop's lease at the latest observation.
    is_open: bool,
}

impl History {
    /// Records the tasks that the loop owns now, with their token and their deadline.
    fn observe(&mut self, owned: Option<(Tasks, i64, Instant)>) {
        let Some(spans) = self.spans.upgrade() else { return };
        let mut spans = spans.lock().unwrap();
        let now = boot_time();
        if let Some(last) = spans.last_mut().filter(|_| self.is_open) {
            if let Some((tasks, token, until)) = &owned
                && (tasks, *token) == (&last.tasks, last.token)
                && now < last.until
            {
                last.until = *until;
                return;
            }
            last.until = last.until.min(now);
        }
        let owned = owned.filter(|&(_, _, until)| now < until);
        self.is_open = owned.is_some();
        if let Some((tasks, token, until)) = owned {
            spans.push(Span { worker: 0, tasks, token, from: now, until });
        }
    }
}
