//! A blocking HTTP client that never retries, so that every failure shows.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) body: String,
}

/// Sends one request on a new connection.
pub(super) fn call(address: &str, method: &str, path: &str, body: &str) -> io::Result<Reply> {
    receive(send(address, method, path, body)?)
}

/// Sends a request without waiting for the response.
pub(super) fn send(address: &str, method: &str, path: &str, body: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_mins(1)))?;
    let headers = format!("host: {address}\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;
    Ok(stream)
}

/// Reads a response to its end.
pub(super) fn receive(stream: TcpStream) -> io::Result<Reply> {
    let text = io::read_to_string(stream)?;
    parse(&text).ok_or_else(|| io::Error::other(format!("not an HTTP response: {text:?}")))
}

/// Returns the number of partitions that a replica's health endpoint reports.
pub(super) fn partitions(address: &str) -> Option<usize> {
    let health = call(address, "GET", "/health", "").ok()?.body;
    let (_, rest) = health.split_once("partitions: ").expect(&health);
    Some(rest.split(',').next()?.parse().expect(&health))
}

fn parse(text: &str) -> Option<Reply> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some(Reply { status: head.split(' ').nth(1)?.parse().ok()?, body: body.to_owned() })
}
