//! Answers of a registry under which a worker must not work.

use futures_lite::future::{block_on, poll_once};
use n_and_i::partitions::{Answer, Era, Granted, PartitionSet, Request, ViewReply, ViewRequest};
use n_and_i::{
    Group, LeaseStore, Owner, Partitions, Peers, RegistrationError, ServerTime, discover,
};
use n_and_i_test_support::Link;
use n_and_i_test_support::manual::{Driver, INTERVAL, Workers, change};

use super::partitioned;

/// Changes the answers of a working registry.
struct Tampered {
    link: Link,
    tamper: fn(&Request, Answer) -> Answer,
}

impl Tampered {
    /// Adds a worker with this registry and four partitions to the group.
    fn join(self, group: &mut Workers<Partitions>) {
        let (peers, driver) = discover(self, group.time.clone(), partitioned(4));
        group.drivers.push(Driver::of(&group.time, driver));
        group.peers.push(peers);
    }
}

impl LeaseStore for Tampered {
    const KIND: &'static str = "tampered";

    async fn execute(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        let answer = self.link.execute(group, request.clone()).await?;
        Ok((self.tamper)(&request, answer))
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.link.execute_view(group, request).await
    }
}

fn gets_permit(peers: &Peers<Partitions>, id: i32) -> bool {
    matches!(block_on(poll_once(peers.handle().owner_of(&id))), Some(Ok(Owner::Local(_))))
}

#[test]
fn an_unusable_answer_grants_nothing_and_is_not_reported_as_a_timeout() {
    let stale: fn(&Request, Answer) -> Answer = |_, _| Answer::Stale;
    let always_a_new_era = |request: &Request, _| {
        let era = Era { by: request.number, at: ServerTime::from_micros(1) };
        Answer::NewEra { era, number: 1, is_sure: true }
    };
    let out_of_range = |_: &Request, mut answer| {
        if let Answer::Renewed(renewed) = &mut answer
            && let Some(granted) = &mut renewed.has
        {
            granted.partitions = PartitionSet::all(5);
        }
        answer
    };
    for (tamper, cause) in [
        (stale, "newer request"),
        (always_a_new_era, "lost its data"),
        (out_of_range, "partition 4"),
    ] {
        let mut group = Workers::new(partitioned(4));
        Tampered { link: group.registry.clone(), tamper }.join(&mut group);
        group.pass(4 * INTERVAL);
        assert!(change(&mut group.peers[0]).lease().is_none(), "{cause}");
        let error = group.peers[0].handle().last_error().unwrap().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_partition_that_the_registry_takes_without_a_revocation_gets_no_time_to_finish() {
    let tamper = |_: &Request, mut answer| {
        if let Answer::Renewed(renewed) = &mut answer
            && renewed.give > 0
        {
            // Keep the revision. The real registry would take a higher one as proof of data loss.
            renewed.give = 0;
            let token = 1 << 60; // Higher than every real token.
            renewed.has = Some(Granted { partitions: PartitionSet::all(2), token });
        }
        answer
    };
    let mut group = Workers::new(partitioned(4));
    Tampered { link: group.registry.clone(), tamper }.join(&mut group);
    group.pass(4 * INTERVAL);
    let lease = change(&mut group.peers[0]).lease().unwrap();
    group.join();
    for _ in 0..80 {
        group.pass(INTERVAL / 16);
        assert_eq!(lease.may_finish(), lease.is_live());
    }
    assert!(!lease.is_live(), "the lease must have ended");
    let smaller = change(&mut group.peers[0]).lease().unwrap();
    assert_eq!(smaller.partitions(), [0, 1]);
    assert!(smaller.is_live(), "the worker must keep its other partitions");
}

#[test]
fn a_worker_whose_driver_stalls_issues_permits_only_until_its_lease_ends() {
    let mut group = Workers::new(partitioned(4));
    group.join();
    group.pass(4 * INTERVAL);
    let remaining = change(&mut group.peers[0]).lease().unwrap().remaining();
    let nanosecond = std::time::Duration::from_nanos(1);
    group.time.pass(remaining.saturating_sub(nanosecond), || {});
    assert!(gets_permit(&group.peers[0], 0));
    group.time.pass(nanosecond, || {});
    assert!(!gets_permit(&group.peers[0], 0));
}
