//! Connects a `LoopTest` to the simulated world. The examiner starts the test's processes, and
//! passes the world's events on to the `Ledger` and the `Operator`.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use n_and_i_core::{ServerTime, Timing};

use super::Expectations;
use super::cases::Case;
use super::delays::Delays;
use super::leases::Leases;
use super::ledger::{SharedLedger, seconds};
use super::operator::Operator;
use super::process::{LoopProcess, Port, Start};
use crate::clock::WorkerClock;
use crate::faults::Fault;
use crate::process::{Program, Replica, Step};
use crate::random::Random;
use crate::replication::ReplicatedStore;
use crate::scenario::Scenario;
use crate::server::{Answer, Incarnation};

pub(super) struct Examiner<'e, 's, 'a> {
    expected: &'e Expectations,
    case: &'e Case,
    is_storming: bool,
    start: &'e mut Start<'s, 'a>,
    ledger: SharedLedger,
    operator: Operator<'e>,
    /// Every process so far, in order of start.
    ports: Vec<Rc<RefCell<Port>>>,
    random: Random,
}

impl<'e, 's, 'a> Examiner<'e, 's, 'a> {
    pub(super) fn new(
        expected: &'e Expectations,
        case: &'e Case,
        scenario: &Scenario,
        start: &'e mut Start<'s, 'a>,
        ledger: &SharedLedger,
    ) -> Self {
        let mut random = Random::new(!case.seed);
        let operator = Operator::new(expected, scenario, random.fork());
        Self {
            expected,
            case,
            is_storming: false,
            start,
            ledger: Rc::clone(ledger),
            operator,
            ports: Vec::new(),
            random,
        }
    }

    fn port_of(&self, who: Incarnation) -> Option<&Rc<RefCell<Port>>> {
        self.ports.iter().rfind(|port| port.borrow().who == who)
    }
}

impl<'a> Program for Examiner<'_, '_, 'a> {
    type Process = LoopProcess<'a>;

    fn start(&mut self, who: Incarnation, _: Timing, clock: WorkerClock, _: u64) -> Self::Process {
        let ledger = Rc::clone(&self.ledger);
        let mut random = self.random.fork();
        let mut delays = Delays::new(self.expected, self.case, random.fork());
        delays.is_storming = self.is_storming;
        let leases = Leases::new(self.expected);
        let port = Port::new(who, self.ports.len(), clock, random, delays, leases, ledger);
        let port = Rc::new(RefCell::new(port));
        self.ports.push(Rc::clone(&port));
        LoopProcess::start(port, self.start)
    }

    fn at(&mut self, now: u64) {
        self.ledger.borrow_mut().advance(now);
    }

    fn operate(&mut self, _replicas: &[Replica]) -> Option<Step> {
        Some(self.operator.step(&mut self.ledger.borrow_mut(), &self.ports))
    }

    /// After the first period of faults, always reports that the group is still recovering, so that
    /// the world never starts a second one.
    fn is_recovering(&self) -> bool {
        self.operator.is_past_storm()
    }

    fn has_failed(&self) -> bool {
        self.ledger.borrow().has_failed()
    }

    fn is_finished(&self) -> bool {
        self.operator.is_finished()
    }

    fn on_answer(&mut self, _answer: &Answer, store: &mut ReplicatedStore, at: ServerTime) -> bool {
        self.operator.use_store(&mut self.ledger.borrow_mut(), store.edit(), at);
        false
    }

    fn on_weather(&mut self, is_storming: bool) {
        self.operator.set_weather(is_storming);
        self.is_storming = is_storming;
        for port in &self.ports {
            port.borrow_mut().delays.is_storming = is_storming;
        }
        if !is_storming {
            self.ledger.borrow_mut().disturb("the faults end".to_owned());
            for port in &self.ports {
                port.borrow_mut().freeze = None;
            }
        }
    }

    fn on_fault(&mut self, fault: Fault, struck: Option<Incarnation>) {
        let port = struck.and_then(|who| self.port_of(who));
        match (fault, port) {
            (Fault::BlackHole, Some(port)) => port.borrow().note("is cut off from the store"),
            (Fault::SlowLink, Some(port)) => port.borrow().note("has a slow link to the store"),
            // The process adds its own line to the timeline when it stalls, stops or starts.
            (_, Some(_)) => {}
            (_, None) => self.ledger.borrow_mut().disturb(format!("fault: {fault}")),
        }
    }

    /// Records the stall. Also picks a random process, and makes it freeze for the same duration in
    /// its next write, because the world's own stalls happen only between two turns of a loop.
    fn on_stall(&mut self, who: Incarnation, until: u64) {
        if let Some(port) = self.port_of(who) {
            port.borrow().note(&format!("freezes until {}", seconds(until)));
        }
        let duration = Duration::from_nanos(until.saturating_sub(self.ledger.borrow().now()));
        let alive: Vec<_> = self.ports.iter().filter(|port| port.borrow().is_alive()).collect();
        if !alive.is_empty() {
            alive[self.random.index(alive.len())].borrow_mut().freeze = Some(duration);
        }
    }

    fn on_data_loss(&mut self, _server: usize) {
        self.ledger.borrow_mut().has_lost_data = true;
    }

    fn on_clock_step(&mut self, _server: usize, micros: i64) {
        if micros < 0 {
            let mut ledger = self.ledger.borrow_mut();
            let from = ledger.behind_until.unwrap_or(0).max(ledger.now());
            ledger.behind_until = Some(from + micros.unsigned_abs() * 1_000);
        }
    }
}
