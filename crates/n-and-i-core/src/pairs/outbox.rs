//! The output queue of a machine that has no allocator.
//!
//! The caller may handle any number of inputs before it polls, so a queue of fixed size could
//! overflow. The outbox instead keeps one bit per kind of output, and the machine builds the output
//! from its current state when the caller polls. A newer output thus replaces an older one of the
//! same kind. The outbox stores only the details that the state no longer shows by then.

use crate::pairs::output::Reason;
use crate::pairs::share::Pair;

/// The kinds of output, in the order in which one input produces them.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum OutputKind {
    LeaseExpired,
    ClockStepped,
    RegistrationCompleted,
    /// Whether the latest two replies imply the same pair.
    Agreement,
    RegistrationFailed,
    RegistrationScheduled,
    /// Ownership has changed. It becomes `Output::Yield` or `Output::Expire`.
    Yield,
    /// A request is ready. It becomes `Output::Register` or `Output::HandOff`.
    Register,
}

/// Every kind, at the index of its bit.
const ALL_KINDS: [OutputKind; 8] = [
    OutputKind::LeaseExpired,
    OutputKind::ClockStepped,
    OutputKind::RegistrationCompleted,
    OutputKind::Agreement,
    OutputKind::RegistrationFailed,
    OutputKind::RegistrationScheduled,
    OutputKind::Yield,
    OutputKind::Register,
];

/// What the caller believes it owns, from the last `Yield` or `Expire` that it has polled. It
/// decides whether the next change needs an `Expire`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Yielded {
    Nothing,
    /// The tasks of one pair `(i, n)`.
    Pair,
    /// The tasks that belong to both of two different pairs, as while the group changes.
    Intersection,
}

/// The outputs that the caller has not polled yet. Local times are in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Outbox {
    /// One bit for each [`OutputKind`] that waits to be polled.
    pending: u16,
    pub(crate) yielded: Yielded,
    /// Why the latest lease ended.
    pub(crate) reason: Reason,
    /// The pair that resulted from the reply before the latest one. The [`OutputKind::Agreement`]
    /// diagnostic compares it with the latest pair.
    pub(crate) previous: Option<Pair>,
    /// The fields of `Diagnostic::LeaseExpired`, as they were at the expiry.
    pub(crate) expired_interval: u64,
    pub(crate) expired_after: u64,
    /// With `skew`, this is an `Option<i64>`. It is split because the option's padding would make
    /// the machine larger.
    has_skew: bool,
    skew: i64,
    /// When the latest `RegistrationScheduled` or `RegistrationFailed` was queued. The delays in
    /// these diagnostics count from here.
    pub(crate) reported_at: u64,
}

impl Outbox {
    pub(crate) const fn new() -> Self {
        Self {
            pending: 0,
            yielded: Yielded::Nothing,
            reason: Reason::Expired,
            previous: None,
            expired_interval: 0,
            expired_after: 0,
            has_skew: false,
            skew: 0,
            reported_at: 0,
        }
    }

    /// Returns how far the server's clock has gained on the local one between the latest two
    /// replies, in microseconds. It is `None` until there are two.
    pub(crate) const fn skew(&self) -> Option<i64> {
        if self.has_skew { Some(self.skew) } else { None }
    }

    pub(crate) fn set_skew(&mut self, skew: Option<i64>) {
        self.has_skew = skew.is_some();
        self.skew = skew.unwrap_or(0);
    }

    pub(crate) const fn push(&mut self, kind: OutputKind) {
        self.pending |= 1 << kind as u16;
    }

    pub(crate) const fn has(&self, kind: OutputKind) -> bool {
        self.pending & (1 << kind as u16) != 0
    }

    pub(crate) const fn cancel(&mut self, kind: OutputKind) {
        self.pending &= !(1 << kind as u16);
    }

    /// Removes and returns the first pending kind, in the order of [`OutputKind`].
    pub(crate) const fn pop(&mut self) -> Option<OutputKind> {
        if self.pending == 0 {
            return None;
        }
        let kind = ALL_KINDS[self.pending.trailing_zeros() as usize];
        self.cancel(kind);
        Some(kind)
    }
}
