//! Variables of the other way of sharing, which the program would inherit from our environment.
//!
//! A program that knows both ways may believe the wrong ones: with `N_AND_I_N=1` from its image, it
//! does every task. They are not removed, because the program of a nested `exec` needs both sets.

use std::env;

use crate::exec::Group;

const OF_PAIRS: &[&str] = &["N_AND_I_I", "N_AND_I_N"];
const OF_PARTITIONS: &[&str] =
    &["N_AND_I_PARTITION", "N_AND_I_PARTITIONS", "N_AND_I_PARTITION_COUNT"];

/// Warns if any variable of the other way of sharing has a value.
pub(super) fn warn(group: &Group) {
    let others = if matches!(group, Group::Pairs(_)) { OF_PARTITIONS } else { OF_PAIRS };
    let has_value = |name: &&str| env::var_os(name).is_some_and(|value| !value.is_empty());
    let inherited: Vec<_> = others.iter().copied().filter(has_value).collect();
    if !inherited.is_empty() {
        let variables = inherited.join(", ");
        let remedy = "a program that reads them may do other workers' tasks: unset them, unless an \
            outer exec has set them";
        tracing::warn!(variables, remedy, "program inherits variables of the other way of sharing");
    }
}
