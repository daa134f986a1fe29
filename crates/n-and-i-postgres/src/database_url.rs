//! Logs in by URL, for the registry and for tools alike.

use std::fmt;

use sqlx::postgres::PgConnectOptions;
use sqlx::{Error, PgConnection};

use crate::error::is_wrong_password;
use crate::route::Route;
use crate::tls;
use crate::url::{ParsedUrl, Plus, UrlError, server_address};

/// A checked URL of a database, which can open any number of connections.
///
/// [`parse_url`](crate::parse_url) describes the URL. Unlike the options that it returns, this
/// reads the password file for each connection, and reports an unusable one if the login fails. A
/// `+` in the parameter `password` is a plus sign, as in libpq. If the server rejects that
/// password, a second login tries a space, as in sqlx.
///
/// With the feature `rustls`, this follows libpq where sqlx cannot. `require` and `verify-ca` need
/// no host name in a certificate that your root vouches for, and a self-signed one may be marked as
/// a CA. Such a connection is relayed over loopback, by a thread of its own.
#[derive(Clone)]
pub struct DatabaseUrl {
    parsed: ParsedUrl,
    first_options: PgConnectOptions,
}

impl DatabaseUrl {
    /// Parses the URL and checks the settings that complete it, without connecting.
    ///
    /// # Errors
    /// As for [`parse_url`](crate::parse_url).
    pub fn parse(url: &str) -> Result<Self, UrlError> {
        let parsed = ParsedUrl::new(url)?;
        let first_options = parsed.resolve(Plus::Literal)?.route.options;
        Ok(Self { parsed, first_options })
    }

    /// Returns `host:port`, or the path of a Unix socket.
    pub fn address(&self) -> String {
        server_address(&self.first_options)
    }

    /// Returns the name of the database, which defaults to that of the user.
    pub fn database(&self) -> &str {
        self.first_options.get_database().unwrap_or(self.first_options.get_username())
    }

    /// Opens one connection as the registry does, for tools that inspect a database.
    ///
    /// # Errors
    /// As for [`open_connection`](crate::open_connection). An unusable setting is an [`Error::Configuration`] that holds a
    /// [`UrlError`].
    pub async fn open_connection(&self) -> sqlx::Result<PgConnection> {
        let unusable = |error: UrlError| Error::Configuration(error.into());
        let connect = |plus| async move {
            let route = self.current_route(plus).map_err(unusable)?;
            tls::open(route).await
        };
        self.log_in(connect, is_wrong_password).await.map_err(unusable)?
    }

    pub(crate) fn first_options(&self) -> &PgConnectOptions {
        &self.first_options
    }

    /// Returns the route for a new connection, from the files as they are now.
    pub(crate) fn current_route(&self, plus: Plus) -> Result<Route, UrlError> {
        let Route { options, tunnel } = self.parsed.resolve(plus)?.into_route();
        // Keep the host: sqlx's default depends on which sockets exist at the moment.
        Ok(Route { options: options.host(self.first_options.get_host()), tunnel })
    }

    /// Calls `connect`, and deals with a password that the server rejects: it tries the other
    /// meaning of a `+`, or returns the outer error if the password file could not be used.
    pub(crate) async fn log_in<T, E, F>(
        &self,
        connect: impl Fn(Plus) -> F,
        is_rejected: impl Fn(&E) -> bool,
    ) -> Result<Result<T, E>, UrlError>
    where
        F: Future<Output = Result<T, E>>,
    {
        let rejection = match connect(Plus::Literal).await {
            Err(error) if is_rejected(&error) => error,
            outcome => return Ok(outcome),
        };
        if self.parsed.has_ambiguous_password() {
            return Ok(connect(Plus::Space).await);
        }
        match self.parsed.resolve(Plus::Literal)?.ignored_password_file {
            Some(cause) => Err(cause),
            None => Ok(Err(rejection)),
        }
    }
}

/// Omits the password.
impl fmt::Debug for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DatabaseUrl").field(&self.address()).field(&self.database()).finish()
    }
}
