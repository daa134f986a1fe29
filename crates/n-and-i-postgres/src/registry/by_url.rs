//! Creates a registry from a URL.

use std::future::ready;

use sqlx::postgres::PgPoolOptions;

use super::PostgresRegistry;
use crate::database_url::DatabaseUrl;
use crate::error::{ConnectError, is_wrong_password};
use crate::template::Template;

impl PostgresRegistry {
    /// Connects like [`connect`](Self::connect), for a service that has no pool of this sqlx
    /// version.
    ///
    /// Needs the feature `tokio` or `smol`, and `rustls` for TLS. [`DatabaseUrl`] describes the
    /// URL. The password file and the certificate and key files are read for each new connection.
    ///
    /// # Errors
    /// [`ConnectError::Url`] if the URL or a setting is unusable, otherwise as `connect`.
    ///
    /// # Panics
    /// sqlx panics outside a Tokio runtime if `tokio` is the only runtime feature.
    #[cfg(any(feature = "tokio", feature = "smol"))]
    pub async fn connect_url(url: &str) -> Result<Self, ConnectError> {
        let max_connections = PgPoolOptions::new().get_max_connections();
        Self::connect_to(&DatabaseUrl::parse(url)?, max_connections).await
    }

    /// Connects like `connect_url`, with a URL that is already parsed. Renewals use up to
    /// `max_connections`, clamped to 2 to 8.
    ///
    /// # Errors
    /// As for `connect_url`.
    ///
    /// # Panics
    /// sqlx panics if none of its runtime features is enabled for the current runtime.
    pub async fn connect_to(url: &DatabaseUrl, max_connections: u32) -> Result<Self, ConnectError> {
        let connect = |plus| async move {
            let pool = PgPoolOptions::new().max_connections(max_connections.max(1));
            let pool = pool.connect_lazy_with(url.first_options().clone());
            let url = url.clone();
            let template = Template::new(&pool, move |_| ready(url.current_route(plus)));
            Self::from_template(template).await
        };
        let is_rejected = |error: &ConnectError| matches!(error, ConnectError::Unreachable(cause) if is_wrong_password(cause));
        url.log_in(connect, is_rejected).await?
    }
}
