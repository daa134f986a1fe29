//! Tells a worker that its registry is a [`Moved`](crate::Moved), even through a wrapper.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A flag that the clones of one worker's group share. It is no part of the group's identity.
#[derive(Clone, Default, Debug)]
pub(crate) struct Migration(Arc<AtomicBool>);

impl Migration {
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
