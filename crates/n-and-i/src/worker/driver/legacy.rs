//! How the [legacy protocol](crate::legacy) differs from pairs, whose driver it borrows. In that
//! driver, only a legacy group has partitions.

use futures_core::future::BoxFuture;
use n_and_i_core::placement::ByCount;

use super::{Parts, pairs};
use crate::config::{Group, Profile};
use crate::log_target::TARGET;
use crate::registry::{LookupError, RegistrationError, Registry};
use crate::runtime::Runtime;

/// Runs the worker until it has stopped. The protocol records no owners, so it has neither lookups
/// nor load balancing.
pub(super) fn drive<R: Registry, T: Runtime>(
    mut parts: Parts<R, T>,
    profile: Profile,
) -> BoxFuture<'static, ()> {
    parts.publisher.hub.close_lookups(LookupError::NoView { registry: parts.registry.kind() });
    Box::pin(async move {
        parts.publisher.start(&parts.registry);
        if profile.asks_for_balancing() {
            let group = parts.publisher.hub.group.name();
            let why = ByCount::NoView;
            tracing::warn!(target: TARGET, group, reason = why.as_str(), %why, "shares by count");
        }
        pairs::run(&mut parts, profile.announces_stop_with_pairs()).await;
    })
}

/// Fails if the group needs this protocol, and the registry does not offer it.
pub(super) fn check_support(
    registry: &impl Registry,
    group: &Group,
) -> Result<(), RegistrationError> {
    if group.partitions().is_none() || registry.keeps_places() {
        return Ok(());
    }
    let reason = format!("the registry {:?} does not serve partitions", registry.kind());
    Err(RegistrationError::Configuration(reason.into()))
}

/// Returns whether the registry recognizes a repeated registration by the worker's id.
pub(super) fn counts_each_worker_once(group: &Group) -> bool {
    group.partitions().is_some()
}
