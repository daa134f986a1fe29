//! Clients behind a load balancer. They post 50 messages a second, however slow the answers are, and never retry.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::http::{self, Reply};
use crate::replica::Replica;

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
        self.backends.send(replicas.iter().map(|it| it.address.clone()).collect()).unwrap();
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
        Self { room, text, took: sent.elapsed(), reply }
    }
}

/// Checks that every write was acknowledged, and that the rooms hold just these, each at its acknowledged position.
pub(super) fn check(writes: &[Write], read: impl Fn(usize) -> String) -> Result<(), String> {
    let slowest = writes.iter().map(|write| write.took).max().expect("requests were sent");
    println!("{} writes; the slowest took {slowest:.1?}", writes.len());
    let mut rooms = BTreeMap::<usize, Vec<(usize, &str)>>::new();
    for write in writes {
        let reply = write.reply.as_ref().ok().filter(|reply| reply.status == 200);
        let position = reply.ok_or_else(|| format!("failed: {write:?}"))?.body.parse().unwrap();
        rooms.entry(write.room).or_default().push((position, &write.text));
    }
    for (room, mut acknowledged) in rooms {
        acknowledged.sort_unstable();
        let stored = read(room);
        if !(1..).zip(stored.lines()).eq(acknowledged.iter().copied()) {
            return Err(format!("room {room} acknowledged {acknowledged:?}, but has {stored:?}"));
        }
    }
    Ok(())
}
