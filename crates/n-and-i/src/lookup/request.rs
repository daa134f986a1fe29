//! A view request with a timeout.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use n_and_i_core::partitions::{ViewReply, ViewRequest};

use super::schedule::request_timeout;
use crate::config::Group;
use crate::registry::{RegistrationError, Registry};
use crate::runtime::Time;

/// Sends a request, and gives it half an interval, but at least a second.
pub(crate) async fn send_in_time(
    registry: &impl Registry,
    group: &Group,
    time: &Time,
    request: ViewRequest,
) -> Result<ViewReply, RegistrationError> {
    send_within(request_timeout(group.interval()), registry, group, time, request).await
}

pub(super) async fn send_within(
    timeout: Duration,
    registry: &impl Registry,
    group: &Group,
    time: &Time,
    request: ViewRequest,
) -> Result<ViewReply, RegistrationError> {
    let deadline = time.now().saturating_add(timeout);
    match select(pin!(registry.view(group, request)), pin!(time.clone().sleep_until(deadline)))
        .await
    {
        Either::Left((reply, _)) => reply,
        Either::Right(_) => Err(RegistrationError::NoAnswer),
    }
}
