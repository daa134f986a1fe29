//! Diagnoses a URL of a single server or of a cluster that leads to a sentinel by mistake.

use redis::{AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, ErrorKind, RedisError, cmd};

use super::state::{authenticate, open_anonymously};
use crate::error::ConnectError;
use crate::runtime::limited;
use crate::tls::TlsFiles;

/// Converts a server's error into a [`ConnectError`]. If the server turns out to be a sentinel, the
/// result says which URL to use instead.
pub(super) async fn explain(
    server: &ConnectionInfo,
    tls: &TlsFiles,
    error: RedisError,
    config: &AsyncConnectionConfig,
) -> ConnectError {
    // Only two errors suggest a sentinel: an unknown command, because a sentinel supports neither
    // `EVAL` nor `SELECT`, and a failed login, because it may not accept the servers' password.
    let is_password_wrong = error.kind() == ErrorKind::AuthenticationFailed;
    if !is_password_wrong && !error.to_string().contains("unknown command") {
        return ConnectError::at(server.addr(), error);
    }
    let info = Box::pin(limited(async {
        let mut connection = open_anonymously(server, tls, config).await?;
        if !is_password_wrong {
            authenticate(&mut connection, server).await?;
        }
        cmd("INFO").arg("sentinel").query_async::<String>(&mut connection).await
    }));
    match info.await {
        Ok(info) if info.contains("sentinel_masters:") => {
            let address = server.addr().to_string();
            let is_tls = matches!(server.addr(), ConnectionAddr::TcpTls { .. });
            let scheme = if is_tls { "rediss" } else { "redis" };
            let service = only_service(&info).unwrap_or("SERVICE_NAME");
            let url = format!("{scheme}+sentinel://{address}/{service}");
            ConnectError::IsSentinel { address, url }
        }
        _ => ConnectError::at(server.addr(), error),
    }
}

/// Reads the service's name from `INFO sentinel`, unless the sentinel watches several.
fn only_service(info: &str) -> Option<&str> {
    if info.contains("master1:name=") {
        return None;
    }
    let (_, rest) = info.split_once("master0:name=")?;
    rest.split(',').next()
}

#[cfg(test)]
mod tests {
    use n_and_i_core_support::damage::search;

    use super::*;

    #[test]
    fn only_the_name_of_a_single_service_is_suggested() {
        let sentinel = "sentinel_masters:1\r\nmaster0:name=feeds,status=ok,address=b:7000\r\n";
        assert_eq!(only_service(sentinel), Some("feeds"));
        assert_eq!(only_service(&format!("{sentinel}master1:name=mails,status=ok\r\n")), None);
        search(|damage| {
            assert!(only_service(&damage.text(sentinel)).is_none_or(|name| !name.contains(',')));
        });
    }
}
