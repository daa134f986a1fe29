//! Warns if the program would inherit environment variables that belong to the other mode: those
//! for pairs in a group with partitions, or the reverse.
//!
//! A program that supports both modes may act on the wrong variables. For example, if its container
//! image sets `N_AND_I_N=1`, it runs every task. `exec` does not remove the variables, because when
//! one `exec` runs inside another, the program needs both sets.

use std::env;

use crate::exec::Group;

const OF_PAIRS: &[&str] = &["N_AND_I_I", "N_AND_I_N"];
const OF_PARTITIONS: &[&str] =
    &["N_AND_I_PARTITION", "N_AND_I_PARTITIONS", "N_AND_I_PARTITION_COUNT"];

/// Warns if a variable of the mode that `group` does not use is set to a non-empty value.
pub(super) fn warn(group: &Group) {
    let others = if matches!(group, Group::Pairs(_)) { OF_PARTITIONS } else { OF_PAIRS };
    let has_value = |name: &&str| env::var_os(name).is_some_and(|value| !value.is_empty());
    let inherited: Vec<_> = others.iter().copied().filter(has_value).collect();
    if !inherited.is_empty() {
        let variables = inherited.join(", ");
        let remedy = "a program that reads these variables may run other workers' tasks: unset \
                      them, unless this exec runs inside another exec that has set them";
        tracing::warn!(variables, remedy, "program inherits variables of the other way of sharing");
    }
}
