//! The error of `FredRegistry::connect`, and the decision whether an attempt is worth repeating.

use std::{fmt, io};

use fred::error::{Error, ErrorKind};
use fred::types::config::ServerConfig;
use n_and_i::redis_url::startup::explain_refusal;
use n_and_i::redis_url::transient::{is_failed_lookup, is_transient_io, is_transient_reply};

use super::url::{NO_ROOTS, NO_TLS};
use crate::error::{io_error, is_of_tls, presentable};

/// Why [`FredRegistry::connect`](crate::FredRegistry::connect) failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The URL is invalid, [contradicts itself](crate#urls), or requires TLS in a program that lacks
    /// TLS support or cannot read the system's root certificates. Nothing was sent.
    #[error("{}", describe_url(reason))]
    Url {
        /// What is wrong. It omits the URL, which may hold a password.
        reason: String,
    },
    /// Redis rejected the credentials, the database or the script, or a sentinel does not know the
    /// service name. Correct the URL or the user's permissions.
    #[error("Redis at {address} refuses: {}", explain_refusal(source.details()))]
    Refused {
        /// The host and port in the URL, or the path of a socket.
        address: String,
        /// The server's error.
        source: Error,
    },
    /// A permanent connection failure, such as an unknown host or an untrusted certificate.
    #[error("Redis at {address} cannot be reached: {}", source.details())]
    Unreachable {
        /// The host and port in the URL, or the path of a socket.
        address: String,
        /// The client's error.
        source: Error,
    },
}

/// Prints the message, because an error returned from `main` is shown with `Debug`.
impl fmt::Debug for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn describe_url(reason: &str) -> String {
    // If only TLS is unavailable, the URL itself is fine, and examples of valid URLs would mislead
    // the user.
    if reason.starts_with(NO_TLS) || reason.starts_with(NO_ROOTS) {
        return reason.to_owned();
    }
    format!(
        "the Redis URL is not valid ({reason}). It must be like redis://user:password@host:6379/0, redis-cluster://user:password@host:6379 or redis-sentinel://user:password@host:26379/0?sentinelServiceName=service, with %23 for a # in the password"
    )
}

/// fred's error if it cannot connect or log in to any sentinel. It discards the causes.
const NO_SENTINEL: &str = "Failed to connect to all sentinel nodes.";
/// fred's error if a sentinel does not know the service name.
const NO_SERVICE: &str = "Missing primary address in response from sentinel node.";

/// Why one attempt to connect has failed.
pub(super) enum Failure {
    /// A retry may succeed. The text describes the cause.
    Transient(String),
    Refused(Error),
    Unreachable(Error),
}

impl Failure {
    /// Classifies the error of a client of `servers`. This mostly reads the error's text, because
    /// fred gives most errors the same kind if it uses sentinels.
    pub(super) async fn of(error: Error, servers: &ServerConfig) -> Self {
        let cause = io_error(error.details());
        let error = presentable(error);
        let text = error.details();
        // fred does not say which host it has failed to look up. If a node or a sentinel has named
        // that host, the URL is not to blame. For example, a deleted pod disappears from DNS before
        // it has been replaced.
        if text == NO_SENTINEL || cause.as_ref().is_some_and(is_failed_lookup) {
            return match look_up(servers).await {
                Err(unknown) => Self::Unreachable(Error::new(ErrorKind::IO, unknown.to_string())),
                Ok(()) if text == NO_SENTINEL => Self::Transient(format!(
                    "{text} Check that they are running, and that they accept the URL's password, \
                     which fred sends to them unless its feature `sentinel-auth` is enabled"
                )),
                Ok(()) => Self::Transient(text.to_owned()),
            };
        }
        if text == NO_SERVICE {
            let advice = format!("{text} Check sentinelServiceName in the URL");
            return Self::Refused(Error::new(ErrorKind::Sentinel, advice));
        }
        if is_reply(text) && !is_transient_reply(text) {
            return Self::Refused(error);
        }
        let is_mistake =
            is_of_tls(&error) || matches!(error.kind(), ErrorKind::Config | ErrorKind::Url);
        if is_mistake || cause.is_some_and(|cause| !is_transient_io(&cause)) {
            return Self::Unreachable(error);
        }
        Self::Transient(text.to_owned())
    }
}

/// Returns whether the text is a server's error reply, which starts with a code in capitals.
fn is_reply(text: &str) -> bool {
    let code = text.split(' ').next().unwrap_or_default();
    code.len() >= "ERR".len() && code.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// Fails if the resolver is sure that none of the hosts in the URL exists.
async fn look_up(servers: &ServerConfig) -> io::Result<()> {
    let mut result = Ok(());
    for server in servers.hosts() {
        match tokio::net::lookup_host(format!("{}:{}", server.host, server.port)).await {
            Err(error) if !is_transient_io(&error) => result = Err(error),
            _ => return Ok(()),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn outcome(error: Error) -> &'static str {
        match Failure::of(error, &ServerConfig::new_centralized("127.0.0.1", 6379)).await {
            Failure::Transient(_) => "transient",
            Failure::Refused(_) => "refused",
            Failure::Unreachable(_) => "unreachable",
        }
    }

    #[tokio::test]
    async fn an_error_has_the_same_outcome_whether_or_not_it_came_through_sentinels() {
        let reply = |line| Error::new(ErrorKind::Unknown, line);
        let io = |kind, text| Error::from(io::Error::new(kind, text));
        for (mut error, expected) in [
            (reply("LOADING Redis is loading the dataset in memory"), "transient"),
            (reply("ERR max number of clients reached"), "transient"),
            (reply("no upstream host"), "transient"),
            (reply("WRONGPASS invalid username-password pair"), "refused"),
            (reply("DENIED Redis is running in protected mode"), "refused"),
            (Error::new(ErrorKind::Timeout, "Request timed out."), "transient"),
            (io(io::ErrorKind::UnexpectedEof, "tls handshake eof"), "transient"),
            (io(io::ErrorKind::InvalidData, "invalid peer certificate"), "unreachable"),
            // The host in the URL resolves, so another server has named this one.
            (io(io::ErrorKind::Other, "failed to lookup address information: no"), "transient"),
        ] {
            assert_eq!(outcome(error.clone()).await, expected, "{error}");
            error.change_kind(ErrorKind::Sentinel);
            assert_eq!(outcome(error.clone()).await, expected, "{error}");
        }
    }
}
