//! Answers commands as sentinels and servers do, and records the history of a case.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use super::case::{Case, DEMOTION, EVENT, Event, FAILBACK, Host, SENTINELS, Server};
use super::sentinel::{Knowledge, Timeline};

/// The error with which a server obeys a notice.
const REFUSAL: &str = "READONLY the sentinels name another primary";

pub(super) struct World {
    pub(super) case: Case,
    pub(super) sentinels: [Timeline; SENTINELS],
    start: Instant,
    history: Mutex<History>,
}

#[derive(Default)]
pub(super) struct History {
    /// In the order in which they have ended.
    pub(super) requests: Vec<Request>,
    pub(super) notices: Vec<Notice>,
    /// The servers that have refused a request because of a notice.
    pub(super) refusing_servers: Vec<Server>,
    /// In the order in which they were opened.
    pub(super) connections: Vec<Connection>,
    /// How many tasks were still running long after the workers had stopped.
    pub(super) leftover_tasks: usize,
}

pub(super) struct Request {
    pub(super) worker: usize,
    pub(super) group: usize,
    pub(super) sent: u64,
    pub(super) ended: u64,
    /// The server that has granted the request, or the error.
    pub(super) outcome: Result<Server, String>,
    /// How many background tasks of the registry had been running for over a second by then.
    pub(super) lasting_tasks: usize,
}

pub(super) struct Connection {
    pub(super) host: Host,
    pub(super) opened: u64,
    /// `None` while it is open.
    pub(super) closed: Option<u64>,
}

pub(super) struct Notice {
    pub(super) server: Server,
    key: String,
    pub(super) written: u64,
    pub(super) expires: u64,
}

impl Server {
    /// Returns its host name, which is also its run id.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Old => "old",
            Self::New => "new",
        }
    }

    pub(super) fn with_name(name: &str) -> Option<Self> {
        [Self::Old, Self::New].into_iter().find(|server| server.name() == name)
    }
}

impl World {
    pub(super) fn new(case: Case) -> Self {
        let sentinels = std::array::from_fn(|number| Timeline::of(&case, number));
        Self { case, sentinels, start: Instant::now(), history: Mutex::default() }
    }

    pub(super) fn now(&self) -> u64 {
        self.start.elapsed().as_millis().try_into().unwrap()
    }

    pub(super) fn sleep_until(&self, time: u64) -> Sleep {
        sleep_until(self.start + Duration::from_millis(time))
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    /// Runs a command on `host`, and returns the encoded reply.
    pub(super) fn answer(&self, host: Host, command: &[&str]) -> String {
        match host {
            Host::Sentinel(number) => self.sentinel_reply(number, command),
            Host::Server(server) => self.server_reply(server, command),
        }
    }

    fn sentinel_reply(&self, number: usize, command: &[&str]) -> String {
        let Some(knowledge) = self.sentinels[number].at(self.now()) else {
            return "-ERR No such master with that name\r\n".into();
        };
        let Knowledge { epoch, named, has_contact, is_leading } = knowledge;
        match command {
            ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", _] => list(&[named.name(), "1"]),
            ["SENTINEL", "MASTER", _] => {
                let described = if is_leading { Server::Old.name() } else { named.name() };
                let epoch = epoch.to_string();
                let has_replica = knowledge.has_replica(&self.case, self.now());
                let fields = [
                    ["ip", described],
                    ["port", "1"],
                    ["runid", if has_contact { described } else { "" }],
                    ["flags", if is_leading { "master,failover_in_progress" } else { "master" }],
                    ["role-reported", "master"],
                    ["config-epoch", &epoch],
                    ["num-slaves", if has_replica { "1" } else { "0" }],
                    // Even a stray hears from its peers, because it has kept its address.
                    ["num-other-sentinels", if has_contact { "2" } else { "0" }],
                ];
                list(fields.as_flattened())
            }
            _ => panic!("a simulated sentinel does not know {command:?}"),
        }
    }

    fn server_reply(&self, server: Server, command: &[&str]) -> String {
        let now = self.now();
        let name = server.name();
        let is_replica = match (self.case.event, server) {
            (Event::Failover { .. }, Server::Old) => now >= EVENT + 10_000,
            (Event::MoveAndFailback, Server::Old) => (DEMOTION..FAILBACK).contains(&now),
            (Event::MoveAndFailback, Server::New) => !(EVENT..FAILBACK + 10_000).contains(&now),
            (Event::Stray | Event::Restart, _) | (_, Server::Old) => false,
            (_, Server::New) => now < EVENT,
        };
        let mut history = self.history();
        match *command {
            ["CLIENT" | "PING", ..] => text("OK"),
            ["INFO", ..] => {
                let role = if is_replica { "slave" } else { "master" };
                text(&format!("role:{role}\nrun_id:{name}"))
            }
            _ if is_replica => "-READONLY this server is a replica\r\n".into(),
            ["SET", key, "replaced", "PX", millis] => {
                let expires = now + millis.parse::<u64>().unwrap();
                history.notices.push(Notice { server, key: key.into(), written: now, expires });
                text("OK")
            }
            ["EVALSHA", _, _, guard, .., echo] => {
                let key = guard.replace("guard", "primary");
                let applies = |notice: &&Notice| notice.server == server && notice.key == key;
                if history.notices.iter().rfind(applies).is_some_and(|notice| now < notice.expires)
                {
                    history.refusing_servers.push(server);
                    return format!("-{REFUSAL}\r\n");
                }
                text(&format!("{echo} {name}"))
            }
            _ => panic!("a simulated server does not know {command:?}"),
        }
    }

    /// Describes the case and its history. A request is left out if it has ended like the one before.
    pub(super) fn trace(&self) -> String {
        let history = self.history();
        let mut lines = Vec::new();
        for (number, timeline) in self.sentinels.iter().enumerate() {
            let describe = |&(time, known)| (time, format!("sentinel {number} knows {known:?}"));
            lines.extend(timeline.0.iter().map(describe));
        }
        for Notice { server, key, written, expires } in &history.notices {
            lines.push((*written, format!("{server:?} has the notice {key} until {expires}")));
        }
        let mut latest = HashMap::new();
        for Request { worker, group, sent, ended, outcome, .. } in &history.requests {
            if latest.insert((worker, group), outcome) != Some(outcome) {
                let text = format!("worker {worker}, group {group}: {outcome:?} at {ended}");
                lines.push((*sent, text));
            }
        }
        lines.sort_by_key(|(time, _)| *time);
        let lines: Vec<_> = lines.iter().map(|(time, text)| format!("{time:>7} {text}")).collect();
        format!("{:?}\n{}", self.case, lines.join("\n"))
    }
}

fn text(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn list(words: &[&str]) -> String {
    format!("*{}\r\n{}", words.len(), words.iter().copied().map(text).collect::<String>())
}
