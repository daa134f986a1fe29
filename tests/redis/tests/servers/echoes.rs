//! Sends a script's command with the echo that the scripts require, as an adapter does.

use n_and_i::scripts::{Call, Echo};
use n_and_i_test_support::RedisServer;
use redis::{Cmd, Connection, RedisResult};

use crate::previous::a_call_of_each_script;

/// Returns the command that runs `script` with the call's key and arguments, but without an echo.
pub(crate) fn eval_command(script: &str, call: &Call) -> Cmd {
    redis::cmd("EVAL").arg(script).arg(1).arg(&call.key).arg(&call.arguments).clone()
}

/// Sends the command with a new echo, and returns the reply without it.
pub(crate) fn query(mut command: Cmd, connection: &mut Connection) -> RedisResult<String> {
    let echo = Echo::new().unwrap();
    let reply: String = command.arg(echo.as_str()).query(connection)?;
    Ok(echo.strip(&reply).unwrap().to_owned())
}

#[test]
fn a_call_without_an_echo_is_a_configuration_error_and_writes_nothing() {
    let server = RedisServer::start();
    let mut connection = server.client().get_connection().unwrap();
    for call in a_call_of_each_script() {
        let command = eval_command(call.script.text, &call);
        let mut damaged = command.clone();
        damaged.arg(&Echo::new().unwrap().as_str()[1..]);
        let bare = redis::cmd("EVAL").arg(call.script.text).arg(1).arg(&call.key).clone();
        for refused in [&command, &damaged, &bare] {
            let error = refused.query::<String>(&mut connection).unwrap_err();
            assert_eq!(error.code(), Some("NOECHO"), "{error}");
            let error = crate::server_error(&error);
            assert!(matches!(error, n_and_i::RegistrationError::Configuration(_)), "{error}");
            assert_eq!(server.command::<u32>(&["DBSIZE"]), 0);
        }
        query(command, &mut connection).unwrap();
        server.command::<()>(&["FLUSHALL"]);
    }
}
