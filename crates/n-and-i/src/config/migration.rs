//! Tells a worker that its registry is a [`Moved`](crate::Moved), even through a wrapper.
//!
//! During a migration, workers in the old registry may have owned a partition without the new
//! registry knowing. So the worker must not conclude from its answers that nobody else had the
//! partition. A method of `Registry` could not tell it that, because a user's wrapper might not
//! forward the method. Instead, `Moved` sets a flag in the group that each request carries.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A flag that the clones of one worker's group share. It is no part of the group's identity.
#[derive(Clone, Default, Debug)]
pub(crate) struct Migration(Arc<AtomicBool>);

impl Migration {
    /// Sets the flag. Nothing clears it, so it lasts as long as the worker.
    pub(crate) fn begin(&self) {
        self.0.store(true, Ordering::Release);
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl PartialEq for Migration {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Migration {}

impl Hash for Migration {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
