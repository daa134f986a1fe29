//! The programs that were new in `b2d9f061` work with the current code.

mod core_loop;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use n_and_i_test_support::{Process, RedisServer, eventually};
use rustix::process::Signal;

#[test]
fn a_mailbox_acknowledges_a_message_and_says_goodbye() {
    let redis = RedisServer::start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_mailboxes-b2d9f061"));
    command.env("REDIS_URL", redis.url());
    command.env("MAIL_SERVER", listener.local_addr().unwrap().to_string());
    let mut worker = Process::start(&mut command);

    let (socket, _) = eventually("a mailbox connects", || listener.accept().ok());
    socket.set_nonblocking(false).unwrap();
    socket.set_read_timeout(Some(Duration::from_mins(3))).unwrap();
    let mut lines = BufReader::new(&socket).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().starts_with("WATCH "));
    writeln!(&socket, "hello").unwrap();
    assert_eq!(lines.next().unwrap(), "ACK hello");

    worker.signal(Signal::TERM);
    assert_eq!(lines.next().unwrap(), "BYE");
    assert!(worker.end().success());
}
