//! One request to the registry: a registration, or a part of a hand-off.

use std::num::NonZeroU128;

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

impl PendingRequest {
    /// Returns the answer to this request if it cannot be sent.
    pub(super) fn fail(self, error: RegistrationError) -> Answer {
        match self {
            Self::Register { .. } => Answer::Registration(Err(error)),
            Self::HandOff(_) => Answer::HandOff(Err(error)),
        }
    }
}

/// The result of a request.
pub(super) enum Answer {
    Registration(Result<Registered, RegistrationError>),
    HandOff(Result<HandOffReply, RegistrationError>),
}

/// The random values by which the registry knows the worker. Each is drawn when a request needs it.
#[derive(Default)]
pub(super) struct Identity {
    id: Option<NonZeroU128>,
    /// The key by which the registry recognizes a repeated registration, if it can.
    key: Option<IdempotencyKey>,
}

impl Identity {
    /// Returns the sender of the next request. Fails if the system has no random numbers.
    pub(super) fn sender(&mut self, registry: &impl Registry) -> Result<Sender, RegistrationError> {
        let id = match self.id {
            Some(id) => id,
            None => *self.id.insert(NonZeroU128::MIN.saturating_add(random()?)),
        };
        if self.key.is_none() && registry.recognizes_repeats() {
            self.key = Some(IdempotencyKey::random()?);
        }
        Ok(Sender { worker: WorkerId::from_u128(id.get()), key: self.key })
    }

    /// Returns the worker's id, or `None` before the first request.
    pub(super) fn id(&self) -> Option<WorkerId> {
        self.id.map(|id| WorkerId::from_u128(id.get()))
    }

    pub(super) fn inherit(&mut self, predecessor: WorkerId) {
        self.id = NonZeroU128::new(predecessor.as_u128());
    }

    pub(super) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// Gives the next registration a new key. Call this after each reply that leaves the worker
    /// without a lease. Before a reply, the registration may have to be repeated with the same key.
    ///
    /// Processes that were restored from one memory snapshot have the same key, so the registry
    /// would take them for one worker, and give them the same index for ever. Each of them starts
    /// without a lease, because the snapshot's has expired, so each then draws its own key.
    pub(super) fn forget_key(&mut self) {
        self.key = None;
    }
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
) -> impl Future<Output = Answer> + Send {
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
                Answer::Registration(Err(RegistrationError::Configuration(reason.into())))
            }
            PendingRequest::Register { not_after } => {
                // In a block, so that the future does not keep a copy of the request while it
                // waits.
                let answer = {
                    // The stamp is a random value that identifies the interval's counter, if this
                    // request creates the counter. A repeat of the request gets a new stamp too.
                    // Otherwise, if the registry lost the counter between the two copies, the
                    // recreated counter would look like the lost one, and the loss would go
                    // unnoticed.
                    let stamp = match random() {
                        Ok(number) => Stamp::from_u128(number),
                        Err(error) => return pending.fail(error),
                    };
                    let request = Request::new(group, stamp, not_after).with_worker(sender.worker);
                    registry.register(match sender.key {
                        Some(key) => request.with_idempotency_key(key),
                        None => request,
                    })
                }
                .await;
                Answer::Registration(answer)
            }
            PendingRequest::HandOff(message) => {
                Answer::HandOff(registry.hand_off(group, sender.worker, message).await)
            }
        }
    }
}
