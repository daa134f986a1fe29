//! Reads a group's lease table by running the library's view script on the connection that
//! `inspect` has opened.

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::scripts::{self, Answer, Call, Client};
use n_and_i::{Group, RegistrationError};
use redis::aio::MultiplexedConnection;
use redis::{ErrorKind, RedisError, RedisResult, ServerErrorKind, cmd};

use crate::inspect::inspector::echo;
use crate::inspect::inspector::trial::{is_denial, is_server_error};
use crate::inspect::partitions::{AnswerNumbers, Leases, Silence};

/// The outcome of reading a lease table.
pub(super) enum Table {
    Read(Box<Leases>),
    /// The table has just expired.
    Gone,
    UnknownFormat,
    /// The script has failed on the table's content, with this error.
    Damaged(String),
    /// Redis has replied, but the table could not be read, for the given reason.
    Unchecked(String),
}

impl Table {
    pub(super) async fn read(
        connection: &mut MultiplexedConnection,
        group: &Group,
        silence: &mut Silence,
    ) -> RedisResult<Self> {
        let mut client = Eval { connection, error: None, numbers: AnswerNumbers::new() };
        let reply = scripts::view(&mut client, group, &ViewRequest::Read).await;
        Ok(match (reply, client.error) {
            (Ok(ViewReply::View(view)), _) => {
                let mut leases = Leases::new(*view);
                silence.observe(&mut leases, &client.numbers);
                Self::Read(Box::new(leases))
            }
            (Ok(_), _) => Self::Gone,
            (_, Some(error)) if !is_server_error(&error) => return Err(error),
            (_, Some(error)) if error.to_string().contains("BADGUARD") => Self::UnknownFormat,
            (_, Some(error)) if is_script_failure(&error) => Self::Damaged(error.to_string()),
            (_, Some(error)) => Self::Unchecked(format!("lease table: {error}")),
            (Err(RegistrationError::NotExecuted(cause)), None) => {
                Self::Unchecked(cause.to_string())
            }
            (Err(_), None) => Self::UnknownFormat,
        })
    }
}

/// Returns whether the error comes from the script itself, which suggests a damaged table.
///
/// That excludes a server that is busy or loading, which has its own error codes. It also excludes
/// a command that is denied or renamed, which the trial requests report with the right remedy.
fn is_script_failure(error: &RedisError) -> bool {
    let text = error.to_string();
    let is_refused = is_denial(&text) || text.contains("Unknown");
    error.kind() == ErrorKind::Server(ServerErrorKind::ResponseError)
        && text.contains("script")
        && !is_refused
}

/// A script client that always sends the full script with `EVAL`, so that reading the table needs
/// no permission for `EVALSHA`. It keeps the original redis-rs error, so that a failure can be
/// diagnosed.
struct Eval<'a> {
    connection: &'a mut MultiplexedConnection,
    error: Option<RedisError>,
    numbers: AnswerNumbers,
}

impl Client for Eval<'_> {
    async fn run(
        &mut self,
        _: &'static str,
        _: &'static str,
        call: &Call,
    ) -> Result<Answer, RegistrationError> {
        let mut eval = cmd("EVAL");
        eval.arg(call.script.text).arg(1).arg(&call.key).arg(&call.arguments);
        let page = echo::query(self.connection, eval).await.map_err(|error| {
            RegistrationError::Unknown(self.error.insert(error).to_string().into())
        })?;
        self.numbers.extend(scripts::answer_numbers(&page));
        Ok(Answer::Text(page))
    }
}
