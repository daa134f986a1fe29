//! The ways in which one connection can reach the server.

use std::net::IpAddr;

use sqlx::postgres::PgConnectOptions;

/// sqlx's options for one connection, and a second way in case sqlx's TLS fails.
pub(crate) struct Route {
    pub(crate) options: PgConnectOptions,
    /// Set if libpq may connect with these settings although sqlx cannot.
    pub(crate) tunnel: Option<Tunnel>,
}

impl From<PgConnectOptions> for Route {
    fn from(options: PgConnectOptions) -> Self {
        Self { options, tunnel: None }
    }
}

/// The settings for TLS outside sqlx, which the module `tunnel` implements. sqlx's options do not
/// give them back. There is no `Debug`, because they hold a private key.
#[cfg_attr(not(feature = "_rustls"), allow(dead_code))]
pub(crate) struct Tunnel {
    pub(crate) trust: Trust,
    pub(crate) identity: Option<Identity>,
    /// The parameter `hostaddr`.
    pub(crate) address: Option<IpAddr>,
}

/// Which server certificates are accepted.
#[cfg_attr(not(feature = "_rustls"), allow(dead_code))]
pub(crate) enum Trust {
    /// All of them.
    Anyone,
    /// Those that the system's roots vouch for, and that have the host name.
    System,
    /// Those that a root in this PEM text vouches for. The system's roots do not count.
    File { pem: Vec<u8>, checks_host: bool },
}

/// The client's certificate chain and private key, as PEM text.
#[cfg_attr(not(feature = "_rustls"), allow(dead_code))]
pub(crate) struct Identity {
    pub(crate) chain: Vec<u8>,
    pub(crate) key: Vec<u8>,
}
