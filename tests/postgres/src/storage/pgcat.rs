//! Saves that meet the errors with which `PgCat` closes a connection.
//!
//! No real `PgCat` runs here. A proxy imitates it, with the texts from its source.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use n_and_i::{SaveError, Storage};

use super::{Counters, save, version_of};
use crate::{Database, ask, execute, pool};

const SHUTDOWN: &str = "terminating connection due to administrator command";
const LOST_SERVER: &str = "error receiving data from server: SocketError";

#[tokio::test]
async fn a_save_that_pgcat_has_not_passed_on_is_sent_again() {
    let database = Database::new();
    let (proxy, storage) = Proxy::in_front_of(&database).await;
    let mut version = save(&storage, 7, 0, None).await.unwrap();
    for (value, text) in [(1, SHUTDOWN), (2, LOST_SERVER)] {
        proxy.fail_next(Message::Request, text);
        version = save(&storage, 7, value, version).await.expect(text);
        assert!(proxy.has_failed(), "{text}");
        assert_eq!(storage.load(&7).await.unwrap(), (value, version));
    }
}

/// The second copy of this save conflicts with the first, which must not count as a refusal.
#[tokio::test]
async fn a_save_whose_reply_pgcat_has_lost_is_stored_once_and_reported_as_unknown() {
    let database = Database::new();
    let (proxy, storage) = Proxy::in_front_of(&database).await;
    let admin = database.pool(1);
    execute(&admin, "INSERT INTO counters VALUES (7, 1, '0')").await;
    let from = version_of(&storage, 7).await;
    proxy.fail_next(Message::Reply, LOST_SERVER);
    let saved = save(&storage, 7, 1, from).await;
    assert!(matches!(saved, Err(SaveError::Unknown(_))), "{saved:?}");
    assert_eq!(storage.load(&7).await.unwrap().0, 1);
    assert_eq!(ask(&admin, "SELECT version::text FROM counters").await, "2");
}

#[derive(Clone, Copy, PartialEq)]
enum Message {
    Request,
    Reply,
}

/// A proxy that can drop one message, send the client an error, and close the connection.
#[derive(Clone, Default)]
struct Proxy {
    next_fault: Arc<Mutex<Option<(Message, &'static str)>>>,
}

impl Proxy {
    /// Starts a proxy, and connects a storage through it.
    async fn in_front_of(database: &Database) -> (Self, Counters) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server_port = database.port();
        let proxy = Self::default();
        let accepting = proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect(("127.0.0.1", server_port)).unwrap();
                accepting.spawn_relay(Message::Request, &client, &server);
                accepting.spawn_relay(Message::Reply, &client, &server);
            }
        });
        let url = format!("postgres://postgres@{address}/{}", database.name());
        (proxy, Counters::connect(&pool(&url, 1), "counters").await.unwrap())
    }

    fn fail_next(&self, message: Message, text: &'static str) {
        *self.next_fault.lock().unwrap() = Some((message, text));
    }

    fn has_failed(&self) -> bool {
        self.next_fault.lock().unwrap().is_none()
    }

    fn spawn_relay(&self, message: Message, client: &TcpStream, server: &TcpStream) {
        let proxy = self.clone();
        let client = client.try_clone().unwrap();
        let server = server.try_clone().unwrap();
        thread::spawn(move || {
            proxy.relay(message, &client, &server).ok();
            client.shutdown(Shutdown::Both).ok();
            server.shutdown(Shutdown::Both).ok();
        });
    }

    /// Passes on the messages of one direction, until the connection ends or a fault is due.
    fn relay(
        &self,
        message: Message,
        mut client: &TcpStream,
        server: &TcpStream,
    ) -> io::Result<()> {
        let (mut from, mut to) = match message {
            Message::Request => (client, server),
            Message::Reply => (server, client),
        };
        to.set_nodelay(true)?;
        let mut buffer = [0; 8192];
        loop {
            let length = from.read(&mut buffer)?;
            if length == 0 {
                return Ok(());
            }
            let fault = self.next_fault.lock().unwrap().take_if(|(due, _)| *due == message);
            if let Some((_, text)) = fault {
                return client.write_all(&error_response(text));
            }
            to.write_all(&buffer[..length])?;
        }
    }
}

/// Encodes an `ErrorResponse` with the severity and SQLSTATE that `PgCat` gives all its errors.
fn error_response(text: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0VFATAL\0C58000\0M{text}\0\0");
    let length = u32::try_from(fields.len() + 4).unwrap();
    [&b"E"[..], &length.to_be_bytes(), fields.as_bytes()].concat()
}
