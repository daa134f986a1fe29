//! Sends a call of one of the workers' scripts, which refuse a call without an [`Echo`].

use n_and_i::RegistrationError;
use n_and_i::scripts::Echo;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, ErrorKind, RedisError, RedisResult};

/// Adds an echo to an `EVAL` or `EVALSHA` command, sends it, and returns the script's reply.
///
/// # Errors
/// If the command fails, or gets another command's reply. The latter is not a server error, so the
/// caller drops the connection.
pub(super) async fn query(
    connection: &mut MultiplexedConnection,
    mut command: Cmd,
) -> RedisResult<String> {
    let failed = |error: RegistrationError| {
        RedisError::from((ErrorKind::Client, "a script call failed", error.to_string()))
    };
    let echo = Echo::new().map_err(failed)?;
    let reply: String = command.arg(echo.as_str()).query_async(connection).await?;
    echo.strip(&reply).map(str::to_owned).map_err(failed)
}
