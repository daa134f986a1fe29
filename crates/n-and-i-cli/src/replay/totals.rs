//! Finds the totals that spreadsheets add, which would count as load.

use crate::replay::trace::Trace;

/// By this fraction a total may differ from the sum, because the cells are rounded.
const TOLERANCE: f64 = 0.01;

/// Returns a warning for each row and each column that is the sum of the others.
pub(super) fn find(trace: &Trace) -> Vec<String> {
    let keys = trace.keys.len();
    let minutes = trace.minutes;
    let rows = sums(keys, minutes, |key, minute| trace.keys[key].loads[minute]).map(|key| {
        let name = &trace.keys[key].name;
        format!("the row \"{name:.40}\" is the sum of the others, but counts as a key: remove it if it is a total")
    });
    let columns = sums(minutes, keys, |minute, key| trace.keys[key].loads[minute]).map(|minute| {
        let column = minute + 2;
        format!("column {column} is the sum of the others, but counts as a minute: remove it if it is a total")
    });
    rows.chain(columns).collect()
}

/// Returns which of `count` lines, each with `length` cells, are the sum of at least two others
/// with load.
fn sums(
    count: usize,
    length: usize,
    cell: impl Fn(usize, usize) -> f64,
) -> impl Iterator<Item = usize> {
    let totals: Vec<f64> =
        (0..length).map(|at| (0..count).map(|line| cell(line, at)).sum()).collect();
    let loaded = (0..count).filter(|&line| (0..length).any(|at| cell(line, at) > 0.0)).count();
    let allowed = TOLERANCE * totals.iter().sum::<f64>() / 2.0;
    (0..count).filter(move |&line| {
        let differences = totals.iter().enumerate().map(|(at, total)| total - 2.0 * cell(line, at));
        loaded > 2 && differences.map(f64::abs).sum::<f64>() <= allowed
    })
}
