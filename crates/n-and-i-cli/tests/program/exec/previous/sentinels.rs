//! Rollouts and rollbacks on a primary that sentinels replace in the middle of each.

use n_and_i_test_support::{SentinelSetup, eventually};

use super::PARTITIONS;
use super::group::Group;
use super::group::Release::{Current, Previous};
use crate::exec::timing::{MEDIUM_INTERVAL, WIDE_GAP};

/// Replaces two workers of the previous release one by one, and then rolls that back. Fails over
/// each time that a worker of each release runs. The group may pause then, but every look at its
/// runs checks that no task has had two owners.
fn roll_out_and_back(url_of: fn(&SentinelSetup) -> String, sharing: &str) {
    let setup = SentinelSetup::with_options(2, &["--min-replicas-to-write", "1"]);
    let mut group = Group::new(&url_of(&setup), &["--interval", MEDIUM_INTERVAL, sharing]);
    let mut workers = [Previous; 2].map(|release| group.start(release, &[]));
    group.settle_evenly(&workers.each_ref());

    for release in [Current, Previous] {
        let successor = group.start(release, &[]);
        std::mem::replace(&mut workers[0], successor).stop();
        group.settle_evenly(&workers.each_ref());

        let old_primary = eventually("the sentinels agree", || setup.primary());
        setup.fail_over();
        // This worker starts while the old primary may still accept writes.
        let successor = group.start(release, &[]);
        setup.failed_over(old_primary);
        std::mem::replace(&mut workers[1], successor).stop();
        // The old primary has become a replica when the new one has two.
        setup.wait_for_replicas(2);
        group.settle_evenly(&workers.each_ref());
    }
    // Only a worker that reaches the last primary can take the other's tasks over.
    let [mut first, second] = workers;
    first.stop();
    group.settle_evenly(&[&second]);
}

fn one_address(setup: &SentinelSetup) -> String {
    setup.url_with_one_address(&[0, 1, 2])
}

#[test]
#[ignore = "needs the previous release"]
fn pairs_stay_exclusive_with_a_url_that_lists_all_sentinels() {
    roll_out_and_back(SentinelSetup::url, WIDE_GAP);
}

#[test]
#[ignore = "needs the previous release"]
fn pairs_stay_exclusive_behind_one_address() {
    roll_out_and_back(one_address, WIDE_GAP);
}

#[test]
#[ignore = "needs the previous release"]
fn partitions_stay_exclusive_with_a_url_that_lists_all_sentinels() {
    roll_out_and_back(SentinelSetup::url, PARTITIONS);
}

#[test]
#[ignore = "needs the previous release"]
fn partitions_stay_exclusive_behind_one_address() {
    roll_out_and_back(one_address, PARTITIONS);
}
