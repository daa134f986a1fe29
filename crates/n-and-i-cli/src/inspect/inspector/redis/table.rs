//! Reads the library's view on the connection of `inspect`.

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::scripts::{self, Answer, Call, Client};
use n_and_i::{Group, RegistrationError};
use redis::aio::MultiplexedConnection;
use redis::{ErrorKind, RedisError, RedisResult, ServerErrorKind, cmd};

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
    /// The read failed for this reason, although Redis replied.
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

/// Returns whether the script itself has failed. A server that is busy or loading has its own error
/// codes. The trial reports a command that is denied or renamed, with the right remedy.
fn is_script_failure(error: &RedisError) -> bool {
    let text = error.to_string();
    let is_refused = is_denial(&text) || text.contains("Unknown");
    error.kind() == ErrorKind::Server(ServerErrorKind::ResponseError)
        && text.contains("script")
        && !is_refused
}

/// Sends each script's text, so that reading needs no permission for `EVALSHA`. Keeps the client's
/// error for diagnosis.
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
        let page: String = eval.query_async(self.connection).await.map_err(|error| {
            RegistrationError::Unknown(self.error.insert(error).to_string().into())
        })?;
        self.numbers.extend(scripts::answer_numbers(&page));
        Ok(Answer::Text(page))
    }
}
