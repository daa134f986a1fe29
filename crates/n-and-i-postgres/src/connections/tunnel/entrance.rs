//! Keeps other local processes from using the tunnel, through which they could log in with our
//! client certificate.

use std::io;
use std::time::Duration;

use futures_lite::{AsyncRead, AsyncReadExt};
use rustls::crypto::SecureRandom;

use crate::timeout::within;

/// The size of the length that starts a startup message. The length includes itself.
const HEADER: u32 = 4;
/// The longest startup message that PostgreSQL accepts, without its header.
const MAX_BODY: u32 = 10_000;

/// Authenticates the clients of the tunnel. We give sqlx a random secret as the database name, and
/// admit only a client whose startup message contains that secret.
pub(super) struct Entrance {
    secret: String,
    database: String,
    /// How long a client may take for the whole message.
    timeout: Duration,
}

impl Entrance {
    pub(super) fn new(
        database: &str,
        random: &dyn SecureRandom,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mut secret = [0; 16];
        random.fill(&mut secret).map_err(|failed| io::Error::other(rustls::Error::from(failed)))?;
        Ok(Self { secret: hex::encode(secret), database: database.to_owned(), timeout })
    }

    pub(super) fn secret(&self) -> &str {
        &self.secret
    }

    /// Returns the client's startup message with the real database in it, or `None` if the message
    /// is late, is malformed or lacks the secret.
    pub(super) async fn admit(&self, client: impl AsyncRead + Unpin) -> Option<Vec<u8>> {
        let mut body = within(self.timeout, "startup message", read_body(client)).await.ok()??;
        let secret = self.secret.as_bytes();
        let start = body.windows(secret.len()).position(|window| window == secret)?;
        body.splice(start..start + secret.len(), self.database.bytes());
        let length = u32::try_from(body.len()).ok()?.checked_add(HEADER)?;
        Some([&length.to_be_bytes()[..], &body].concat())
    }
}

async fn read_body(mut client: impl AsyncRead + Unpin) -> Option<Vec<u8>> {
    let mut header = [0; HEADER as usize];
    client.read_exact(&mut header).await.ok()?;
    let length = u32::from_be_bytes(header).checked_sub(HEADER)?;
    if length > MAX_BODY {
        return None;
    }
    let mut body = vec![0; length as usize];
    client.read_exact(&mut body).await.ok()?;
    Some(body)
}

#[cfg(test)]
pub(super) mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use async_io::{Async, block_on};
    use futures_lite::AsyncWriteExt;

    use super::*;

    /// Returns a startup message of protocol 3.0.
    pub(in crate::connections::tunnel) fn startup(database: &str) -> Vec<u8> {
        let body = format!("\0\x03\0\0user\0worker\0database\0{database}\0\0");
        let length = u32::try_from(body.len()).unwrap() + HEADER;
        [&length.to_be_bytes(), body.as_bytes()].concat()
    }

    fn entrance() -> Entrance {
        let random = crate::connections::tunnel::verifier::crypto_provider().secure_random;
        Entrance::new("feeds", random, Duration::from_millis(50)).unwrap()
    }

    #[test]
    fn the_database_name_replaces_the_secret_in_the_startup_message() {
        let entrance = entrance();
        let message = startup(entrance.secret());
        assert_eq!(block_on(entrance.admit(&message[..])), Some(startup("feeds")));
    }

    #[test]
    fn a_message_with_a_wrong_length_is_refused() {
        let entrance = entrance();
        let too_long = startup(&entrance.secret().repeat(400));
        let cut_short = &startup(entrance.secret())[..60];
        for message in [&too_long, cut_short, &[0, 0, 0, 3], &[]] {
            assert_eq!(block_on(entrance.admit(message)), None);
        }
    }

    #[test]
    fn a_client_that_stalls_times_out() {
        let entrance = entrance();
        let listener = Async::<TcpListener>::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.get_ref().local_addr().unwrap();
        for sent in [0, 10] {
            let stall = async {
                let mut client = Async::<TcpStream>::connect(address).await.unwrap();
                client.write_all(&startup(entrance.secret())[..sent]).await.unwrap();
                let (accepted, _) = listener.accept().await.unwrap();
                entrance.admit(accepted).await
            };
            assert_eq!(block_on(within(Duration::from_mins(1), "refusal", stall)).unwrap(), None);
        }
    }
}
