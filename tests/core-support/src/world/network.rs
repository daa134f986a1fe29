//! Carries lease requests and view requests to the registry and back, under the same faults.

use std::time::Duration;

use n_and_i_core::ServerTime;
use n_and_i_core::partitions::{Advice, Answer, Request, ViewReply, ViewRequest};

use super::{Broken, Event, Faults, LENGTH, MICRO, Store, World};

/// The delays and losses that a bad link adds to a worker's messages.
#[derive(Clone, Copy, Default, Debug)]
pub struct Link {
    /// The delay of each request.
    pub request: Duration,
    /// The delay of each answer.
    pub answer: Duration,
    /// Each answer takes up to this much longer, at random.
    pub jitter: Duration,
    /// The percentage of the answers that never arrive.
    pub lost_percent: u64,
}

#[derive(Clone)]
pub(super) enum Message {
    Lease(Request),
    View(u64, ViewRequest),
}

/// A request's number with its result, or with `None` if it has failed.
pub(super) enum Reply {
    Lease(u64, Option<Answer>),
    View(u64, Option<ViewReply>),
}

impl Message {
    fn failure(&self) -> Reply {
        match self {
            Self::Lease(request) => Reply::Lease(request.number, None),
            Self::View(number, _) => Reply::View(*number, None),
        }
    }
}

impl<S: Store> World<S> {
    /// Sets the delays of a worker's messages from now on.
    pub fn set_link(&mut self, worker: usize, link: Link) {
        self.links.insert(worker, link);
    }

    pub(super) fn send(&mut self, worker: usize, mut message: Message) {
        if let Message::Lease(request) = &mut message {
            self.requests += 1;
            self.bend_request(worker, request);
        }
        let departure = self.now + self.links.get(&worker).map_or(0, |link| nanos(link.request));
        let Some(Faults { messages, .. }) = self.faults else {
            return self.at(departure + 300 * MICRO, Event::Arrive(worker, message, true));
        };
        let mut delay = self.random.below(20_000 * MICRO);
        if self.random.one_in(messages) {
            delay = self.random.below(6 * LENGTH);
        }
        if self.random.one_in(messages) {
            // A duplicate that arrives much later. Its answer is dropped.
            let late = self.now + self.random.below(8 * LENGTH);
            self.at(late, Event::Arrive(worker, message.clone(), false));
        }
        if !self.random.one_in(messages) {
            self.at(departure + delay, Event::Arrive(worker, message, true));
        }
    }

    pub(super) fn arrive(&mut self, worker: usize, message: &Message, mut answers: bool) {
        if self.now < self.away_until {
            if !self.hangs && answers {
                self.at(self.now + 300 * MICRO, Event::Reply(worker, message.failure()));
            }
            return;
        }
        let mut delay = 300 * MICRO;
        if let Some(Faults { messages, .. }) = self.faults {
            if S::HAS_VIEW || matches!(message, Message::Lease(_)) {
                let state = self.registry.state();
                self.snapshots.push((self.now, state));
            }
            if self.snapshots.len() > 40 {
                self.snapshots.remove(0);
            }
            delay = if self.random.one_in(messages) {
                self.random.below(6 * LENGTH)
            } else if self.broken == Some(Broken::LeaseStart) {
                // `Broken::LeaseStart` does harm only with answers that are slow, and yet arrive
                // before the request's timeout.
                self.random.below(LENGTH / 2)
            } else {
                self.random.below(20_000 * MICRO)
            };
        }
        if let Some(link) = self.links.get(&worker) {
            delay += nanos(link.answer) + self.random.below(nanos(link.jitter) + 1);
            if link.lost_percent > 0 && self.random.below(100) < link.lost_percent {
                answers = false;
            }
        }
        let reply = match message {
            Message::Lease(request) => {
                Reply::Lease(request.number, Some(self.serve(worker, request)))
            }
            Message::View(number, request) => Reply::View(*number, self.ask_view(request)),
        };
        if self.loses_grants {
            self.lose_grant(worker, message, &reply);
        }
        if answers && !(self.faults.is_some_and(|faults| self.random.one_in(faults.messages))) {
            self.at(self.now + delay, Event::Reply(worker, reply));
        }
    }

    fn serve(&mut self, worker: usize, request: &Request) -> Answer {
        let at = self.server_time();
        let terms = self.terms[&worker];
        let mut answer = self.answer(terms, request, at, self.is_sure.then_some(self.server));
        if matches!(answer, Answer::NewEra { .. })
            && self.era_terms.replace(terms) != Some(terms)
            && self.mixes_terms
        {
            self.snapshots.clear();
        }
        if let Answer::Renewed(renewed) = &mut answer
            && !S::HAS_VIEW
        {
            // A store without views may write random commands and plans, to compare them with the
            // reference table. The world could not undo those, so hide them from the worker.
            renewed.advice = Advice::default();
        }
        answer
    }

    /// Returns the registry's reply, without a network in between.
    pub(super) fn ask_view(&mut self, request: &ViewRequest) -> Option<ViewReply> {
        let at = self.server_time();
        self.registry.view(request, at)
    }

    fn server_time(&self) -> ServerTime {
        ServerTime::from_micros(self.clock + self.now / MICRO)
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap()
}
