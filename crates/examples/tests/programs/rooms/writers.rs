//! Clients behind a load balancer. They post 50 messages a second, however slow the answers are,
//! and never retry.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::http::{self, Reply};
use crate::replica::Replica;
use crate::service::Service;

const SPACING: Duration = Duration::from_millis(20);
/// A prime, so that round robin sends each room's messages to every replica.
const ROOMS: usize = 31;

pub(super) struct Writers {
    backends: Sender<Vec<String>>,
    balancer: JoinHandle<Vec<Write>>,
}

#[derive(Debug)]
pub(super) struct Write {
    room: usize,
    text: String,
    sent: Instant,
    took: Duration,
    reply: io::Result<Reply>,
}

impl Writers {
    pub(super) fn start(replicas: &[Replica]) -> Self {
        let (backends, updates) = mpsc::channel::<Vec<String>>();
        let balancer = thread::spawn(move || {
            let (mut current, mut clients) = (updates.recv().unwrap(), Vec::new());
            let mut due = Instant::now();
            loop {
                match updates.recv_timeout(due.saturating_duration_since(Instant::now())) {
                    Ok(next) => current = next,
                    Err(RecvTimeoutError::Timeout) => {
                        let number = clients.len();
                        let address = current[number % current.len()].clone();
                        clients.push(thread::spawn(move || Write::post(number, &address)));
                        due += SPACING;
                    }
                    Err(RecvTimeoutError::Disconnected) => break,
                }
            }
            clients.into_iter().map(|client| client.join().unwrap()).collect()
        });
        let writers = Self { backends, balancer };
        writers.send_to(replicas);
        writers
    }

    /// Sends further requests to these replicas only.
    pub(super) fn send_to(&self, replicas: &[Replica]) {
        self.backends
            .send(replicas.iter().map(|replica| replica.address.clone()).collect())
            .unwrap();
    }

    /// Waits for the outstanding answers.
    pub(super) fn stop(self) -> Vec<Write> {
        drop(self.backends);
        self.balancer.join().unwrap()
    }
}

impl Write {
    fn post(number: usize, address: &str) -> Self {
        let (room, text) = (number % ROOMS, format!("message {number}"));
        let sent = Instant::now();
        let reply = http::call(address, "POST", &format!("/rooms/{room}"), &text);
        Self { room, text, sent, took: sent.elapsed(), reply }
    }

    /// Returns whether the request was under way at some time in this period.
    pub(super) fn overlaps(&self, period: &Range<Instant>) -> bool {
        self.sent <= period.end && period.start <= self.sent + self.took
    }

    pub(super) fn took(&self) -> Duration {
        self.took
    }

    /// Returns whether the two may have waited for the same load or save. Includes the write
    /// itself.
    pub(super) fn is_beside(&self, other: &Self) -> bool {
        self.room == other.room && self.overlaps(&(other.sent..other.sent + other.took))
    }

    pub(super) fn status(&self) -> Option<u16> {
        self.reply.as_ref().ok().map(|reply| reply.status)
    }

    /// Returns the position that the service acknowledged.
    fn position(&self) -> Option<usize> {
        let reply = self.reply.as_ref().ok().filter(|reply| reply.status == 200)?;
        Some(reply.body.parse().unwrap())
    }

    /// Returns whether the write failed in a way that leaves open if it is stored.
    fn is_in_doubt(&self) -> bool {
        self.reply.as_ref().map_or(true, |reply| [502, 504].contains(&reply.status))
    }
}

/// Returns the writes that were not acknowledged.
pub(super) fn failed(writes: &[Write]) -> Vec<&Write> {
    writes.iter().filter(|write| write.position().is_none()).collect()
}

/// Asserts that each acknowledged write is stored once, at its position. Nothing else may be
/// stored, except that a write in doubt may be there once.
pub(super) fn assert_stored(writes: &[Write], service: &Service) {
    let rows = "SELECT key, position, text FROM rooms,
        json_array_elements_text(value) WITH ORDINALITY AS message (text, position)";
    let rows = service.sql(rows);
    let mut stored = BTreeMap::<&str, (usize, usize)>::new();
    for row in rows.lines() {
        let columns: Vec<&str> = row.split('|').collect();
        let place = (columns[0].parse().unwrap(), columns[1].parse().unwrap());
        assert_eq!(stored.insert(columns[2], place), None, "stored twice: {row}");
    }
    let mut stored_in_doubt = 0;
    for write in writes {
        let place = stored.remove(write.text.as_str());
        if write.is_in_doubt() {
            stored_in_doubt += usize::from(place.is_some());
        } else {
            assert_eq!(place, write.position().map(|position| (write.room, position)), "{write:?}");
        }
    }
    assert!(stored.is_empty(), "nobody wrote {stored:?}");
    let slowest = writes.iter().map(|write| write.took).max().expect("requests were sent");
    println!("{} writes; the slowest took {slowest:.1?}", writes.len());
    println!("{} failed, of which {stored_in_doubt} are stored", failed(writes).len());
}
