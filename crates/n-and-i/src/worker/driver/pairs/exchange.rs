//! One request to the registry: a registration, or a part of a hand-off.

use n_and_i_core::{HandOff, HandOffReply, ServerTime, Stamp, WorkerId};

use crate::config::Group;
use crate::registry::{Registered, RegistrationError, Registry, Request, random};

/// A request that the machine has emitted and the driver has not sent yet.
#[derive(Clone, Copy)]
pub(super) enum PendingRequest {
    Register { not_after: Option<ServerTime> },
    HandOff(HandOff),
}

/// The registry's reply.
pub(super) enum Answer {
    Counted(Registered),
    HandOff(HandOffReply),
}

/// Sends the request to the registry.
#[expect(clippy::manual_async_fn, reason = "an `async fn` would keep its arguments twice")]
pub(super) fn send<R: Registry>(
    registry: &R,
    group: &Group,
    worker: WorkerId,
    pending: PendingRequest,
) -> impl Future<Output = Result<Answer, RegistrationError>> + Send {
    async move {
        match pending {
            PendingRequest::Register { .. }
                if group.partitions().is_some() && !registry.keeps_places() =>
            {
                let reason =
                    format!("the registry {:?} does not serve partitions", registry.kind());
                Err(RegistrationError::Configuration(reason.into()))
            }
            PendingRequest::Register { not_after } => {
                let request = Request::new(group, Stamp::from_u128(random()?), not_after);
                registry.register(request.with_worker(worker)).await.map(Answer::Counted)
            }
            PendingRequest::HandOff(message) => {
                registry.hand_off(group, worker, message).await.map(Answer::HandOff)
            }
        }
    }
}
