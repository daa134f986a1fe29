//! Many groups on one set of servers, with the checks that apply to all of them.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::Duration;

use n_and_i::{Config, Instant, boot_time};
use n_and_i_test_support::{RedisServer, Sentinel, SentinelSetup, Span, Tasks, eventually};

use super::kinds::{Kind, Launcher, Mode, Worker};
use crate::row::GAP;

/// A part of the error with which a new primary waits for the former one.
const WAIT: &str = "the former primary may still answer";
/// Parts of the errors that make a worker leave its server.
const DEPARTURES: [&str; 2] = ["the sentinels report a failover", "the sentinels name another"];
/// The record with which a worker makes a server refuse its group.
const NOTICE: &str = "replaced";

/// The workers of one group.
#[derive(Clone, Debug)]
pub(super) struct Lineup {
    pub(super) running: Vec<Kind>,
    /// A worker that starts after the event.
    pub(super) newcomer: Option<Kind>,
}

/// Whether the workers of one kind share their registry across the groups.
#[derive(Clone, Copy, Debug)]
pub(super) enum Registries {
    Own,
    Shared,
}

/// One group for each lineup in each mode.
pub(super) struct Fleet {
    teams: Vec<Team>,
    launcher: Launcher,
    interval: Duration,
}

struct Team {
    lineup: Lineup,
    mode: Mode,
    config: Config,
    workers: Vec<Worker>,
}

impl Fleet {
    /// Starts the workers that run before the event. The fixed address leads to server 0.
    pub(super) fn start(
        setup: &SentinelSetup,
        interval: Duration,
        registries: Registries,
        lineups: impl IntoIterator<Item = Lineup>,
    ) -> Self {
        let mut launcher = Launcher::new(setup, registries);
        let mut teams = Vec::new();
        for lineup in lineups {
            for mode in [Mode::Pairs, Mode::Partitions] {
                let config = Config::new(format!("group-{}", teams.len()), interval);
                let config = config.and_then(|config| config.with_gap(GAP)).expect("good settings");
                let start = |&kind| launcher.start(kind, mode, &config);
                let workers = lineup.running.iter().map(start).collect();
                teams.push(Team { lineup: lineup.clone(), mode, config, workers });
            }
        }
        Self { teams, launcher, interval }
    }

    pub(super) fn start_newcomers(&mut self) {
        self.launcher.forget_registries();
        for team in &mut self.teams {
            if let Some(kind) = team.lineup.newcomer {
                team.workers.push(self.launcher.start(kind, team.mode, &team.config));
            }
        }
    }

    /// Returns the port of the fixed address.
    pub(super) fn address(&self) -> u16 {
        self.launcher.address.port()
    }

    /// Leads new connections to the fixed address to this server.
    pub(super) fn move_address(&self, server: &RedisServer) {
        self.launcher.address.redirect(server.port());
    }

    /// Leads new connections to the sentinels' one address to this sentinel.
    pub(super) fn move_service(&self, sentinel: &Sentinel) {
        self.launcher.service.redirect(sentinel.port());
    }

    /// Makes the workers of these kinds stall, until the result is dropped.
    #[must_use]
    pub(super) fn stall(&self, kinds: &[Kind]) -> Vec<Sender<()>> {
        self.launcher.stall(kinds)
    }

    /// Waits until every lease from before this call has been renewed or has ended.
    pub(super) fn await_turnover(&self) {
        thread::sleep(3 * self.interval);
    }

    /// Waits until each group's workers together own every task once. Fails, with all the groups
    /// concerned, if a task has had two owners or its token has not risen.
    pub(super) fn settle(&self) {
        for team in &self.teams {
            let _explain = DropGuard::new((), |()| {
                if thread::panicking() {
                    team.print_history();
                }
            });
            eventually(&format!("{} settles", team.name()), || {
                let now = boot_time();
                let spans = team.spans(now);
                (team.owns_everything(&spans, now) || Span::violation(&spans).is_some())
                    .then_some(())
            });
        }
        let violation = |team: &Team| {
            let violation = Span::violation(&team.spans(boot_time()))?;
            team.print_history();
            Some(format!("{}: {violation}", team.name()))
        };
        let violations: Vec<_> = self.teams.iter().filter_map(violation).collect();
        assert!(violations.is_empty(), "{violations:#?}");
    }

