//! A store that records its requests, and can serve them one at a time as PostgreSQL does.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::partitions::{self, Answer, ViewReply, ViewRequest};
use n_and_i::{Group, LeaseStore, RegistrationError};
use n_and_i_test_support::{Link, Server};
use tokio::time::{Instant, sleep};

/// A store with round trips of 1 ms. Clones share everything.
#[derive(Clone)]
pub(super) struct Store {
    pub(super) link: Link,
    traffic: Arc<Mutex<Traffic>>,
    /// How long a lease request locks the group, if at all.
    lock: Option<(Arc<tokio::sync::Mutex<()>>, Duration)>,
    /// How much longer a change to the plan takes.
    proposal_time: Option<Duration>,
}

/// The requests of a period.
#[derive(Default, Debug)]
pub(super) struct Traffic {
    /// When each lease request was sent.
    pub(super) leases: Vec<Instant>,
    pub(super) views: usize,
    /// How long the lease requests together have waited for the group's lock.
    pub(super) queueing: Duration,
}

impl Traffic {
    pub(super) fn total(&self) -> usize {
        self.leases.len() + self.views
    }

    /// Returns the most lease requests within any second.
    pub(super) fn peak_rate(&self) -> usize {
        let within_a_second = |(first, &from): (usize, &Instant)| {
            self.leases[first..].partition_point(|&sent| sent < from + Duration::from_secs(1))
        };
        self.leases.iter().enumerate().map(within_a_second).max().unwrap_or(0)
    }
}

impl Store {
    pub(super) fn new() -> Self {
        let link = Server::new().link().with_views().with_latency(0.001);
        Self { link, traffic: Arc::default(), lock: None, proposal_time: None }
    }

    /// Returns a store in which each lease request locks the group for this long.
    pub(super) fn serializing(service_time: Duration) -> Self {
        Self { lock: Some((Arc::default(), service_time)), ..Self::new() }
    }

    /// Returns a store in which each change to the plan takes this much longer.
    pub(super) fn with_slow_proposals(proposal_time: Duration) -> Self {
        Self { proposal_time: Some(proposal_time), ..Self::new() }
    }

    /// Returns the requests since the previous call.
    pub(super) fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.traffic.lock().unwrap())
    }
}

impl LeaseStore for Store {
    const KIND: &'static str = "link";

    async fn execute(
        &self,
        group: &Group,
        request: partitions::Request,
    ) -> Result<Answer, RegistrationError> {
        let sent = Instant::now();
        self.traffic.lock().unwrap().leases.push(sent);
        if let Some((lock, service_time)) = &self.lock {
            let _locked = lock.lock().await;
            let queueing = sent.elapsed();
            sleep(*service_time).await;
            self.traffic.lock().unwrap().queueing += queueing;
        }
        self.link.execute(group, request).await
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.traffic.lock().unwrap().views += 1;
        if let (ViewRequest::Propose(_), Some(time)) = (&request, self.proposal_time) {
            sleep(time).await;
        }
        self.link.execute_view(group, request).await
    }
}
