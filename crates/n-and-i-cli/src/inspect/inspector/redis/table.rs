//! Reads the library's view on the connection of `inspect`.

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::scripts::{self, Answer, Call, Client};
use n_and_i::{Group, RegistrationError};
use redis::aio::MultiplexedConnection;
use redis::{RedisError, RedisResult, cmd};

use crate::inspect::inspector::trial::is_server_error;
use crate::inspect::partitions::Leases;

/// The outcome of reading a lease table.
pub(super) enum Table {
    Read(Box<Leases>),
    /// The table has just expired.
    Gone,
    UnknownFormat,
    /// The read failed for this reason, although Redis replied.
    Unchecked(String),
}

impl Table {
    pub(super) async fn read(
        connection: &mut MultiplexedConnection,
        group: &Group,
    ) -> RedisResult<Self> {
        let mut client = Eval { connection, error: None };
        let reply = scripts::view(&mut client, group, &ViewRequest::Read).await;
        Ok(match (reply, client.error) {
            (Ok(ViewReply::View(view)), _) => Self::Read(Box::new(Leases::new(*view))),
            (Ok(_), _) => Self::Gone,
            (_, Some(error)) if !is_server_error(&error) => return Err(error),
            (_, Some(error)) if error.to_string().contains("BADGUARD") => Self::UnknownFormat,
            (_, Some(error)) => Self::Unchecked(format!("lease table: {error}")),
            (Err(RegistrationError::NotExecuted(cause)), None) => {
                Self::Unchecked(cause.to_string())
            }
            (Err(_), None) => Self::UnknownFormat,
        })
    }
}

/// Sends each script's text, so that reading needs no permission for `EVALSHA`. Keeps the client's error for diagnosis.
struct Eval<'a> {
    connection: &'a mut MultiplexedConnection,
    error: Option<RedisError>,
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
        eval.query_async(self.connection).await.map(Answer::Text).map_err(|error| {
            RegistrationError::Unknown(self.error.insert(error).to_string().into())
        })
    }
}
