//! Simulates a managed Redis that restricts commands.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

/// A proxy that rewrites requests and replies. Its threads exit with their connections or the process.
#[derive(Debug)]
pub(super) struct Service {
    port: u16,
}

impl Service {
    /// Proxies to a loopback port, replacing `old` with `new` of the same length.
    pub(super) fn start(server: u16, old: &'static [u8], new: &'static [u8]) -> Self {
        assert_eq!(old.len(), new.len(), "the protocol counts them");
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect(("127.0.0.1", server)).unwrap();
                let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
                thread::spawn(move || forward(client, server, old, new));
                thread::spawn(move || forward(back.0, back.1, old, new));
            }
        });
        Self { port }
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }
}

/// Copies until either end closes, and then closes both.
fn forward(mut from: TcpStream, mut to: TcpStream, old: &[u8], new: &[u8]) {
    let (mut buffer, mut kept) = ([0; 4096], Vec::new());
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        kept.extend_from_slice(&buffer[..count]);
        while let Some(at) = kept.windows(old.len()).position(|bytes| bytes == old) {
            kept[at..at + old.len()].copy_from_slice(new);
        }
        // Hold back a partial match until the next read.
        let begun = (1..old.len()).rev().find(|&begun| kept.ends_with(&old[..begun]));
        let ready = kept.len() - begun.unwrap_or(0);
        if to.write_all(&kept[..ready]).is_err() {
            break;
        }
        kept.drain(..ready);
    }
    // They may be closed already.
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}
