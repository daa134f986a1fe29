//! Explains refused certificates, and handles those of X.509 version 1, which rustls refuses even
//! if it need not verify them.

use std::env;
use std::sync::Once;

use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions, Error, PgConnection};

use crate::error::{code, text};
use crate::{TARGET, server_address};

const CAUSE: &str = "a certificate has X.509 version 1, which rustls does not support";
const REMEDY: &str = "issue the certificate again as version 3, by giving `openssl x509 -req` an -extfile with a subjectAltName";
const HOST_REMEDY: &str = "With sslrootcert, even sslmode=require and verify-ca check the host name, because sqlx also \
    trusts the system's roots: write a name from the certificate as the host, and the server's IP address as hostaddr. \
    Or use verify-ca and trust only your file: set SSL_CERT_FILE to the same path as sslrootcert, and unset SSL_CERT_DIR";
/// The SQLSTATE with which `pg_hba.conf` rejects a connection.
const REJECTED: &str = "28000";

/// Opens one connection as the registry does, for tools that inspect a database.
///
/// Unlike sqlx, this falls back to an unencrypted connection if the mode is `prefer` and the
/// server's certificate has X.509 version 1. The first fallback in a process logs a warning.
///
/// # Errors
/// If connecting fails. The error for a version 1 certificate includes the remedy.
pub async fn open_connection(options: &PgConnectOptions) -> sqlx::Result<PgConnection> {
    with_fallback(options.clone(), |options| async move { options.connect().await }).await
}

/// Calls `connect`, and again without TLS if TLS is optional and cannot work. libpq does so after
/// any failed handshake.
pub(crate) async fn with_fallback<F>(
    options: PgConnectOptions,
    connect: impl Fn(PgConnectOptions) -> F,
) -> sqlx::Result<PgConnection>
where
    F: Future<Output = sqlx::Result<PgConnection>>,
{
    static WARNING: Once = Once::new();
    let error = match connect(options.clone()).await {
        Err(error) if is_version_1(&error) => error,
        Err(error) if is_for_another_host(&error) => {
            return Err(Error::Tls(format!("{}. {HOST_REMEDY}", text(&error)).into()));
        }
        opened => return opened,
    };
    // Fall back only if TLS is optional and the server's certificate is at fault. That shows as an
    // I/O error in the handshake, whereas `Error::Tls` concerns the client's own files.
    if !matches!((error, options.get_ssl_mode()), (Error::Io(_), PgSslMode::Prefer))
        || environment_asks_for_tls()
    {
        return Err(Error::Tls(format!("{CAUSE}: {REMEDY}").into()));
    }
    let address = server_address(&options);
    match connect(options.ssl_mode(PgSslMode::Disable)).await {
        Ok(connection) => {
            WARNING.call_once(|| {
                tracing::warn!(target: TARGET, address, error = CAUSE, remedy = REMEDY, "PostgreSQL connection is not encrypted");
            });
            Ok(connection)
        }
        Err(plain) if code(&plain) == REJECTED => {
            Err(Error::Tls(format!("{CAUSE}: {REMEDY}. Without TLS: {}", text(&plain)).into()))
        }
        Err(plain) => Err(plain),
    }
}

/// Returns whether a variable shows that the user expects TLS, although sqlx has left the mode at
/// `prefer`.
fn environment_asks_for_tls() -> bool {
    let differs = |name, harmless| env::var_os(name).is_some_and(|value| value != harmless);
    differs("PGREQUIRESSL", "0") || differs("PGSSLROOTCERT", "") || differs("PGSSLMODE", "prefer")
}

/// Matches the text, because this crate does not choose the TLS library and cannot name its types.
fn is_version_1(error: &Error) -> bool {
    matches!(error, Error::Io(_) | Error::Tls(_))
        && format!("{error:?}").contains("UnsupportedCertVersion")
}

/// Whether the certificate is trusted, but lacks the host name. Matches the text for the same
/// reason.
fn is_for_another_host(error: &Error) -> bool {
    matches!(error, Error::Io(_)) && format!("{error:?}").contains("NotValidForName")
}
