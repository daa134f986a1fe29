//! A TCP proxy that loses answers and goes silent.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, Ordering};
use std::thread;

/// Stands between a client and a server on the loopback interface.
///
/// Its threads end with the process; its connections with their ends.
#[derive(Debug)]
pub struct FaultProxy {
    port: u16,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    server: AtomicU16,
    to_lose: AtomicU32,
    lost: AtomicU32,
    /// Connections of earlier ages are silent.
    age: AtomicU32,
    silences_new: AtomicBool,
    connections: AtomicU32,
    requests: AtomicU32,
}

impl FaultProxy {
    /// Starts to forward to this port of 127.0.0.1.
    pub fn start(server: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
        let port = listener.local_addr().expect("the port").port();
        let state = Arc::new(State { server: server.into(), ..State::default() });
        let proxy = Self { port, state: Arc::clone(&state) };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = state.server.load(Ordering::SeqCst);
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)) else { continue };
                forward(client, server, Arc::clone(&state));
            }
        });
        proxy
    }

    /// The port on 127.0.0.1 to connect to.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Loses the next answers that contain a registration that was counted: each time the
    /// request was executed and the client's connection is closed instead of answered.
    pub fn lose_replies(&self, count: u32) {
        self.state.to_lose.store(count, Ordering::SeqCst);
    }

    /// From now on the connections that are open stay so and carry nothing, as if the other end
    /// had gone without a word. New ones work.
    pub fn silence(&self) {
        self.state.age.fetch_add(1, Ordering::SeqCst);
    }

    /// Sets whether new connections are accepted and then stay silent for ever.
    pub fn silence_new(&self, is_silent: bool) {
        self.state.silences_new.store(is_silent, Ordering::SeqCst);
    }

    /// Sends new connections to another port, like a DNS name that moves.
    pub fn redirect(&self, server: u16) {
        self.state.server.store(server, Ordering::SeqCst);
    }

    /// Returns how many connections clients have opened.
    pub fn connections(&self) -> u32 {
        self.state.connections.load(Ordering::SeqCst)
    }

    /// Returns how many reads from clients there were. Each round trip takes at least one.
    pub fn requests(&self) -> u32 {
        self.state.requests.load(Ordering::SeqCst)
    }

    /// How many were lost so far.
    pub fn lost(&self) -> u32 {
        self.state.lost.load(Ordering::SeqCst)
    }
}

/// What becomes of bytes on their way.
enum Fate {
    Passed,
    Swallowed,
    /// And both ends are closed.
    Lost,
}

fn forward(client: TcpStream, server: TcpStream, state: Arc<State>) {
    let (Ok(from_client), Ok(from_server)) = (client.try_clone(), server.try_clone()) else {
        return;
    };
    let opened = state.age.load(Ordering::SeqCst);
    let starts_silent = state.silences_new.load(Ordering::SeqCst);
    state.connections.fetch_add(1, Ordering::SeqCst);
    let outbound = Arc::clone(&state);
    thread::spawn(move || {
        pump(from_client, server, |_| {
            outbound.requests.fetch_add(1, Ordering::SeqCst);
            let silent = starts_silent || outbound.age.load(Ordering::SeqCst) != opened;
            if silent { Fate::Swallowed } else { Fate::Passed }
        });
    });
    thread::spawn(move || {
        pump(from_server, client, |answer| {
            if state.age.load(Ordering::SeqCst) != opened {
                return Fate::Swallowed;
            }
            let says = |word: &[u8]| answer.windows(word.len()).any(|bytes| bytes == word);
            // The last two are leases that go on, and that begin.
            let counted = says(b"ok ") || says(b"same ") || says(b"era ");
            let take = |left: u32| left.checked_sub(1);
            let lose_it = counted
                && state.to_lose.fetch_update(Ordering::SeqCst, Ordering::SeqCst, take).is_ok();
            if lose_it {
                state.lost.fetch_add(1, Ordering::SeqCst);
                return Fate::Lost;
            }
            Fate::Passed
        });
    });
}

/// Copies until either end closes or bytes are lost, then closes both.
fn pump(mut from: TcpStream, mut to: TcpStream, mut fate: impl FnMut(&[u8]) -> Fate) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        match fate(&buffer[..count]) {
            Fate::Passed if to.write_all(&buffer[..count]).is_ok() => {}
            Fate::Swallowed => {}
            Fate::Passed | Fate::Lost => break,
        }
    }
    // They may be closed already.
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}
