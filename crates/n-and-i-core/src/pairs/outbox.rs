//! The output queue. It has one slot per kind of output, so it cannot overflow.
//!
//! The outbox stores only the diagnostic fields that cannot be derived from the machine's state.

use crate::pairs::output::Reason;
use crate::pairs::share::Pair;

/// The kinds of output, in the order in which one input produces them.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Kind {
    LeaseExpired,
    ClockStepped,
    RegistrationCompleted,
    Agreement,
    RegistrationFailed,
    RegistrationScheduled,
    Yield,
    Register,
}

const ALL: [Kind; 8] = [
    Kind::LeaseExpired,
    Kind::ClockStepped,
    Kind::RegistrationCompleted,
    Kind::Agreement,
    Kind::RegistrationFailed,
    Kind::RegistrationScheduled,
    Kind::Yield,
    Kind::Register,
];

/// What the caller owns according to the last ownership output.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Yielded {
    Nothing,
    Pair,
    /// A share of two different pairs.
    Intersection,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Outbox {
    pending: u16,
    pub(crate) yielded: Yielded,
    pub(crate) reason: Reason,
    pub(crate) previous: Option<Pair>,
    pub(crate) expired_interval: u64,
    pub(crate) expired_after: u64,
    has_skew: bool,
    skew: i64,
    /// When the latest schedule or failure diagnostic was queued.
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

    pub(crate) const fn skew(&self) -> Option<i64> {
        if self.has_skew { Some(self.skew) } else { None }
    }

    pub(crate) fn set_skew(&mut self, skew: Option<i64>) {
        self.has_skew = skew.is_some();
        self.skew = skew.unwrap_or(0);
    }

    pub(crate) const fn push(&mut self, kind: Kind) {
        self.pending |= 1 << kind as u16;
    }

    pub(crate) const fn has(&self, kind: Kind) -> bool {
        self.pending & (1 << kind as u16) != 0
    }

    pub(crate) const fn cancel(&mut self, kind: Kind) {
        self.pending &= !(1 << kind as u16);
    }

    pub(crate) const fn pop(&mut self) -> Option<Kind> {
        if self.pending == 0 {
            return None;
        }
        let kind = ALL[self.pending.trailing_zeros() as usize];
        self.cancel(kind);
        Some(kind)
    }
}
