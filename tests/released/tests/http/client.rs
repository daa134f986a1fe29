//! Starts a replica and sends it requests.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use n_and_i_test_support::{Process, eventually};

use crate::http::message::Message;

const TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) struct Replica {
    pub(crate) process: Process,
    address: String,
}

impl Replica {
    /// Starts a program, and waits until it prints `listens on ADDRESS`.
    pub(crate) fn start(command: &mut Command) -> Self {
        let process = Process::start(command);
        let address = eventually("the replica listens", || {
            let lines = process.lines();
            lines.iter().find_map(|line| line.strip_prefix("listens on ")).map(str::to_owned)
        });
        Self { process, address }
    }

    /// Sends a request, and returns the connection on which the response will arrive.
    pub(crate) fn send(&self, request: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream
    }

    /// Repeats a request while it gets a server error or a refusal, as it does while its key moves.
    pub(crate) fn ask(&self, request: &str) -> Message {
        eventually("the owner runs the request", || {
            let response = Message::read(self.send(request));
            let is_transient = response.status().starts_with('5') || response.status() == "421";
            (!is_transient).then_some(response)
        })
    }
}

pub(crate) fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: game.example\r\n\r\n")
}
