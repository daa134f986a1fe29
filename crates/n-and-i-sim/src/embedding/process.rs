//! Runs the turns of a user's loop as a process of the simulated world.
//!
//! The world stalls a process only between events, but a real process can also freeze in the middle
//! of a turn. A turn is plain code that cannot be suspended. So a freeze moves the process's clock
//! forward instead, and the rest of the turn runs ahead of the world. That is faithful because a
//! frozen process receives nothing. Its later requests and writes wait until the world has reached
//! their time.

use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use n_and_i_core::{AttemptId, Instant, WorkerId};

use super::failure::Problem;
use super::ledger::{Action, SharedLedger, seconds};
use crate::clock::WorkerClock;
use crate::process::{Grant, Output, Process};
use crate::random::Random;
use crate::server::{Answer, Envelope, Incarnation, Request};

/// How many turns in a row may ask for another at once, before that counts as a busy loop.
const MAX_TURNS: u32 = 1_000;

/// One turn of the user's loop.
pub(super) type Turn<'a> = Box<dyn FnMut() -> Option<Instant> + 'a>;

/// Creates the loop of a new process.
pub(super) type Start<'s, 'a> = dyn FnMut(Rc<RefCell<Port>>) -> Turn<'a> + 's;

/// A process that runs a user's loop.
pub(super) struct LoopProcess<'a> {
    port: Rc<RefCell<Port>>,
    /// `None` once the loop has exited.
    turn: Option<Turn<'a>>,
    /// The clock's reading at the world's latest event.
    now: Instant,
    wake_at: Instant,
}

/// The state that a process shares with its loop's `Host`.
pub(super) struct Port {
    pub(super) who: Incarnation,
    /// Names the process in the timeline.
    pub(super) number: usize,
    pub(super) state: State,
    /// The clock's reading for the loop. It is ahead of the world during a freeze.
    pub(super) now: Instant,
    /// How long the process freezes in its next write.
    pub(super) freeze: Option<Duration>,
    /// The latest registration that had an idempotency key.
    pub(super) repeatable: Option<AttemptId>,
    pub(super) inbox: VecDeque<Event>,
    pub(super) random: Random,
    outbox: VecDeque<(Instant, WorkerId, Request)>,
    clock: WorkerClock,
    ledger: SharedLedger,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Running,
    ShuttingDown,
    Exited,
    Killed,
}

/// An input that waits for the loop.
pub(super) enum Event {
    Answer(AttemptId, Answer),
    Shutdown,
}

impl<'a> LoopProcess<'a> {
    /// Creates the loop, and runs its first turn.
    pub(super) fn start(port: Rc<RefCell<Port>>, start: &mut Start<'_, 'a>) -> Self {
        let now = port.borrow().now;
        port.borrow().note("starts");
        let turn = catch_unwind(AssertUnwindSafe(|| start(Rc::clone(&port))));
        let turn = turn.map_err(|payload| port.borrow().fail_by_panic(&*payload)).ok();
        let mut process = Self { port, turn, now, wake_at: now };
        process.run(now);
        process
    }

    fn is_frozen(&self) -> bool {
        self.now < self.port.borrow().now
    }

    fn take_turn(&mut self) {
        let Some(turn) = &mut self.turn else { return };
        let result = catch_unwind(AssertUnwindSafe(turn));
        let port = self.port.borrow();
        match result {
            Ok(Some(wake_at)) => {
                self.wake_at = wake_at;
                return;
            }
            Ok(None) if port.state == State::ShuttingDown => {}
            Ok(None) => port.fail("returned `None` without a shutdown. Return `poll_timeout`"),
            Err(payload) => port.fail_by_panic(&*payload),
        }
        // Release the borrow first, because the loop's destructors may call its host.
        drop(port);
        self.turn = None;
    }
}

