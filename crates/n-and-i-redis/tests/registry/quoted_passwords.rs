//! A server without the command `AUTH` quotes the password in its error. No cause that a caller can
//! extract from a `RegistrationError` may contain it.

use std::error::Error;
use std::io;
use std::iter::successors;

use n_and_i::{BoxError, RegistrationError};
use n_and_i_core_support::damage::reveals;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;
use redis::RedisError;
use redis::aio::MultiplexedConnection;

use crate::support::{HOUR, register};

#[derive(Debug, thiserror::Error)]
enum ServiceError {
    #[error("the login failed")]
    WithSource(#[source] RedisError),
    #[error("the login failed")]
    WithField(RedisError),
}

#[tokio::test]
async fn a_factorys_error_loses_the_password_however_it_wraps_the_servers_error() {
    let server = RedisServer::start_with(&["--rename-command", "AUTH", ""]);
    let quoting = server.try_command::<()>(&["AUTH", "sesame"]).unwrap_err();
    assert!(quoting.to_string().contains("sesame"), "{quoting}");
    let wrappers: [fn(RedisError) -> BoxError; 5] = [
        |error| error.into(),
        |error| format!("the login failed: {error}").into(),
        |error| ServiceError::WithSource(error).into(),
        |error| ServiceError::WithField(error).into(),
        |error| RedisError::from(io::Error::other(error)).into(),
    ];
    for wrap in wrappers {
        let quoting = quoting.clone();
        let factory =
            move || std::future::ready(Err::<MultiplexedConnection, _>(wrap(quoting.clone())));
        let error = register(&RedisRegistry::from_factory(factory), HOUR).await.unwrap_err();
        let (RegistrationError::NotExecuted(cause) | RegistrationError::Configuration(cause)) =
            error
        else {
            panic!("{error:?}");
        };
        let chain = successors(Some(&*cause as &dyn Error), |&cause| cause.source());
        let shown: Vec<_> = chain.map(|cause| format!("{cause} {cause:?}")).collect();
        let shown = shown.concat();
        assert!(!reveals(&shown, "sesame"), "{shown}");
        assert!(shown.contains("unknown command") || shown.contains("login failed"), "{shown}");
    }
}
