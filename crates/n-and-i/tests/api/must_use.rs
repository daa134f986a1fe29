//! A check whose result is ignored protects nothing, so the compiler must warn of it. This module
//! does not compile if one of those warnings is missing.
#![deny(unfulfilled_lint_expectations)]

use n_and_i::{Lease, Partition, Partitions, Permit, Shard, Task};

macro_rules! assert_must_use {
    ($($check:expr),+ $(,)?) => {$(
        #[expect(unused_must_use)]
        let () = { $check; };
    )+};
}

const _: fn(Lease<Partitions>, Partition, Task<u32>, Permit, Shard<()>) =
    |lease, partition, task, permit, shard| {
        assert_must_use!(
            lease.is_live(),
            lease.may_finish(),
            lease.owns(1),
            lease.owns_key("a"),
            lease.owns_partition(1),
            lease.drain_window().is_open(),
            partition.is_live(),
            partition.may_finish(),
            partition.owns(1),
            partition.owns_key("a"),
            task.is_live(),
            task.may_finish(),
            permit.may_finish(),
            shard.owns(&1),
        );
    };
