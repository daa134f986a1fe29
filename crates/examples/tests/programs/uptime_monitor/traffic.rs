//! Clients behind a load balancer. They send 50 requests a second, however slow the answers are.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use uuid::Uuid;

use super::service::Service;
use super::site::Site;
use crate::http::{self, Reply};
use crate::replica::Replica;

const SPACING: Duration = Duration::from_millis(20);

pub(super) struct Traffic {
    backends: Sender<Vec<String>>,
    balancer: JoinHandle<Vec<Outcome>>,
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) id: Uuid,
    pub(super) answered: Instant,
    sent: Instant,
    is_moving: bool,
    reply: io::Result<Reply>,
}

impl Traffic {
    /// Starts to read all monitors in turn, through all current replicas.
    pub(super) fn start(service: &Service) -> Self {
        let (ids, mut current) = (service.monitors.clone(), addresses(&service.replicas));
        let (backends, updates) = mpsc::channel();
        let balancer = thread::spawn(move || {
            let (mut due, mut clients) = (Instant::now(), Vec::new());
            loop {
                match updates.recv_timeout(due.saturating_duration_since(Instant::now())) {
                    Ok(next) => current = next,
                    Err(RecvTimeoutError::Timeout) => {
                        let n = clients.len();
                        let (id, to) = (ids[n % ids.len()], current[n % current.len()].clone());
                        clients.push(thread::spawn(move || Outcome::of_reading(id, &to)));
                        due += SPACING;
                    }
                    Err(RecvTimeoutError::Disconnected) => break,
                }
            }
            clients.into_iter().map(|client| client.join().unwrap()).collect()
        });
        Self { backends, balancer }
    }

    /// Sends further requests to these replicas only.
    pub(super) fn send_to(&self, replicas: &[Replica]) {
        self.backends.send(addresses(replicas)).unwrap();
    }

    /// Waits for the outstanding answers.
    pub(super) fn stop(self, site: &Site) -> Vec<Outcome> {
        drop(self.backends);
        let mut outcomes = self.balancer.join().unwrap();
        for outcome in &mut outcomes {
            outcome.is_moving =
                site.changed_hands_around(outcome.id, outcome.sent..outcome.answered);
        }
        let failed = outcomes.iter().filter(|outcome| !outcome.is_ok()).count();
        let slowest = outcomes
            .iter()
            .map(|outcome| outcome.answered - outcome.sent)
            .max()
            .expect("requests were sent");
        println!("{failed} of {} requests failed; the slowest took {slowest:.1?}", outcomes.len());
        outcomes
    }
}

impl Outcome {
    fn of_reading(id: Uuid, address: &str) -> Self {
        let sent = Instant::now();
        let reply = http::call(address, "GET", &format!("/monitors/{id}"), "");
        Self { id, answered: Instant::now(), sent, is_moving: false, reply }
    }

    /// Returns whether the reply has a check's result, which only the owner knows. A new owner may
    /// have none yet.
    pub(super) fn is_ok(&self) -> bool {
        self.reply.as_ref().is_ok_and(|reply| match reply.status {
            200 => reply.body == "200 OK",
            202 => self.is_moving,
            _ => false,
        })
    }
}

pub(super) fn all_succeeded(outcomes: &[Outcome]) -> Result<(), String> {
    let failed: Vec<_> = outcomes.iter().filter(|outcome| !outcome.is_ok()).collect();
    failed.first().map_or(Ok(()), |first| Err(format!("{} failed, first {first:?}", failed.len())))
}

fn addresses(replicas: &[Replica]) -> Vec<String> {
    replicas.iter().map(|replica| replica.address.clone()).collect()
}
