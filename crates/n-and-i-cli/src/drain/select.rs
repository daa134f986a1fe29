//! Finds the worker that an operator means.

use n_and_i::partitions::{View, WorkerView};
use n_and_i_core::partitions::placement::Note;

use crate::escape;

/// The fewest digits that select a worker by its id. Anything shorter could be a mistyped name.
const MIN_ID_DIGITS: usize = 4;
const MAX_LISTED: usize = 20;

/// Returns the one worker whose name or address is `wanted`. If there is none, returns the one
/// worker whose id starts with `wanted`.
///
/// # Errors
/// If no worker matches, or several do. The message lists the candidates.
pub(super) fn find<'a>(view: &'a View, wanted: &str) -> Result<&'a WorkerView, String> {
    let is_named = |worker: &&WorkerView| {
        worker.name.as_deref() == Some(wanted) || address(worker).as_deref() == Some(wanted)
    };
    let mut found: Vec<_> = view.workers.iter().filter(is_named).collect();
    if found.is_empty() && wanted.len() >= MIN_ID_DIGITS {
        let has_prefix = |worker: &&WorkerView| worker.id.to_string().starts_with(wanted);
        found.extend(view.workers.iter().filter(has_prefix));
    }
    match found[..] {
        [worker] => Ok(worker),
        [] if view.workers.is_empty() => Err("the group has no workers".into()),
        [] => Err(format!(
            "worker is {wanted:?}, must be the name, address or id of one of these:{}",
            list(view.workers.iter())
        )),
        _ => Err(format!(
            "{wanted:?} matches several workers, select one by its id:{}",
            list(found.into_iter())
        )),
    }
}

/// Returns the worker's escaped name, or its id if it has none.
pub(super) fn name(worker: &WorkerView) -> String {
    let name = worker.name.as_ref().filter(|name| *name != "-");
    name.map_or_else(|| worker.id.to_string(), escape::line)
}

fn address(worker: &WorkerView) -> Option<String> {
    Note::decode(worker.note.as_ref()?.text()).address
}

fn list<'a>(workers: impl ExactSizeIterator<Item = &'a WorkerView>) -> String {
    let omitted = workers.len().saturating_sub(MAX_LISTED);
    let lines = workers.take(MAX_LISTED).map(|worker| {
        let address = address(worker).map(|address| format!(" at {}", escape::line(address)));
        let silent = if worker.is_silent { " (silent)" } else { "" };
        format!("\n  {}  {}{}{silent}", worker.id, name(worker), address.unwrap_or_default())
    });
    let rest = if omitted > 0 { format!("\n  and {omitted} more") } else { String::new() };
    lines.chain([rest]).collect()
}
