//! Plays a released replica to which requests are forwarded.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use n_and_i_test_support::unique_name;

use crate::http::message::Message;

/// The header that tells the attempts of one request from those of others.
const CALL: &str = "x-call";
const SUCCESS: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone";

/// Refuses the first attempt of each request, and accepts the next.
pub(crate) struct ReleasedOwner {
    /// A real replica must publish this as its own address.
    pub(crate) address: String,
    attempts: Arc<Mutex<Vec<Message>>>,
}

impl ReleasedOwner {
    pub(crate) fn start(refusal: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let owner = Self { address, attempts: Arc::default() };
        let attempts = Arc::clone(&owner.attempts);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let attempts = Arc::clone(&attempts);
                thread::spawn(move || answer(stream.unwrap(), refusal, &attempts));
            }
        });
        owner
    }

    /// Sends a request to another replica, and returns the attempts that it has forwarded here.
    /// Returns `None` if the response came from elsewhere, as it does if that replica owns the key.
    pub(crate) fn attempts_of(
        &self,
        request: &str,
        send: impl FnOnce(&str) -> TcpStream,
    ) -> Option<Vec<Message>> {
        let call = unique_name("call");
        let request = request.replacen("\r\n", &format!("\r\n{CALL}: {call}\r\n"), 1);
        let response = Message::read(send(&request));
        assert_ne!(response.status(), "421", "a refusal has reached the client");
        if [response.status(), &response.body] != ["200", "done"] {
            return None;
        }
        let mut attempts = self.attempts.lock().unwrap();
        Some(attempts.drain(..).filter(|attempt| attempt.header(CALL) == Some(&call)).collect())
    }
}

/// Answers each request of a connection, until the sender closes it.
fn answer(mut stream: TcpStream, refusal: &str, attempts: &Mutex<Vec<Message>>) {
    while stream.peek(&mut [0]).is_ok_and(|length| length > 0) {
        let attempt = Message::read(&stream);
        let mut attempts = attempts.lock().unwrap();
        let is_repeat = attempts.iter().any(|earlier| earlier.header(CALL) == attempt.header(CALL));
        attempts.push(attempt);
        let response = if is_repeat { SUCCESS } else { refusal };
        _ = stream.write_all(response.as_bytes());
    }
}
