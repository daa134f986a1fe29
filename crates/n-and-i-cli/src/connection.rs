//! Creates Redis and PostgreSQL clients from URLs.

mod nodes;
mod postgres;

use std::time::Duration;

use redis::Client;

pub(crate) use crate::connection::nodes::{Nodes, redis_registry};
pub(crate) use crate::connection::postgres::{Database, code};

const FORMS: &str = "\
must be like
  redis://127.0.0.1:6379
  redis://user:password@host:6379/0
  rediss://host:6379          (TLS)
  redis+unix:///path/to/socket";

/// The timeout for connecting, and for the queries of `inspect`.
pub(crate) const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The server that stores a group.
#[derive(Clone, Debug)]
pub(crate) enum Store {
    Redis(Client),
    Postgres(Database),
}

impl Store {
    /// Selects the store by URL scheme. `source` names the option or variable in error messages.
    ///
    /// # Errors
    /// As [`client`].
    pub(crate) fn of(url: &str, source: &str) -> Result<Self, String> {
        if postgres::is_url(url) {
            return Database::at(url, source).map(Self::Postgres);
        }
        client(url, source)
            .map(Self::Redis)
            .map_err(|message| format!("{message}\nor, for PostgreSQL, like\n{}", postgres::FORMS))
    }

    /// Returns whether both stores have the same address.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Redis(one), Self::Redis(other)) => {
                let [one, other] = [one, other].map(Client::get_connection_info);
                one.addr() == other.addr()
                    && one.redis_settings().db() == other.redis_settings().db()
            }
            (Self::Postgres(one), Self::Postgres(other)) => one.is_same(other),
            _ => false,
        }
    }
}

/// Creates a Redis client without connecting. `source` names the option or variable in error messages.
///
/// # Errors
/// A message with the expected format. It omits the URL, which may hold a password.
pub(crate) fn client(url: &str, source: &str) -> Result<Client, String> {
    Client::open(url).map_err(|error| {
        // Keep only the description. The rest may quote the URL.
        let error = error.to_string();
        let description = error.split(['-', ':']).next().unwrap_or_default().trim();
        format!("{source} is no valid URL ({description}), {FORMS}")
    })
}

/// Installs the rustls crypto provider that `rediss://` needs.
pub(crate) fn install_crypto_provider() {
    // Fails only if there is one already.
    #[allow(
        deprecated,
        reason = "since rustls 0.23.48. The other provider builds a large library in C"
    )]
    let _ = rustls::crypto::ring::default_provider().install_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_kinds_of_address_are_taken() {
        for url in [
            "redis://127.0.0.1:6379",
            "redis://user:password@localhost:6379/1?protocol=resp3",
            "rediss://localhost",
            #[cfg(unix)]
            "redis+unix:///run/redis.sock",
        ] {
            assert!(client(url, "redis").is_ok(), "{url}");
        }
    }

    #[test]
    fn a_refusal_shows_the_forms_and_no_password() {
        for url in [
            "",
            "localhost:6379",
            "http://:hunter2@localhost",
            "redis://:hunter2@",
            "redis://:hunter2@localhost/x",
            "redis://:hunter2@localhost:port",
            "rediss://:hunter2@localhost#hunter2",
            "redis://localhost?protocol=hunter2",
        ] {
            let message = client(url, "redis").unwrap_err();
            assert!(message.contains("redis://127.0.0.1:6379"), "{message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}
