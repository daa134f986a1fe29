//! A replica of another group, which runs the same program and gets the addresses of dead workers.
//!
//! It is alone in its group, so it owns every key. Only the layer's identity check keeps it from
//! serving the requests that arrive by mistake.

use std::convert::Infallible;
use std::time::Duration;

use futures_channel::mpsc::{UnboundedSender, unbounded};
use http::Response;
use n_and_i::Config;
use n_and_i_tokio::TestRegistry;
use n_and_i_tower::{Body, ForwardLayer};
use tower::{Layer, service_fn};

use super::TICK;
use super::callers::task_of;
use super::network::Connection;
use super::server::{Service, accept};
use crate::tests::ledger::SharedLedger;
use crate::tests::scheduler::Scheduler;

pub(super) struct Staging {
    scheduler: Scheduler,
    listener: UnboundedSender<Connection>,
    next_tick: Duration,
}

impl Staging {
    pub(super) fn start(ledger: SharedLedger) -> Self {
        let scheduler = Scheduler::new(Duration::ZERO);
        let (listener, connections) = unbounded();
        let context = scheduler.enter();
        let config = Config::partitioned("staging", 1).unwrap();
        let mut peers = TestRegistry::new().discover(config).unwrap();
        let layer = ForwardLayer::new(peers.handle(), task_of);
        let service = layer.layer(service_fn(move |_| {
            ledger.lock().fail("wrong group: a request has run on a replica of staging");
            async { Ok::<_, Infallible>(Response::new(Body::default())) }
        }));
        tokio::spawn(async move { while peers.next().await.is_some() {} });
        tokio::spawn(accept(connections, Service::new(service)));
        drop(context);
        Self { scheduler, listener, next_tick: Duration::ZERO }
    }

    pub(super) fn listener(&self) -> UnboundedSender<Connection> {
        self.listener.clone()
    }

    pub(super) fn advance_to(&mut self, now: Duration) {
        if now >= self.next_tick {
            self.next_tick = now + TICK;
            self.scheduler.advance_to(now);
            self.scheduler.run();
        }
    }
}
