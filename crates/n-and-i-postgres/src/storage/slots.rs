//! Limits how many saves of one storage can be in progress on the server.
//!
//! A commit that is waiting for a synchronous standby ignores its timeout, and keeps waiting even
//! if the client closes the socket. Each save that we give up on would therefore leave a session
//! behind, until the server runs out of connections. The client cannot count those sessions,
//! especially behind a pooler.
//!
//! So the server enforces the limit. Each storage has a few advisory locks, called *slots*, and a
//! save must hold one of them until its commit has ended.

use std::hash::{BuildHasher, RandomState};

use sqlx::Error;

use super::CONCURRENCY;
use crate::error::{routine, text};

/// Leaves room for each running save, and for one abandoned save beside each.
const SLOTS: u32 = 2 * CONCURRENCY;

pub(super) const ALL_TAKEN: &str =
    "earlier saves are still waiting on the server: is a synchronous standby down?";

/// Chooses random lock ids as the slots of a new storage. Returns a statement that takes a free
/// slot, and selects no row.
///
/// If no slot is free, the statement must raise an error, so that the save does not run at all.
/// Making the save match no rows would not be enough, because it could still fire a trigger that
/// writes. Plain SQL has no `RAISE`, so the statement fails by casting the error message to a
/// boolean.
pub(super) fn statement() -> String {
    let random = RandomState::new();
    let attempt = |slot| {
        let lock = random.hash_one(slot).cast_signed();
        format!("WHEN pg_try_advisory_xact_lock({lock}) THEN 'false'")
    };
    let attempts: Vec<String> = (0..SLOTS).map(attempt).collect();
    format!("SELECT WHERE (CASE {} ELSE '{ALL_TAKEN}' END)::boolean; ", attempts.join(" "))
}

/// Returns whether a save has failed for lack of a slot.
pub(super) fn are_all_taken(error: &Error) -> bool {
    routine(error) == Some("boolin") && text(error).contains(ALL_TAKEN)
}
