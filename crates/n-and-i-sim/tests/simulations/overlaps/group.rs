//! Runs one case in virtual time, by carrying messages between its workers and its server.

use n_and_i_core::{Failure, WorkerId};

use super::case::{Case, NEVER, Outage, ServerFault};
use super::claims::Claims;
use super::rules::Rules;
use super::server::{Answer, Request, Server};
use super::worker::{Input, Worker};

/// Workers are named by their index in the case.
#[derive(Clone, Copy, Debug)]
enum Event {
    Fault(ServerFault),
    Input(usize, Input),
    /// A request that was sent under `id` reaches the server. Its reply will take `inward`.
    Arrival {
        worker: usize,
        id: WorkerId,
        request: Request,
        inward: f64,
    },
}

struct Group {
    rules: Rules,
    workers: Vec<Worker>,
    /// When each worker starts, and from then on when its timer fires.
    timers: Vec<f64>,
    /// The events with their times. The last one is next.
    events: Vec<(f64, Event)>,
    server: Server,
    claims: Claims,
}

/// Runs a case, and prints each event if it `traces`.
pub(super) fn run(case: &Case, rules: Rules, traces: bool) -> Claims {
    let mut group = Group::new(case, rules);
    loop {
        let (now, event) = group.next_event();
        if now > case.ends {
            return group.claims;
        }
        if traces {
            println!("{now:.6} {event:?}");
        }
        group.handle(now, event);
    }
}

impl Group {
    fn new(case: &Case, rules: Rules) -> Self {
        let mut group = Self {
            rules,
            workers: Vec::new(),
            timers: Vec::new(),
            events: Vec::new(),
            server: Server::new(rules),
            claims: Claims::new(),
        };
        for (index, plan) in case.workers.iter().enumerate() {
            group.workers.push(Worker::new(index, plan.clone(), case.jitter));
            group.timers.push(plan.starts);
            group.schedule(plan.leaves, Event::Input(index, Input::Leave));
        }
        for &(at, fault) in &case.faults {
            group.schedule(at, Event::Fault(fault));
        }
        group
    }

    fn schedule(&mut self, at: f64, event: Event) {
        let position = self.events.partition_point(|(other, _)| *other > at);
        self.events.insert(position, (at, event));
    }

    fn next_event(&mut self) -> (f64, Event) {
        let timers = self.timers.iter().copied().enumerate();
        let (index, timer) = timers.min_by(|one, other| one.1.total_cmp(&other.1)).unwrap();
        let earlier = self.events.pop_if(|(at, _)| *at <= timer);
        earlier.unwrap_or((timer, Event::Input(index, Input::Timeout)))
    }

    fn handle(&mut self, now: f64, event: Event) {
        match event {
            Event::Fault(fault) => self.server.suffer(now, fault),
            Event::Arrival { worker, id, request, inward } => {
                let timing = self.workers[worker].timing;
                if let Some((attempt, answer)) = self.server.execute(now, id, timing, request) {
                    let answer = Input::Answer(attempt, answer);
                    self.schedule(now + inward, Event::Input(worker, answer));
                }
            }
            Event::Input(index, input) => self.give(now, index, input),
        }
    }

    fn give(&mut self, now: f64, index: usize, input: Input) {
        let worker = &mut self.workers[index];
        if worker.plan.outage_at(now) == Some(Outage::ProcessFreezes) {
            let (_, resumes) = worker.plan.outage;
            self.timers[index] = resumes;
            self.schedule(resumes, Event::Input(index, input));
            return;
        }
        let effects = worker.handle(now, input, self.rules, &mut self.claims);
        self.timers[index] = worker.timeout();
        if effects.begins_drain {
            let drain = self.workers[index].plan.drain;
            self.schedule(now + drain, Event::Input(index, Input::Drained));
        }
        if let Some(request) = effects.request {
            self.send(now, index, request);
        }
    }

    fn send(&mut self, now: f64, index: usize, request: Request) {
        let worker = &mut self.workers[index];
        let id = worker.id;
        let arrival = |inward| Event::Arrival { worker: index, id, request, inward };
        let failure = match worker.plan.outage_at(now) {
            None => {
                let (outward, inward) = worker.delays(now);
                let Some(resend) = worker.plan.resend_at(now) else {
                    self.schedule(now + outward, arrival(inward));
                    return;
                };
                let (first, second) =
                    if resend.answers_second { (NEVER, inward) } else { (inward, NEVER) };
                self.schedule(now + outward, arrival(first));
                self.schedule(now + outward + resend.delay, arrival(second));
                return;
            }
            Some(Outage::RequestsTimeOut | Outage::ProcessFreezes) => return,
            Some(Outage::RequestsFail) => Failure::NotExecuted,
            Some(Outage::RepliesAreLost) => {
                let has_key = worker.plan.has_key;
                // A slow request may arrive after its own repeat.
                let (outward, _) = worker.delays(now);
                self.schedule(now + outward, arrival(NEVER));
                if has_key { Failure::Repeatable } else { Failure::Unknown }
            }
        };
        if let Some(attempt) = request.attempt() {
            let failure = Input::Answer(attempt, Answer::Failed(failure));
            self.schedule(now + 0.000_1, Event::Input(index, failure));
        }
    }
}
