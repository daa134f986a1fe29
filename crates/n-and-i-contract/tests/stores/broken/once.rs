//! A breach that happens only in the first attempt of one check is reported, although there is a
//! reason to retry.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use n_and_i::partitions::{self, ViewReply, ViewRequest};
use n_and_i::{
    Group, HandOff, HandOffReply, LeaseStore, Left, PairStore, Registered, RegistrationError,
    Request, WorkerId,
};
use n_and_i_contract::{Breach, Check};
use n_and_i_tokio::Tokio;
use tokio::time::sleep;

use super::fault::Fault;
use super::registry::Broken;
use super::{Sluggish, contract_with_interval_ms};

/// Faulty in one group, and sound in all others. The first lease request of that group is slow, and
/// the first attempt of an unrelated check meets a transient error.
struct BreachesOnce {
    broken: Broken,
    suffix: String,
    was_slow: AtomicBool,
}

impl PairStore for BreachesOnce {
    const KIND: &'static str = "breaches once";

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        let name = request.group().name();
        if name.contains("-stamps-pairs-0") {
            Err(RegistrationError::NotExecuted("connection reset".into()))
        } else if name.ends_with(&self.suffix) {
            self.broken.register(request).await
        } else {
            self.broken.inner.register(request).await
        }
    }

    fn recognizes_repeats(&self) -> bool {
        false
    }

    async fn hand_off(
        &self,
        _: &Group,
        _: WorkerId,
        _: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        Err(RegistrationError::NotExecuted("no hand-offs".into()))
    }

    async fn release(&self, _: &Group, _: WorkerId, _: Left) {}
}

impl LeaseStore for BreachesOnce {
    const KIND: &'static str = "breaches once";

    async fn execute(
        &self,
        group: &Group,
        request: partitions::Request,
    ) -> Result<partitions::Answer, RegistrationError> {
        if !group.name().ends_with(&self.suffix) {
            return self.broken.inner.execute(group, request).await;
        }
        if !self.was_slow.swap(true, Ordering::Relaxed) {
            sleep(Duration::from_millis(100)).await;
        }
        self.broken.execute(group, request).await
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.broken.execute_view(group, request).await
    }
}

/// Returns the only breach, on a busy machine, of a registry that has the fault in the first
/// attempt of `check`.
async fn only_breach(fault: Fault, check: Check, sharing: &str) -> Breach {
    let registry = Arc::new(BreachesOnce {
        broken: Broken::new(fault),
        suffix: format!("-{check}-{sharing}-0"),
        was_slow: AtomicBool::new(false),
    });
    let runtime = Sluggish(Tokio::with_tokio_clock());
    let result =
        contract_with_interval_ms(400).check(runtime, async || Arc::clone(&registry)).await;
    let Err(found) = result else { panic!("{check} forgives {fault:?}") };
    let [breach] = &found.breaches[..] else { panic!("{found}") };
    assert_eq!(breach.check, check, "{found}");
    breach.clone()
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_index_is_reported_even_if_another_request_had_a_transient_error() {
    let breach = only_breach(Fault::RepeatsIndex, Check::Indices, "pairs").await;
    assert!(breach.answered.contains("index 2, "), "{breach}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_request_does_not_hide_a_repeated_index_in_its_batch() {
    let breach = only_breach(Fault::RepeatsIndexAndFails, Check::Concurrent, "pairs").await;
    assert!(breach.answered.contains("index 2, "), "{breach}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_answer_does_not_excuse_a_second_owner() {
    for check in [Check::Owners, Check::Returned, Check::Claims, Check::Concurrent, Check::HandOff]
    {
        let breach = only_breach(Fault::GivesTwice, check, "partitions").await;
        assert!(breach.right.starts_with("no grant of partitions 0, which worker "), "{breach}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_answer_does_not_excuse_a_broken_safety_rule() {
    for (fault, check) in [
        (Fault::FreesEarly, Check::Over),
        (Fault::TakesOldRequests, Check::OldRequests),
        (Fault::SameToken, Check::Tokens),
        (Fault::KeepsEra, Check::Eras),
        (Fault::AnyInterval, Check::OtherTerms),
    ] {
        only_breach(fault, check, "partitions").await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_owners_are_reported_even_if_the_group_never_settles() {
    let breach = only_breach(Fault::Tired, Check::Workers, "pairs").await;
    assert!(breach.right.starts_with("a task's next owner starts only after"), "{breach}");
}
