//! The names and intervals that PostgreSQL can store.

use n_and_i::{Group, RegistrationError};
use sqlx::Error;

/// The schema stores the interval as an `int`.
const MAX_INTERVAL_MILLIS: u128 = i32::MAX as u128;

/// The combined length of prefix and name that always fits into a B-tree index entry, which holds
/// 2,704 bytes. A longer name may still fit, because the server compresses entries, so we leave it
/// to the server to reject one.
const NAME_BYTES: usize = 2600;

const PROGRAM_LIMIT_EXCEEDED: &str = "54000";
const UNTRANSLATABLE_CHARACTER: &str = "22P05";

/// Rejects a group that PostgreSQL can never store, whatever the database's settings.
pub(crate) fn check(group: &Group) -> Result<(), RegistrationError> {
    for (field, text) in [("name", group.name()), ("prefix", group.prefix())] {
        if text.contains('\0') {
            let reason =
                format!("{field} is {}, must not contain \"\\0\" in PostgreSQL", quote(text));
            return Err(RegistrationError::Configuration(reason.into()));
        }
    }
    let millis = group.interval().as_millis();
    if millis > MAX_INTERVAL_MILLIS {
        let reason = format!(
            "interval is {millis} ms, must be at most {MAX_INTERVAL_MILLIS} ms (24.8 days) in PostgreSQL"
        );
        return Err(RegistrationError::Configuration(reason.into()));
    }
    Ok(())
}

/// Whether every database can store the group's names, whatever its encoding.
pub(crate) fn always_fits(group: &Group) -> bool {
    name_bytes(group) <= NAME_BYTES && group.tag().is_ascii() && group.worker_name().is_ascii()
}

/// Returns a configuration error if the server rejected a request because of the group's names.
pub(crate) fn explain(group: &Group, error: &Error) -> Option<RegistrationError> {
    let error = error.as_database_error()?;
    let [name, prefix, worker] = [group.name(), group.prefix(), group.worker_name()].map(quote);
    let bytes = name_bytes(group);
    let reason = match &*error.code()? {
        PROGRAM_LIMIT_EXCEEDED if bytes > NAME_BYTES => format!(
            "name is {name} and prefix is {prefix}, together {bytes} bytes, must be at most {NAME_BYTES} bytes in PostgreSQL"
        ),
        UNTRANSLATABLE_CHARACTER => format!(
            "name is {name}, prefix is {prefix} and worker name is {worker}, must all fit the database's encoding: {}",
            error.message()
        ),
        _ => return None,
    };
    Some(RegistrationError::Configuration(reason.into()))
}

fn name_bytes(group: &Group) -> usize {
    group.prefix().len() + group.name().len()
}

/// Quotes, escapes and truncates a value for an error message.
fn quote(text: &str) -> String {
    match text.char_indices().nth(40) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}
