//! Runs scripts on a server that is told what the time is and which server it is.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::scripts::{self, Answer, Call, Client};
use n_and_i::{Group, RegistrationError, ServerTime};
use redis::Connection;

use crate::text_arguments::enforce;

pub(super) struct Staged<'a> {
    pub(super) connection: &'a mut Connection,
    pub(super) at: ServerTime,
    pub(super) server: Option<u128>,
}

impl Staged<'_> {
    pub(super) fn eval(&mut self, text: &str, call: &Call) -> String {
        let text = text.replace("call('TIME')", "{ KEYS[2], KEYS[3] }");
        let text = text.replace("try('INFO', 'replication')", "('master_replid:' .. KEYS[4])");
        let micros = self.at.as_micros();
        let run = redis::pipe()
            .atomic()
            .cmd("EVAL")
            .arg(text)
            .arg(4)
            .arg(&call.key)
            .arg(micros / 1_000_000)
            .arg(micros % 1_000_000)
            .arg(format!("{:040x}", self.server.unwrap_or(0)))
            .arg(&call.arguments)
            // Keys expire in real time, which this test does not control.
            .persist(&call.key)
            .ignore()
            .query::<(String,)>(self.connection);
        run.unwrap_or_else(|error| panic!("{error}: {:?}", call.arguments)).0
    }

    pub(super) fn view(&mut self, group: &Group, request: &ViewRequest) -> ViewReply {
        let reply = pin!(scripts::view(self, group, request));
        match reply.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(reply) => reply.unwrap(),
            Poll::Pending => unreachable!("the connection blocks"),
        }
    }
}

impl Client for Staged<'_> {
    async fn run(
        &mut self,
        _: &'static str,
        _: &'static str,
        call: &Call,
    ) -> Result<Answer, RegistrationError> {
        Ok(Answer::Text(self.eval(&enforce(call.script.text), call)))
    }
}
