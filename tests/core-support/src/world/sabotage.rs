//! Disables one rule of the partitions protocol at a time. Each variant of `Broken` describes the
//! misbehaviour that its rule prevents.

use n_and_i_core::ServerTime;
use n_and_i_core::partitions::{Answer, PartitionSet, Request, Says, Terms};

use super::{LENGTH, MICRO, Store, World};

/// A rule to disable, to show that the checks catch its absence. The simulation tampers with inputs
/// and outputs, never with the worker or the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Broken {
    /// A lease is timed from the answer's arrival, instead of from when the request was sent.
    LeaseStart,
    /// The registry takes a delayed or duplicated request for the worker's latest one.
    LatestRequest,
    /// A worker releases partitions before they have drained.
    Finished,
    /// An embedder ends a hold before its job ends.
    Hold,
    /// The expiry watermark advances after three quarters of a lease.
    ExpiryWatermark,
    /// A new era frees unclaimed partitions immediately.
    Unclaimed,
    /// The registry does not notice that another server has taken over.
    Failover,
    /// A worker uses unconfirmed grants from a registry that cannot detect data loss.
    SecondAnswer,
    /// A worker does not report its previous assignment.
    PreviousAssignment,
    /// The registry does not notice an outage in which no worker could reach it.
    CutOff,
    /// A worker releases all of its partitions when some are revoked.
    MinimalRelease,
    /// A worker that starts does not stand by.
    StandBy,
    /// A worker on other terms takes over at once.
    Refusal,
    /// Fencing tokens do not rise: every grant has token 1.
    Token,
}

impl<S: Store> World<S> {
    /// Returns the registry's answer, altered if a rule is disabled.
    pub(super) fn answer(
        &mut self,
        terms: Terms,
        request: &Request,
        mut at: ServerTime,
        mut server: Option<u128>,
    ) -> Answer {
        let mut request = request.clone();
        match self.broken {
            Some(Broken::LatestRequest) => request.number = self.requests << 20 | self.next_order(),
            Some(Broken::Failover) => server = server.and(Some(1)),
            Some(Broken::CutOff) => {
                let most = self.asked.as_micros() + LENGTH / MICRO / 4;
                at = at.min(ServerTime::from_micros(most));
            }
            _ => {}
        }
        self.asked = at;
        let mut answer = self.registry.answer(terms, &request, at, server);
        match (self.broken, &mut answer) {
            (Some(Broken::Refusal), Answer::Occupied { seen, .. }) => {
                request.silent = Some(*seen);
                answer = self.registry.answer(terms, &request, at, server);
            }
            (Some(Broken::SecondAnswer), Answer::NewEra { is_sure, .. }) => *is_sure = true,
            (Some(Broken::MinimalRelease), Answer::Renewed(renewed)) if renewed.give > 0 => {
                renewed.give = self.partitions;
            }
            (Some(Broken::Token), Answer::Renewed(renewed)) => {
                renewed.has.iter_mut().for_each(|has| has.token = 1);
            }
            _ => {}
        }
        answer
    }

    fn next_order(&mut self) -> u64 {
        self.order += 1;
        self.order
    }

    /// Alters a request according to the disabled rule.
    pub(super) fn bend_request(&mut self, worker: usize, request: &mut Request) {
        let Some(process) = self.processes.get_mut(&worker) else { return };
        process.sent = self.now;
        match self.broken {
            Some(Broken::ExpiryWatermark) => {
                let is_over = |(_, at): &&(u64, u64)| self.now - at > LENGTH * 3 / 2;
                let over = process.heard.iter().rfind(is_over).map_or(0, |(answer, _)| *answer);
                request.over = request.over.max(over);
            }
            Some(Broken::Unclaimed) if request.era.is_some() => {
                request.over = request.over.max(1);
            }
            Some(Broken::SecondAnswer) => {
                request.latest = process.heard.last().map_or(0, |(answer, _)| *answer);
            }
            Some(Broken::PreviousAssignment) if request.says != Says::Claims => {
                request.had = PartitionSet::new();
            }
            Some(Broken::StandBy) if request.says == Says::StandsBy => request.says = Says::Stays,
            _ => {}
        }
    }

    /// Releases revoked partitions that are still in use, if that rule is disabled.
    pub(super) fn release_early(&mut self, worker: usize) {
        let Some(process) = self.processes.get_mut(&worker) else { return };
        if self.broken == Some(Broken::Finished) && process.machine().finish_by().is_some() {
            let revoked = process.machine().giving().clone();
            let clock = process.clock(self.now);
            // A `Worker` hands out the revoked holds with its outputs, so poll before ending them.
            process.program.poll(clock);
            process.program.finish(clock, &revoked);
            process.unfinished = (self.now + self.random.below(LENGTH), revoked);
        }
    }
}
