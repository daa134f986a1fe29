//! Mock devices behind one port, each of which accepts one connection at a time.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// The devices. Their thread ends when this value is dropped.
pub(super) struct Devices(Arc<Mutex<Site>>);

struct Site {
    listener: TcpListener,
    connections: Vec<Connection>,
    /// The device of each accepted login.
    logins: Vec<i64>,
    /// The device of each login that was refused, because the device had another connection.
    doubled: Vec<i64>,
}

struct Connection {
    socket: TcpStream,
    unread: String,
    is_open: bool,
    /// `None` until a login is accepted.
    device: Option<i64>,
}

impl Devices {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let site = Site { listener, connections: vec![], logins: vec![], doubled: vec![] };
        let site = Arc::new(Mutex::new(site));
        let weak = Arc::downgrade(&site);
        thread::spawn(move || {
            while let Some(site) = weak.upgrade() {
                site.lock().unwrap().answer_requests();
                thread::sleep(Duration::from_millis(50));
            }
        });
        Self(site)
    }

    pub(super) fn port(&self) -> u16 {
        self.site().listener.local_addr().unwrap().port()
    }

    /// Returns how many devices have a connection.
    pub(super) fn connected(&self) -> usize {
        self.site().connections.iter().filter(|connection| connection.device.is_some()).count()
    }

    pub(super) fn logins(&self) -> Vec<i64> {
        self.site().logins.clone()
    }

    pub(super) fn doubled(&self) -> Vec<i64> {
        self.site().doubled.clone()
    }

    fn site(&self) -> MutexGuard<'_, Site> {
        self.0.lock().unwrap()
    }
}

impl Site {
    fn answer_requests(&mut self) {
        while let Ok((socket, _)) = self.listener.accept() {
            socket.set_nonblocking(true).unwrap();
            let unread = String::new();
            self.connections.push(Connection { socket, unread, is_open: true, device: None });
        }
        for index in 0..self.connections.len() {
            let Some(request) = self.connections[index].take_request() else { continue };
            let answer = match request.strip_prefix("LOGIN ") {
                Some(id) => self.log_in(index, id.parse().unwrap()),
                None => "42\n",
            };
            _ = self.connections[index].socket.write_all(answer.as_bytes());
        }
        self.connections.retain(|connection| connection.is_open);
    }

    fn log_in(&mut self, index: usize, id: i64) -> &'static str {
        // Read the other connection again, because it may have closed since its turn.
        let mut others = self.connections.iter_mut().filter(|other| other.device == Some(id));
        if others.any(Connection::receive) {
            self.doubled.push(id);
            return "BUSY\n";
        }
        self.connections[index].device = Some(id);
        self.logins.push(id);
        "OK\n"
    }
}

impl Connection {
    /// Returns the request that has arrived, unless the gateway has closed the connection since.
    fn take_request(&mut self) -> Option<String> {
        if !self.receive() {
            return None;
        }
        let request = self.unread.strip_suffix('\n')?.to_owned();
        self.unread.clear();
        Some(request)
    }

    /// Reads all that has arrived, and returns whether the connection is still open.
    fn receive(&mut self) -> bool {
        let result = self.socket.read_to_string(&mut self.unread);
        self.is_open &= result.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.is_open
    }
}

#[test]
fn a_device_refuses_a_second_connection_only_while_its_first_is_open() {
    let devices = Devices::start();
    let log_in = || {
        let mut socket = TcpStream::connect(("127.0.0.1", devices.port())).unwrap();
        socket.write_all(b"LOGIN 7\n").unwrap();
        socket.read_exact(&mut [0; 3]).unwrap();
        socket
    };
    let (first, _refused) = (log_in(), log_in());
    first.shutdown(std::net::Shutdown::Both).unwrap();
    let _next = log_in();
    assert_eq!((devices.logins(), devices.doubled()), (vec![7, 7], vec![7]));
}
