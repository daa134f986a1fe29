//! Creates a registry from a URL.

use sqlx::postgres::PgConnectOptions;

use super::PostgresRegistry;
use crate::error::ConnectError;
use crate::url::parse_url;

impl PostgresRegistry {
    /// Connects like [`connect`](Self::connect), for a service that has no pool of this sqlx version.
    ///
    /// Needs the feature `tokio` or `smol`, and `rustls` for TLS. [`parse_url`] describes the URL. The password file
    /// and the certificate and key files are read again for each new connection.
    ///
    /// # Errors
    /// [`ConnectError::Url`] if the URL is unusable, otherwise as `connect`.
    ///
    /// # Panics
    /// sqlx panics outside a Tokio runtime if `tokio` is the only runtime feature.
    pub async fn connect_url(url: &str) -> Result<Self, ConnectError> {
        let pool = sqlx::PgPool::connect_lazy_with(parse_url(url)?);
        let url = url.to_owned();
        // Keep the host: sqlx's default depends on which sockets exist at the moment.
        let reread = move |first: PgConnectOptions| {
            std::future::ready(parse_url(&url).map(|options| options.host(first.get_host())))
        };
        Self::connect_with(&pool, reread).await
    }
}