impl Process for LoopProcess<'_> {
    const IS_OBSERVED: bool = false;

    fn id(&self) -> WorkerId {
        self.port.borrow().who.id()
    }

    fn answer(&mut self, now: Instant, attempt: AttemptId, answer: Answer) {
        self.port.borrow_mut().inbox.push_back(Event::Answer(attempt, answer));
        self.run(now);
    }

    fn run(&mut self, now: Instant) {
        self.now = now;
        if self.is_frozen() {
            return;
        }
        self.port.borrow_mut().now = now;
        for _ in 0..MAX_TURNS {
            self.take_turn();
            if self.turn.is_none() || self.is_frozen() || self.wake_at > now {
                return;
            }
        }
        let mistake = "never sleeps: its turns keep returning a time that has passed. \
                       Call `handle_timeout`, and poll all outputs";
        self.port.borrow().fail(mistake);
    }

    fn stop(&mut self, now: Instant) {
        let mut port = self.port.borrow_mut();
        port.note("is asked to shut down");
        port.state = State::ShuttingDown;
        port.inbox.push_back(Event::Shutdown);
        drop(port);
        self.run(now);
    }

    fn poll_output(&mut self) -> Option<Output> {
        let outbox = &mut self.port.borrow_mut().outbox;
        if outbox.front().is_some_and(|(sent_at, ..)| *sent_at > self.now) {
            return None;
        }
        let (_, worker, request) = outbox.pop_front()?;
        let envelope =
            Envelope { worker, server: 0, terms: None, other_group: None, is_table_only: false };
        Some(Output::Send(envelope, request))
    }

    fn deadline(&self) -> Option<Instant> {
        Some(if self.is_frozen() { self.port.borrow().now } else { self.wake_at })
    }

    fn lease(&self) -> Option<Grant> {
        None
    }

    fn is_done(&self) -> bool {
        self.turn.is_none() && !self.is_frozen()
    }
}

impl Drop for LoopProcess<'_> {
    /// Records how the process has ended. The world drops a process when it exits or is killed.
    fn drop(&mut self) {
        let has_exited = self.is_done();
        let mut port = self.port.borrow_mut();
        port.state = if has_exited { State::Exited } else { State::Killed };
        port.note(if has_exited { "exits" } else { "is killed" });
    }
}

impl Port {
    pub(super) fn new(
        who: Incarnation,
        number: usize,
        clock: WorkerClock,
        random: Random,
        ledger: SharedLedger,
    ) -> Self {
        let now = clock.at(ledger.borrow().now());
        Self {
            who,
            number,
            state: State::Running,
            now,
            freeze: None,
            repeatable: None,
            inbox: VecDeque::new(),
            random,
            outbox: VecDeque::new(),
            clock,
            ledger,
        }
    }

    pub(super) fn is_alive(&self) -> bool {
        matches!(self.state, State::Running | State::ShuttingDown)
    }

    pub(super) fn send(&mut self, worker: WorkerId, request: Request) {
        self.outbox.push_back((self.now, worker, request));
    }

    pub(super) fn claim_id(&self, id: WorkerId) {
        self.ledger.borrow_mut().claim_id(self.number, id);
    }

    pub(super) fn write(&mut self, task: u64, token: i128, duration: Duration) {
        let until = self.clock.when(self.now.saturating_add(duration));
        self.record(task, Action::Write { token, until });
        let Some(freeze) = self.freeze.take() else { return };
        self.now = self.now.saturating_add(freeze);
        let thaw = self.clock.when(self.now);
        self.note(&format!("freezes in a write until {}", seconds(thaw)));
        let mut ledger = self.ledger.borrow_mut();
        ledger.report.frozen_writes += 1;
        ledger.disturb_until(thaw);
    }

    /// Passes an action to the ledger, with the true time at which the loop performs it.
    pub(super) fn record(&self, task: u64, action: Action) {
        // A crash runs no destructors, but dropping a killed loop does. Ignore what they report.
        if self.is_alive() {
            self.ledger.borrow_mut().record(self.clock.when(self.now), self.number, task, action);
        }
    }

    /// Adds a change of the process's state to the timeline. The group needs time to recover from
    /// it.
    pub(super) fn note(&self, event: &str) {
        self.ledger.borrow_mut().note_process(self.number, event);
    }

    pub(super) fn fail(&self, mistake: &str) {
        let description = format!("the loop of process {} {mistake}", self.number);
        self.ledger.borrow_mut().fail(Problem::BrokenLoop, None, description);
    }

    fn fail_by_panic(&self, payload: &(dyn Any + Send)) {
        let literal = payload.downcast_ref::<&str>().copied();
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        self.fail(&format!("panicked: {}", literal.or(formatted).unwrap_or("no text")));
    }
}
