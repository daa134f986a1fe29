//! Connects by URL. sqlx ignores parameters that it does not know, so this module checks them first.

mod parameters;

use std::path::Path;

use sqlx::ConnectOptions;
use sqlx::postgres::PgConnectOptions;
use url::{ParseError, Url};

use parameters::Parameters;

/// Parses `postgres://user:password@host:5432/database?sslmode=verify-full` without connecting.
///
/// Unlike sqlx's parser, this honours or refuses every parameter that asks for security. `ssl=true` requires TLS,
/// `sslrootcert` verifies the server's certificate, and `channel_binding=require` is refused. `docs/operations/postgres.md` has
/// the full table. Parts that the URL omits come from the `PG*` variables and the password file, as in sqlx.
/// `postgres://user:password@/database?host=/directory` names a Unix socket.
///
/// # Errors
/// If the URL is malformed, names an unreadable file, or asks for something that sqlx cannot provide.
pub fn parse_url(url: &str) -> Result<PgConnectOptions, UrlError> {
    let mut url = parse_syntax(url)?;
    let mut parameters = Parameters::default();
    for (name, value) in url.query_pairs() {
        parameters.add(&name, &value)?;
    }
    url.query_pairs_mut().clear().extend_pairs(parameters.for_sqlx());
    // The parameters are valid by now, so only percent-decoding can fail.
    parameters.enforce_tls(PgConnectOptions::from_url(&url).map_err(|_| UrlError::Encoding)?)
}

/// Returns where `options` lead, for messages: `host:port`, or the path of a Unix socket.
pub fn server_address(options: &PgConnectOptions) -> String {
    let (host, port) = (options.get_host(), options.get_port());
    let directory = match options.get_socket() {
        Some(directory) => directory,
        None if host.starts_with('/') => Path::new(host),
        None => return format!("{host}:{port}"),
    };
    directory.join(format!(".s.PGSQL.{port}")).display().to_string()
}

/// Why a URL is unusable. Nothing was sent. No variant holds a value from the URL, because it could be a password.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The scheme is missing or belongs to another database.
    #[error("the scheme must be postgres:// or postgresql://")]
    Scheme,
    /// A reserved character cuts the URL short, usually in the password.
    #[error(
        "a reserved character is not escaped: in the password, user and database, write # as %23, / as %2F, ? as %3F and @ as %40"
    )]
    Unescaped,
    /// The URL lists several hosts, which sqlx does not support.
    #[error("multiple hosts are not supported: use one name that leads to the primary")]
    MultipleHosts,
    /// A percent-encoded part is not text.
    #[error("a percent-encoded part is not UTF-8 or contains NUL: write a literal % as %25")]
    Encoding,
    /// The host or the port is malformed, for this reason.
    #[error("{0}")]
    Syntax(String),
    /// A parameter is invalid or cannot be honoured.
    #[error("the parameter {name:?} {problem}")]
    Parameter {
        /// The parameter's name.
        name: String,
        /// What is wrong, and what would be right.
        problem: String,
    },
}

/// Refuses URLs in which a part of the password would be taken for the host or the database, and then be logged.
fn parse_syntax(text: &str) -> Result<Url, UrlError> {
    let rest = text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://"));
    let rest = rest.ok_or(UrlError::Scheme)?;
    let (authority, tail) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if rest.contains('#') {
        return Err(UrlError::Unescaped);
    }
    if rest.contains("%00") || rest.contains('\0') {
        return Err(UrlError::Encoding);
    }
    let has_hosts = authority.rsplit('@').next().is_some_and(|hosts| hosts.contains(','));
    let parsed = match Url::parse(text) {
        Err(ParseError::EmptyHost) => parse_without_host(authority, tail),
        parsed => parsed,
    };
    match parsed {
        Ok(url) if url.path().contains('@') => Err(UrlError::Unescaped),
        Err(_) if tail.contains('@') => Err(UrlError::Unescaped),
        _ if has_hosts => Err(UrlError::MultipleHosts),
        parsed => parsed.map_err(|error| UrlError::Syntax(error.to_string())),
    }
}

/// Accepts a user or a port without a host, as libpq does, if the parameter `host` supplies one.
fn parse_without_host(authority: &str, tail: &str) -> Result<Url, ParseError> {
    let (user, port) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    // sqlx looks this name up in the password file if the parameter names a socket.
    let url = Url::parse(&format!("postgres://{user}localhost{port}{tail}"))?;
    let has_host = url.query_pairs().any(|(name, value)| name == "host" && !value.is_empty());
    if has_host { Ok(url) } else { Err(ParseError::EmptyHost) }
}
