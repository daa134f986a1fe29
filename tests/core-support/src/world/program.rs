//! The state machine that a simulated process runs: a whole `Worker`, or the bare `Machine` inside
//! it. A `Worker` reads its plan from the store, so only a `Machine` can be given arbitrary plans.

use n_and_i_core::Instant;
use n_and_i_core::partitions::{Machine, Output, PartitionSet};

use super::embedder::Embedder;
use super::network::{Message, Reply};

pub(super) enum Program {
    /// A machine, with the requests that it has yet to send.
    Bare(Box<Machine>, Vec<Message>),
    Whole(Box<Embedder>),
}

impl Program {
    pub(super) fn machine(&self) -> &Machine {
        match self {
            Self::Bare(machine, _) => machine,
            Self::Whole(embedder) => embedder.worker.machine(),
        }
    }

    pub(super) fn embedder(&mut self) -> Option<&mut Embedder> {
        match self {
            Self::Bare(..) => None,
            Self::Whole(embedder) => Some(embedder),
        }
    }

    pub(super) fn handle_reply(&mut self, now: Instant, reply: Reply) {
        match (self, reply) {
            (Self::Whole(embedder), reply) => embedder.handle_reply(now, reply),
            (Self::Bare(machine, _), Reply::Lease(number, Some(answer))) => {
                machine.handle_answer(now, number, answer);
            }
            (Self::Bare(machine, _), Reply::Lease(number, None)) => {
                machine.handle_failure(now, number, false);
            }
            (Self::Bare(..), Reply::View(..)) => unreachable!("a machine sends no view request"),
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        match self {
            Self::Bare(machine, _) => machine.handle_timeout(now),
            Self::Whole(embedder) => embedder.handle_timeout(now),
        }
    }

    /// Ends the work that runs on these revoked partitions without a hold of its own.
    pub(super) fn finish(&mut self, now: Instant, partitions: &PartitionSet) {
        match self {
            Self::Bare(machine, _) => machine.handle_finished_on(now, partitions),
            Self::Whole(embedder) => embedder.finish(now, partitions),
        }
    }

    pub(super) fn plan(&mut self, now: Instant, planned: Option<PartitionSet>) {
        let Self::Bare(machine, _) = self else { panic!("a worker reads its plan from the store") };
        machine.handle_plan(now, planned);
    }

    /// Does nothing to a bare machine, which has no pins.
    pub(super) fn pin(&mut self, partitions: PartitionSet) {
        if let Some(embedder) = self.embedder() {
            embedder.pin(partitions);
        }
    }

    pub(super) fn drain(&mut self, now: Instant, is_forced: bool) {
        match self {
            Self::Bare(machine, _) => machine.handle_drain(now),
            // Ignore a refusal, which is normal for the last worker and for one that is stopping.
            Self::Whole(embedder) => _ = embedder.worker.handle_drain(now, is_forced),
        }
    }

    pub(super) fn resume(&mut self, now: Instant) {
        match self {
            Self::Bare(machine, _) => machine.handle_resume(now),
            Self::Whole(embedder) => embedder.worker.handle_resume(now),
        }
    }

    pub(super) fn leave(&mut self, now: Instant) {
        match self {
            Self::Bare(machine, _) => machine.handle_leave(now),
            Self::Whole(embedder) => embedder.leave(now),
        }
    }

    pub(super) fn stop(&mut self, now: Instant) {
        match self {
            Self::Bare(machine, _) => machine.handle_stop(now),
            Self::Whole(embedder) => embedder.worker.handle_stop(now),
        }
    }

    /// Polls all outputs, and queues the requests among them.
    pub(super) fn poll(&mut self, now: Instant) {
        match self {
            Self::Bare(machine, messages) => {
                while let Some(output) = machine.poll_output() {
                    if let Output::Ask(request) = output {
                        messages.push(Message::Lease(request));
                    }
                }
            }
            Self::Whole(embedder) => embedder.poll(now),
        }
    }

    pub(super) fn take_messages(&mut self) -> Vec<Message> {
        std::mem::take(match self {
            Self::Bare(_, messages) => messages,
            Self::Whole(embedder) => &mut embedder.messages,
        })
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        match self {
            Self::Bare(machine, _) => machine.poll_timeout(),
            Self::Whole(embedder) => embedder.worker.poll_timeout(),
        }
    }
}
