//! What a worker owns in the [legacy protocol](crate::legacy).

use n_and_i_core::Share;

use super::{Reason, Tasks};
use crate::legacy::partitions_of;

/// Returns the partitions that both pairs of the share give the worker, or why there are none.
pub(super) fn tasks(share: Share, partition_count: i32) -> Result<Tasks, Reason> {
    let owned = partitions_of(share, partition_count);
    if owned.is_empty() {
        return Err(if share.pair().is_some() { Reason::NoPartition } else { Reason::Rebalancing });
    }
    Ok(Tasks::Legacy { owned, count: partition_count })
}