    /// Waits until `server` has each group's record of the primary.
    pub(super) fn await_records(&self, server: &RedisServer) {
        self.await_records_where(server, |_| true);
    }

    /// Waits until `server` refuses each group because of a worker's notice.
    pub(super) fn await_notices(&self, server: &RedisServer) {
        self.await_records_where(server, |record| record == NOTICE);
    }

    fn await_records_where(&self, server: &RedisServer, is_expected: fn(&str) -> bool) {
        for team in &self.teams {
            eventually(&format!("the server has the record of {}", team.name()), || {
                team.record_on(server).filter(|record| is_expected(record))
            });
        }
    }

    pub(super) fn forget_errors(&self) {
        self.teams.iter().flat_map(|team| &team.workers).for_each(|worker| worker.errors.clear());
    }

    /// Asserts that no server has waited for a former primary.
    #[track_caller]
    pub(super) fn assert_no_wait(&self) {
        let waited = names_with_error(&self.teams, WAIT);
        assert!(waited.is_empty(), "no group may wait: {waited:#?}");
    }

    /// Asserts that for the groups whose workers are all of this kind.
    #[track_caller]
    pub(super) fn assert_no_wait_among(&self, kind: Kind) {
        let teams = self.teams.iter().filter(|team| team.lineup.running == [kind]);
        let waited = names_with_error(teams, WAIT);
        assert!(waited.is_empty(), "these groups must not wait: {waited:#?}");
    }

    /// Asserts for three intervals that no group has a notice on `server`.
    ///
    /// A worker's errors need not show a notice, because its own check may fail the request too.
    #[track_caller]
    pub(super) fn assert_no_notices_for_a_while(&self, server: &RedisServer) {
        for _ in 0..3 {
            thread::sleep(self.interval);
            for team in &self.teams {
                assert_ne!(team.record_on(server).as_deref(), Some(NOTICE), "{}", team.name());
            }
        }
    }

    /// Asserts that nobody has waited, or has taken its server for a former primary.
    #[track_caller]
    pub(super) fn assert_no_refusal(&self, event: &str) {
        for error in DEPARTURES.into_iter().chain([WAIT]) {
            let refused = names_with_error(&self.teams, error);
            assert!(refused.is_empty(), "{event} must not cause '{error}': {refused:#?}");
        }
    }
}

fn names_with_error<'a>(teams: impl IntoIterator<Item = &'a Team>, text: &str) -> Vec<String> {
    let has_error = |team: &&Team| team.workers.iter().any(|worker| worker.errors.contains(text));
    teams.into_iter().filter(has_error).map(Team::name).collect()
}

impl Team {
    fn name(&self) -> String {
        format!("{:?}, {:?}", self.mode, self.lineup)
    }

    fn record_on(&self, server: &RedisServer) -> Option<String> {
        let key = format!("{}primary", self.config.group().tag());
        // A sentinel closes the clients' connections when it changes a server's role.
        eventually("the server answers", || server.try_command(&["GET", &key]).ok())
    }

    fn print_history(&self) {
        let now = boot_time();
        eprintln!("{}, at {} ms:", self.name(), now.as_nanos() / 1_000_000);
        self.spans(now).iter().for_each(|span| eprintln!("{span}"));
        self.workers.iter().for_each(|worker| eprintln!("{:?}", worker.errors));
    }

    /// Returns the spans that began before `now`. The workers are read one by one, so a later span
    /// could seem to overlap one that has been cut short meanwhile.
    fn spans(&self, now: Instant) -> Vec<Span> {
        let mut spans = Vec::new();
        for (number, worker) in self.workers.iter().enumerate() {
            let begun = (worker.spans)().into_iter().filter(|span| span.from < now);
            spans.extend(begun.map(|span| Span { worker: number, ..span }));
        }
        spans
    }

    fn owns_everything(&self, spans: &[Span], now: Instant) -> bool {
        let current = spans.iter().filter(|span| now < span.until);
        // After a delay, a worker can get the same pair with a new token, and its earlier span then
        // lasts as long as the new one. So keep only the latest span of each worker.
        let latest: BTreeMap<_, _> = current.map(|span| (span.worker, &span.tasks)).collect();
        let tasks: Vec<_> = latest.into_values().cloned().collect();
        tasks.len() == self.workers.len() && Tasks::are_all(&tasks)
    }
}
