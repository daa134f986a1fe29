//! Saves that meet the errors with which `PgCat` closes a connection.
//!
//! No real `PgCat` runs here. A proxy imitates it, with the texts from its source.

use std::assert_matches;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use n_and_i::{SaveError, Storage};

use super::{Counters, save, version_of};
use crate::{Database, ask, execute, pool, pooler};

const SHUTDOWN: &str = "terminating connection due to administrator command";
const LOST_SERVER: &str = "error receiving data from server: SocketError";
const NO_SERVER: &str = "could not get connection from the pool - AllServersDown";

#[tokio::test]
async fn a_save_that_pgcat_has_not_passed_on_is_sent_again() {
    let database = Database::new();
    let (proxy, storage) = Proxy::in_front_of(&database).await;
    let mut version = save(&storage, 7, 0, None).await.unwrap();
    let mut value = 0;
    for message in [Message::Values, Message::ReplyToValues, Message::Save] {
        for text in [SHUTDOWN, LOST_SERVER] {
            value += 1;
            proxy.fail_next(message, text);
            version = save(&storage, 7, value, version).await.expect(text);
            assert!(proxy.has_failed(), "{message:?}: {text}");
            assert_eq!(storage.load(&7).await.unwrap(), (value, version));
        }
    }
}

#[tokio::test]
async fn a_failure_of_the_first_message_leaves_no_doubt_that_nothing_was_stored() {
    let database = Database::new();
    let (proxy, storage) = Proxy::in_front_of(&database).await;
    save(&storage, 7, 0, None).await.unwrap();
    for message in [Message::Values, Message::ReplyToValues] {
        // The save is sent again, and its conflict cannot be with its own first attempt.
        proxy.fail_next(message, LOST_SERVER);
        assert_matches!(save(&storage, 7, 1, None).await, Err(SaveError::Conflict));
        assert!(proxy.has_failed(), "{message:?}");

        proxy.fail_next(message, NO_SERVER);
        assert_matches!(save(&storage, 8, 1, None).await, Err(SaveError::Rejected(_)));
        assert_eq!(storage.load(&8).await.unwrap(), (0, None));
    }
}

#[tokio::test]
async fn a_resent_save_succeeds_although_pgbouncer_then_refuses_its_transaction() {
    let database = Database::new();
    let pooler = pooler::start(&database, "statement");
    let (proxy, storage) = Proxy::start(pooler.port(), "postgres:secret", "service").await;
    proxy.fail_next(Message::Values, SHUTDOWN);
    let version = save(&storage, 7, 1, None).await.unwrap();
    assert!(proxy.has_failed());
    assert_eq!(storage.load(&7).await.unwrap(), (1, version));
}

/// The second copy of this save conflicts with the first, which must not count as a refusal.
#[tokio::test]
async fn a_save_whose_reply_pgcat_has_lost_is_stored_once_and_reported_as_unknown() {
    let database = Database::new();
    let (proxy, storage) = Proxy::in_front_of(&database).await;
    let admin = database.pool(1);
    execute(&admin, "INSERT INTO counters VALUES (7, 1, '0')").await;
    let from = version_of(&storage, 7).await;
    proxy.fail_next(Message::ReplyToSave, LOST_SERVER);
    let saved = save(&storage, 7, 1, from).await;
    assert!(matches!(saved, Err(SaveError::Unknown(_))), "{saved:?}");
    assert_eq!(storage.load(&7).await.unwrap().0, 1);
    assert_eq!(ask(&admin, "SELECT version::text FROM counters").await, "2");
}

/// The messages of a save, in order.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Message {
    Values,
    ReplyToValues,
    Save,
    ReplyToSave,
}

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    ToServer,
    ToClient,
}

/// A proxy that can drop one message, send the client an error, and close the connection.
#[derive(Clone, Default)]
struct Proxy {
    next_fault: Arc<Mutex<Option<(Message, &'static str)>>>,
    /// Whether the latest request was the second message of a save.
    is_committing: Arc<AtomicBool>,
}

impl Proxy {
    async fn in_front_of(database: &Database) -> (Self, Counters) {
        Self::start(database.port(), "postgres", database.name()).await
    }

    /// Starts a proxy, and connects a storage through it.
    async fn start(server_port: u16, login: &str, database: &str) -> (Self, Counters) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let proxy = Self::default();
        let accepting = proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect(("127.0.0.1", server_port)).unwrap();
                accepting.spawn_relay(Direction::ToServer, &client, &server);
                accepting.spawn_relay(Direction::ToClient, &client, &server);
            }
        });
        let url = format!("postgres://{login}@{address}/{database}");
        (proxy, Counters::connect(&pool(&url, 1), "counters").await.unwrap())
    }

    fn fail_next(&self, message: Message, text: &'static str) {
        *self.next_fault.lock().unwrap() = Some((message, text));
    }

    fn has_failed(&self) -> bool {
        self.next_fault.lock().unwrap().is_none()
    }

    fn spawn_relay(&self, direction: Direction, client: &TcpStream, server: &TcpStream) {
        let proxy = self.clone();
        let client = client.try_clone().unwrap();
        let server = server.try_clone().unwrap();
        thread::spawn(move || {
            proxy.relay(direction, &client, &server).ok();
            client.shutdown(Shutdown::Both).ok();
            server.shutdown(Shutdown::Both).ok();
        });
    }

    /// Passes on the messages of one direction, until the connection ends or a fault is due.
    fn relay(
        &self,
        direction: Direction,
        mut client: &TcpStream,
        server: &TcpStream,
    ) -> io::Result<()> {
        let (mut from, mut to) = match direction {
            Direction::ToServer => (client, server),
            Direction::ToClient => (server, client),
        };
        to.set_nodelay(true)?;
        let mut buffer = [0; 8192];
        loop {
            let length = from.read(&mut buffer)?;
            if length == 0 {
                return Ok(());
            }
            if direction == Direction::ToServer {
                let is_committing = buffer[..length].ends_with(b"COMMIT\0");
                self.is_committing.store(is_committing, Ordering::SeqCst);
            }
            let message = match (direction, self.is_committing.load(Ordering::SeqCst)) {
                (Direction::ToServer, false) => Message::Values,
                (Direction::ToClient, false) => Message::ReplyToValues,
                (Direction::ToServer, true) => Message::Save,
                (Direction::ToClient, true) => Message::ReplyToSave,
            };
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
