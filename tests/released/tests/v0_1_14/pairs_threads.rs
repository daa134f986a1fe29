//! The logic of the example `pairs-threads`, with the kit in place of its threads and its socket.

#[path = "../../src/bin/programs-46ec94ab/pairs_threads/logic.rs"]
mod logic;

use n_and_i::pairs::{AttemptId, Failure};
use n_and_i::{Config, IdempotencyKey, Instant, Pairs};
use n_and_i_sim::embedding::{Host, LoopTest, PairsInput};

use logic::{Action, Duty, INTERVAL, PAUSE, REQUEST_TIMEOUT, STEP, Service, TASKS};

struct Simulated {
    host: Host<Pairs>,
    service: Service,
    main_thread: MainThread,
    /// When each task's thread runs next.
    task_threads: [Instant; TASKS as usize],
}

/// The main thread runs only when it is due, so a missing wake-up shows.
#[derive(Clone, Copy)]
struct MainThread {
    due: Instant,
    /// The request whose reply it waits for until then.
    waits_for: Option<AttemptId>,
}

impl Simulated {
    fn turn(&mut self) -> Option<Instant> {
        while let Some(input) = self.host.receive() {
            self.handle(input);
        }
        for task in 0..TASKS {
            if self.task_threads[usize::from(task)] <= self.host.now() {
                self.task_threads[usize::from(task)] = self.run_task_thread(task);
            }
        }
        if self.main_thread.due <= self.host.now() {
            self.main_thread = self.run_main_thread()?;
        }
        self.task_threads.into_iter().chain([self.main_thread.due]).min()
    }

    fn handle(&mut self, input: PairsInput) {
        let now = self.host.now();
        let (PairsInput::Reply { attempt, .. }
        | PairsInput::HandOff { attempt, .. }
        | PairsInput::Failure { attempt, .. }) = input
        else {
            self.service.leave(now);
            return self.unpark();
        };
        // After a timeout, the example closes the connection and never sees the reply.
        if self.main_thread.waits_for != Some(attempt) {
            return;
        }
        match input {
            PairsInput::Reply { reply, .. } => {
                self.service.handle_registration(now, attempt, Ok(reply));
            }
            PairsInput::HandOff { reply, .. } => {
                self.service.handle_hand_off(now, attempt, Ok(reply));
            }
            // Both handlers treat a failure alike.
            PairsInput::Failure { failure, .. } => {
                self.service.handle_registration(now, attempt, Err(failure));
            }
            _ => {}
        }
        self.main_thread = MainThread { due: now, waits_for: None };
    }

    fn unpark(&mut self) {
        if self.main_thread.waits_for.is_none() {
            self.main_thread.due = self.host.now();
        }
    }

    /// Returns when the thread runs again.
    fn run_task_thread(&mut self, task: u16) -> Instant {
        let now = self.host.now();
        match self.service.next_action(now, task) {
            Action::Work { token } => {
                self.host.write_for(task, token, STEP);
                return now.saturating_add(STEP);
            }
            Action::End { is_complete } => {
                if is_complete {
                    self.host.complete(task);
                } else {
                    self.host.abandon(task);
                }
                self.unpark();
            }
            Action::Wait => {}
        }
        now.saturating_add(PAUSE)
    }

    /// Returns `None` when the thread exits.
    fn run_main_thread(&mut self) -> Option<MainThread> {
        let now = self.host.now();
        if let Some(attempt) = self.main_thread.waits_for {
            self.service.handle_registration(now, attempt, Err(Failure::Repeatable));
        }
        let id = self.service.id();
        let attempt = match self.service.next_duty(now) {
            Duty::Register { attempt, not_after } => {
                let key = IdempotencyKey::from_u128(self.host.id().as_u128());
                self.host.register_idempotent(id, attempt, not_after, key);
                attempt
            }
            Duty::HandOff { attempt, message } => {
                self.host.hand_off(id, attempt, message);
                attempt
            }
            Duty::Sleep(due) => return Some(MainThread { due, waits_for: None }),
            Duty::Exit(left) => {
                self.host.release(id, left?);
                return None;
            }
        };
        Some(MainThread { due: now.saturating_add(REQUEST_TIMEOUT), waits_for: Some(attempt) })
    }
}

#[test]
#[ignore = "long search"]
fn the_loop_passes_the_strict_test_kit() {
    let config = Config::new("pairs-threads", INTERVAL).unwrap();
    let result = LoopTest::pairs(&config, TASKS).strict().run(|host| {
        let now = host.now();
        let mut process = Simulated {
            service: Service::new(config.group(), host.id(), now),
            host,
            main_thread: MainThread { due: now, waits_for: None },
            task_threads: [now; TASKS as usize],
        };
        move || process.turn()
    });
    let report = result.unwrap();
    assert!(report.completed > 500 * report.cases, "{report:?}");
    assert!(report.abandoned > 0 && report.frozen_writes > 0, "{report:?}");
}
