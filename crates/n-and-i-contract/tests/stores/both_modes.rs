//! The rules that `LeaseStore` documents for a store that serves both modes are enough for the
//! contract.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use futures_lite::future::block_on;
use n_and_i::partitions::{self, Answer, Notes, Seen, Table, ViewReply, ViewRequest};
use n_and_i::{
    Group, HandOff, HandOffReply, LeaseStore, Left, MemoryRegistry, PairStore, Registered,
    RegistrationError, Request, Runtime, ServerTime, Terms, WorkerId,
};
use n_and_i_contract::{Breaches, Contract, Report};
use n_and_i_tokio::Tokio;

/// A rule of a takeover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    ChangeFingerprint,
    DeleteCounters,
    StartVacant,
}

/// A store that follows the documentation, apart from the rule `without`.
#[derive(Clone)]
struct BothModes {
    rows: Arc<Mutex<HashMap<String, Row>>>,
    clock: Tokio,
    without: Option<Rule>,
}

struct Row {
    /// This registry gets no lease request, so it knows nothing of `table`.
    counters: MemoryRegistry,
    registrations: u128,
    /// The terms of the latest request that was served.
    terms: Terms,
    table: Option<Table>,
    notes: Notes,
}

impl Row {
    fn are_counters_in_use(&self, group: &Group) -> bool {
        let reply = block_on(self.counters.execute_view(group, ViewRequest::Version));
        matches!(reply, Ok(ViewReply::Pairs))
    }
}

impl BothModes {
    fn now(&self) -> ServerTime {
        ServerTime::from_micros(1_800_000_000_000_000 + self.clock.now().as_nanos() / 1_000)
    }

    fn empty_counters(&self) -> MemoryRegistry {
        let only_clock = Self { rows: Arc::default(), ..self.clone() };
        MemoryRegistry::with_clock(move || only_clock.now())
    }

    fn transaction<T>(&self, group: &Group, change: impl FnOnce(&mut Row) -> T) -> T {
        let mut rows = self.rows.lock().unwrap();
        change(rows.entry(group.tag().to_owned()).or_insert_with(|| Row {
            counters: self.empty_counters(),
            registrations: 0,
            terms: group.terms(),
            table: None,
            notes: Notes::default(),
        }))
    }

    fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

impl PairStore for BothModes {
    const KIND: &'static str = "both-modes";

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        let group = request.group();
        self.transaction(group, |row| {
            if row.table.as_ref().is_some_and(|table| !table.has_expired(self.now())) {
                return Err(RegistrationError::Mismatch { own: group.terms(), group: row.terms });
            }
            let registered = block_on(row.counters.register(request))?;
            row.terms = group.terms();
            if self.keeps(Rule::ChangeFingerprint) {
                row.registrations += 1;
            }
            Ok(registered)
        })
    }

    fn recognizes_repeats(&self) -> bool {
        self.empty_counters().recognizes_repeats()
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        self.transaction(group, |row| block_on(row.counters.hand_off(group, worker, message)))
    }

    async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
        self.transaction(group, |row| block_on(row.counters.release(group, worker, left)));
    }
}

impl LeaseStore for BothModes {
    const KIND: &'static str = "both-modes";

    async fn execute(
        &self,
        group: &Group,
        request: partitions::Request,
    ) -> Result<Answer, RegistrationError> {
        let (own, now, server) = (group.terms().into(), self.now(), Some(0));
        Ok(self.transaction(group, |row| {
            if row.are_counters_in_use(group) {
                let seen = Seen(row.registrations);
                if request.silent != Some(seen) || !self.keeps(Rule::DeleteCounters) {
                    return Answer::Occupied { terms: row.terms.into(), is_older: false, seen };
                }
                row.counters = self.empty_counters();
                if self.keeps(Rule::StartVacant) {
                    row.table = Some(Table::vacant(own, &request, now, server));
                }
            }
            let mut answer = Table::answer(&mut row.table, own, &request, now, server);
            if !matches!(answer, Answer::Occupied { .. }) {
                row.terms = group.terms();
            }
            row.notes.annotate(row.table.as_ref(), request.worker, &mut answer);
            answer
        }))
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        Ok(self.transaction(group, |row| {
            if row.are_counters_in_use(group) {
                return ViewReply::Pairs;
            }
            row.notes.answer(row.table.as_ref(), &request, self.now())
        }))
    }
}

async fn check(without: Option<Rule>) -> Result<Report, Breaches> {
    let store = BothModes { rows: Arc::default(), clock: Tokio::with_tokio_clock(), without };
    Contract::new().check(Tokio::with_tokio_clock(), async || store.clone()).await
}

#[tokio::test(start_paused = true)]
async fn a_store_that_keeps_only_the_documented_rules_passes() {
    assert_eq!(check(None).await.unwrap().skipped, []);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_allows_no_takeover_or_does_not_start_vacant_fails() {
    for rule in [Rule::DeleteCounters, Rule::StartVacant] {
        assert!(check(Some(rule)).await.is_err(), "{rule:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_whose_fingerprint_never_changes_fails() {
    let breaches = check(Some(Rule::ChangeFingerprint)).await.unwrap_err().to_string();
    assert!(breaches.contains("other-protocol") && breaches.contains("Occupied"), "{breaches}");
}
