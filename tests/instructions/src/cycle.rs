//! Typical events of a pairs worker, as recorded sequences of inputs. A benchmark replays them, so
//! that it measures only the machine, and not the making of its inputs.

use std::hint::black_box;
use std::time::Duration;

use n_and_i_core::{Failure, Instant, Machine, Output, Reply, ServerTime, Stamp, Timing};

/// A sequence of inputs, and a machine in the state just before the first of them.
#[derive(Clone, Debug)]
pub struct Cycle {
    machine: Machine,
    inputs: Vec<(Instant, Input)>,
}

#[derive(Clone, Copy, Debug)]
enum Input {
    Time,
    Counted(Reply),
    Failed(Failure),
}

impl Cycle {
    /// A settled worker with the pair 1 of 3 registers, and keeps its pair.
    pub fn registration() -> Self {
        Worker::settled().cycle(|worker| worker.register(3))
    }

    /// The worker registers and becomes 1 of 4. It keeps only the tasks that belong to both pairs.
    pub fn pair_changes() -> Self {
        Worker::settled().cycle(|worker| worker.register(4))
    }

    /// The worker is 1 of 4 for the second time, and now owns all tasks of that pair.
    pub fn pair_agrees() -> Self {
        let mut worker = Worker::settled();
        worker.register(4);
        worker.cycle(|worker| worker.register(4))
    }

    /// A registration fails without being executed, and its retry succeeds.
    pub fn failure_and_retry() -> Self {
        Worker::settled().cycle(|worker| {
            worker.await_deadline();
            worker.answer(Input::Failed(Failure::NotExecuted));
            worker.register(3);
        })
    }

    /// A registration hangs until the lease expires.
    pub fn expiry() -> Self {
        let mut worker = Worker::settled();
        worker.await_deadline();
        worker.cycle(Worker::await_deadline)
    }

    /// The machine is woken when no deadline is due.
    pub fn idle_wake_up() -> Self {
        Worker::settled().cycle(|worker| {
            let now = worker.now.saturating_add(DELAY);
            worker.handle(now, Input::Time);
        })
    }

    /// Replays all inputs. After each, it drains the outputs and reads the lease and the deadline,
    /// as a driver does.
    #[inline]
    pub fn run(&mut self, mut take: impl FnMut(Output)) {
        for &(now, input) in &self.inputs {
            input.handle(&mut self.machine, now, &mut take);
        }
    }
}

impl Input {
    #[inline]
    fn handle(self, machine: &mut Machine, now: Instant, take: &mut impl FnMut(Output)) {
        let attempt = machine.in_flight();
        let answered = match (self, attempt) {
            (Self::Counted(reply), Some(attempt)) => machine.handle_reply(now, attempt, reply),
            (Self::Failed(failure), Some(attempt)) => machine.handle_failure(now, attempt, failure),
            _ => Ok(()),
        };
        assert!(answered.is_ok(), "an answer is refused");
        machine.handle_timeout(now);
        while let Some(output) = machine.poll_output() {
            take(output);
        }
        black_box(machine.lease());
        black_box(machine.poll_timeout());
    }
}

const INTERVAL: Duration = Duration::from_secs(30);
/// The network delay in each direction.
const DELAY: Duration = Duration::from_millis(5);
/// The server's time at the origin of the worker's clock, in microseconds since the epoch.
const SERVER: u64 = 1_700_000_000_000_000;

/// A worker whose inputs are recorded.
struct Worker {
    machine: Machine,
    now: Instant,
    inputs: Vec<(Instant, Input)>,
}

impl Worker {
    /// Returns a worker that is 1 of 3, and whose next deadline is a registration.
    fn settled() -> Self {
        let timing = Timing::new(INTERVAL, Timing::DEFAULT_GAP).expect("within the bounds");
        let machine = Machine::new(timing, Instant::ORIGIN);
        let mut worker = Self { machine, now: Instant::ORIGIN, inputs: Vec::new() };
        for _ in 0..6 {
            worker.register(3);
        }
        worker
    }

    /// Records the inputs that `tell` gives the worker, as a cycle that starts from its current
    /// state.
    fn cycle(mut self, tell: impl FnOnce(&mut Self)) -> Cycle {
        self.inputs.clear();
        let machine = self.machine.clone();
        tell(&mut self);
        Cycle { machine, inputs: self.inputs }
    }

    /// Waits for the next registration, and replies with index 1 and a previous count of
    /// `replicas`.
    fn register(&mut self, replicas: u32) {
        if self.machine.in_flight().is_none() {
            self.await_deadline();
        }
        let executed = self.now.saturating_add(DELAY);
        let at = ServerTime::from_micros(SERVER + executed.as_nanos() / 1_000);
        let interval = self.machine.timing().interval_at(at);
        let stamp = |interval: u64| Stamp::from_u128(u128::from(interval));
        let reply = Reply::new(interval, 1, at, stamp(interval));
        self.answer(Input::Counted(reply.with_previous(replicas, stamp(interval - 1))));
    }

    fn answer(&mut self, answer: Input) {
        self.handle(self.now.saturating_add(2 * DELAY), answer);
    }

    fn await_deadline(&mut self) {
        let deadline = self.machine.poll_timeout().expect("it was not stopped");
        self.handle(deadline, Input::Time);
    }

    fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        self.inputs.push((now, input));
        input.handle(&mut self.machine, now, &mut |_| {});
    }
}

#[cfg(test)]
mod tests {
    use n_and_i_core::Diagnostic;

    use super::*;

    /// The outputs in words, in one line.
    fn outputs(mut cycle: Cycle) -> String {
        let mut outputs = Vec::new();
        cycle.run(|output| {
            outputs.push(match output {
                Output::Yield(lease) => format!("({})", lease.share),
                Output::Expire(reason) => format!("{reason:?}"),
                Output::Register { .. } => "register".into(),
                Output::ScheduleAt(_) => "schedule".into(),
                Output::Report(report) => match report {
                    Diagnostic::RegistrationCompleted { .. } => "completed".into(),
                    Diagnostic::RegistrationFailed { .. } => "failed".into(),
                    Diagnostic::RegistrationScheduled { .. } => "scheduled".into(),
                    Diagnostic::PairAgreed(_) => "agreed".into(),
                    Diagnostic::PairDisagreed { .. } => "disagreed".into(),
                    Diagnostic::LeaseExpired { .. } => "expired".into(),
                    other => format!("{other:?}"),
                },
                other => format!("{other:?}"),
            });
        });
        outputs.join(" ")
    }

    #[test]
    fn each_measured_cycle_emits_the_expected_outputs() {
        let calm = "register schedule completed agreed scheduled schedule";
        // The first retry goes out at once, so nothing is scheduled before it.
        let retried = "register schedule failed register completed agreed scheduled schedule";
        let to_two_pairs = "register schedule completed disagreed scheduled Rebalancing (1 of 4 and 1 of 3) schedule";
        for (cycle, expected) in [
            (Cycle::registration(), calm),
            (Cycle::pair_changes(), to_two_pairs),
            (
                Cycle::pair_agrees(),
                "register schedule completed agreed scheduled (1 of 4) schedule",
            ),
            (Cycle::failure_and_retry(), retried),
            (Cycle::expiry(), "expired Expired schedule"),
            (Cycle::idle_wake_up(), ""),
        ] {
            assert_eq!(outputs(cycle), expected);
        }
        let mut cycle = Cycle::registration();
        cycle.run(|_| {});
        let lease = cycle.machine.lease().expect("it was renewed");
        assert_eq!(lease.share.to_string(), "1 of 3");
    }
}
