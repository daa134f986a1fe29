//! Every state of small groups that lease partitions. `MODEL=large` walks through larger ones,
//! which wants `--release`.

use n_and_i_model::{LeasedPartitions, check_leases};

const GROUP: LeasedPartitions =
    LeasedPartitions { workers: 2, partitions: 3, budget: 2, quarters: 3, is_broken: false };

#[test]
#[ignore = "exhaustive model"]
fn two_workers_that_lease_partitions_are_safe_under_any_two_faults() {
    let is_large = std::env::var("MODEL").is_ok_and(|size| size == "large");
    let group = if is_large { LeasedPartitions { quarters: 9, ..GROUP } } else { GROUP };
    let states = check_leases(group).unwrap_or_else(|broken| panic!("{broken}"));
    assert!(states > 10_000, "{states}");
}

#[test]
fn releasing_a_partition_while_working_on_it_gives_two_owners() {
    let group = LeasedPartitions { budget: 1, is_broken: true, ..GROUP };
    let broken = check_leases(group).expect_err("two workers work on one partition");
    assert!(broken.contains("no partition has two owners"), "{broken}");
}
