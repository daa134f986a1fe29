//! A database with a pool of connections for each worker, row locks, and a cost for each query.
//!
//! A query waits for a connection, first come first served, and a cancelled one leaves that queue.
//! But once a query has its connection, it runs to its end, whether or not its caller still waits.
//! So a late cancellation wastes the query, and a cancelled save that waits for a row lock
//! *strands* its connection. Loads take no lock.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures_channel::oneshot;

use super::case::{Case, HOT_KEY, Trigger};
use super::{Key, Report};
use crate::random::Random;
use crate::tests::keyed::checker::{Checker, Log};

/// The extra cost of each key in a load, as a share of the cost of a query.
const COST_PER_KEY: f64 = 0.01;

/// A key with its value and its version.
pub(super) type Loaded = (Key, Log, u64);

pub(super) enum Query {
    Load {
        keys: Vec<Key>,
        reply: oneshot::Sender<Vec<Loaded>>,
    },
    /// The reply has the new version, or `None` for a conflict.
    Save {
        key: Key,
        value: Log,
        from: u64,
        reply: oneshot::Sender<Option<u64>>,
    },
}

impl Query {
    fn is_cancelled(&self) -> bool {
        match self {
            Self::Load { reply, .. } => reply.is_canceled(),
            Self::Save { reply, .. } => reply.is_canceled(),
        }
    }
}

pub(super) struct Database {
    case: Case,
    rows: Vec<Row>,
    /// The keys whose rows a running save has locked.
    locked: BTreeSet<Key>,
    pools: Vec<Pool>,
    /// The saves that have a connection and wait for a row lock, oldest first.
    blocked: Vec<Session>,
    /// The queries that are being executed, each with the time at which it ends.
    running: Vec<(Duration, Session)>,
    random: Random,
}

#[derive(Default)]
struct Row {
    /// Checks the key's history, and holds its stored value.
    checker: Checker,
    version: u64,
}

struct Pool {
    idle_connections: usize,
    waiting: VecDeque<Query>,
}

/// A query that has a connection.
struct Session {
    pool: usize,
    query: Query,
    /// The result of a load. It is read when the load begins, so it may be outdated on arrival.
    snapshot: Vec<Loaded>,
}

impl Database {
    pub(super) fn new(case: &Case, random: Random) -> Self {
        Self {
            case: case.clone(),
            rows: (0..case.keys).map(|_| Row::default()).collect(),
            locked: BTreeSet::new(),
            pools: Vec::new(),
            blocked: Vec::new(),
            running: Vec::new(),
            random,
        }
    }

    /// Creates the pool of a new worker, and returns its index.
    pub(super) fn add_pool(&mut self) -> usize {
        self.pools.push(Pool { idle_connections: self.case.connections, waiting: VecDeque::new() });
        self.pools.len() - 1
    }

    pub(super) fn checker(&mut self, key: Key) -> &mut Checker {
        &mut self.rows[usize::from(key)].checker
    }

    pub(super) fn submit(&mut self, pool: usize, query: Query) {
        self.pools[pool].waiting.push_back(query);
    }

    /// Ends the queries that are due, and begins those that can get their connection and lock.
    pub(super) fn advance(&mut self, now: Duration, report: &mut Report) {
        if !self.case.has(Trigger::HangingQueries, now.as_secs()) {
            let due: Vec<_> = self.running.extract_if(.., |(ends, _)| *ends <= now).collect();
            for (_, session) in due {
                self.end(session, report);
            }
        }
        for session in std::mem::take(&mut self.blocked) {
            self.begin(session, now);
        }
        for pool in 0..self.pools.len() {
            while let Some(query) = self.pools[pool].connect_next() {
                self.begin(Session { pool, query, snapshot: Vec::new() }, now);
            }
        }
    }

    fn begin(&mut self, mut session: Session, now: Duration) {
        let mut cost = self.case.query_cost.mul_f64(0.5 + self.random.unit());
        match &session.query {
            Query::Load { keys, .. } => {
                for &key in keys {
                    let row = &self.rows[usize::from(key)];
                    session.snapshot.push((key, row.checker.stored().clone(), row.version));
                    cost += self.case.query_cost.mul_f64(COST_PER_KEY);
                }
            }
            Query::Save { key, .. } => {
                let is_held = *key == HOT_KEY && self.case.has(Trigger::LockedRow, now.as_secs());
                if is_held || !self.locked.insert(*key) {
                    return self.blocked.push(session);
                }
            }
        }
        if self.case.has(Trigger::SlowQueries, now.as_secs()) {
            cost *= 10;
        }
        self.running.push((now + cost, session));
    }

    fn end(&mut self, Session { pool, query, snapshot }: Session, report: &mut Report) {
        self.pools[pool].idle_connections += 1;
        report.count("queries that outlast their call", query.is_cancelled());
        match query {
            Query::Load { keys, reply } => {
                report.count("shared loads", keys.len() > 1);
                reply.send(snapshot).ok();
            }
            Query::Save { key, value, from, reply } => {
                self.locked.remove(&key);
                let row = &mut self.rows[usize::from(key)];
                if from != row.version {
                    report.count("conflicts", true);
                    reply.send(None).ok();
                    return;
                }
                row.version += 1;
                report.check(key, row.checker.store(value));
                report.count("saves that land after a timeout", reply.is_canceled());
                reply.send(Some(row.version)).ok();
            }
        }
    }

    /// Returns whether a cancelled save waits for a row lock.
    pub(super) fn has_stranded_connection(&self) -> bool {
        self.blocked.iter().any(|session| session.query.is_cancelled())
    }
}

impl Pool {
    /// Gives an idle connection to the oldest query that is not cancelled, and returns that query.
    fn connect_next(&mut self) -> Option<Query> {
        while self.idle_connections > 0 {
            let query = self.waiting.pop_front()?;
            if !query.is_cancelled() {
                self.idle_connections -= 1;
                return Some(query);
            }
        }
        None
    }
}
