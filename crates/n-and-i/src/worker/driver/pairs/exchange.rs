//! One request to the registry: a registration, or a part of a hand-off.

use n_and_i_core::{HandOff, HandOffReply, ServerTime, Stamp, WorkerId};

use crate::config::Group;
use crate::registry::{IdempotencyKey, Registered, RegistrationError, Registry, Request, random};

/// A request that the pairs state machine has emitted and the driver has not sent yet. The registry
/// must refuse a registration that arrives after `not_after`.
#[derive(Clone, Copy)]
pub(super) enum PendingRequest {
    Register { not_after: Option<ServerTime> },
    HandOff(HandOff),
}

pub(super) enum PairsReply {
    Counted(Registered),
    HandOff(HandOffReply),
}

/// Who sends a request.
#[derive(Clone, Copy)]
pub(super) struct Sender {
    pub(super) worker: WorkerId,
    /// Lets the registry recognize a repeated registration, and count it only once. `None` if the
    /// registry cannot do that.
    pub(super) key: Option<IdempotencyKey>,
}

#[expect(clippy::manual_async_fn, reason = "an `async fn` would keep its arguments twice")]
pub(super) fn send<R: Registry>(
    registry: &R,
    group: &Group,
    sender: Sender,
    pending: PendingRequest,
) -> impl Future<Output = Result<PairsReply, RegistrationError>> + Send {
    async move {
        match pending {
            // A partitioned group gets here only on a registry that does not support the partitions
            // protocol. It then needs the legacy protocol, which the registry offers if it
            // `keeps_places`: if each worker keeps its index from interval to interval.
            PendingRequest::Register { .. }
                if group.partitions().is_some() && !registry.keeps_places() =>
            {
                let reason =
                    format!("the registry {:?} does not serve partitions", registry.kind());
                Err(RegistrationError::Configuration(reason.into()))
            }
            PendingRequest::Register { not_after } => {
                // In a block, so that the future does not keep a copy of the request while it
                // waits.
                {
                    // The stamp is a random value that identifies the interval's counter, if this
                    // request creates the counter. A repeat of the request gets a new stamp too.
                    // Otherwise, if the registry lost the counter between the two copies, the
                    // recreated counter would look like the lost one, and the loss would go
                    // unnoticed.
                    let stamp = Stamp::from_u128(random()?);
                    let request = Request::new(group, stamp, not_after).with_worker(sender.worker);
                    registry.register(match sender.key {
                        Some(key) => request.with_idempotency_key(key),
                        None => request,
                    })
                }
                .await
                .map(PairsReply::Counted)
            }
            PendingRequest::HandOff(message) => {
                registry.hand_off(group, sender.worker, message).await.map(PairsReply::HandOff)
            }
        }
    }
}
