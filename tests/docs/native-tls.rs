//! A service that uses redis-rs with native TLS, and enables no TLS feature of ours, as the manual
//! advises. `.ci/outside` runs it in a directory with the certificates and keys of four servers.

use std::{error::Error, path, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Port, RedisServer};
use n_and_i_tokio::{Config, discover};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(180);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    check_that_both_connect().await?;

    // The remedies depend on OpenSSL's words.
    let [reissue, trust] = ["subjectAltName", "SSL_CERT_FILE"];
    check_remedy("expired", "127.0.0.1", reissue, trust).await?;
    check_remedy("misnamed", "127.0.0.1", reissue, trust).await?;
    check_remedy("misnamed", "localhost", reissue, trust).await?;
    check_remedy("untrusted", "127.0.0.1", trust, reissue).await
}

/// Starts a Redis that presents `NAME.crt` on the returned port.
fn start_server(name: &str) -> Result<(RedisServer, Port), Box<dyn Error>> {
    let port = Port::claim();
    let server = RedisServer::start_with(&[
        "--tls-port",
        &port.number().to_string(),
        "--tls-cert-file",
        &path::absolute(format!("{name}.crt"))?.to_string_lossy(),
        "--tls-key-file",
        &path::absolute(format!("{name}.key"))?.to_string_lossy(),
        "--tls-auth-clients",
        "no",
    ]);
    Ok((server, port))
}

async fn check_remedy(
    certificate: &str,
    host: &str,
    right_remedy: &str,
    wrong_remedy: &str,
) -> Result<(), Box<dyn Error>> {
    let (_server, port) = start_server(certificate)?;
    let url = format!("rediss://{host}:{}", port.number());
    let refusal = timeout(PATIENCE, RedisRegistry::connect(url)).await?.expect_err(certificate);
    let message = refusal.to_string();
    assert!(message.contains(right_remedy) && !message.contains(wrong_remedy), "{message}");
    Ok(())
}

async fn check_that_both_connect() -> Result<(), Box<dyn Error>> {
    let (_server, port) = start_server("good")?;
    let url = format!("rediss://127.0.0.1:{}", port.number());

    let config =
        redis::AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let client = redis::Client::open(url.as_str())?;
    let mut own = client.get_multiplexed_async_connection_with_config(&config).await?;
    redis::cmd("PING").exec_async(&mut own).await?;

    timeout(PATIENCE, get_a_lease(&url)).await?
}

async fn get_a_lease(url: &str) -> Result<(), Box<dyn Error>> {
    let config = Config::new("feed-reader", Duration::from_secs(1))?;
    let mut peers = discover(RedisRegistry::connect(url).await?, config)?;
    while let Some(change) = peers.next().await {
        if change.lease().is_some() {
            return Ok(());
        }
    }
    Err("the worker has stopped".into())
}
