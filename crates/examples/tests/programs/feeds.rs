//! Checks of the output of `feed-reader-postgres`.

use std::collections::BTreeSet;

use n_and_i_test_support::{Process, eventually};

use crate::said;

/// Returns the partitions that a feed reader has started and not left, according to its output.
fn owned_partitions(output: &str) -> BTreeSet<String> {
    let mut owned = BTreeSet::new();
    for line in output.lines() {
        if let Some(partition) = line.strip_prefix("starts partition ") {
            owned.insert(partition.to_owned());
        } else if let Some(partition) = line.strip_prefix("leaves partition ") {
            owned.remove(partition);
        } else if line.contains("work failed") || line.contains("work dropped") {
            // Such a task ends without its last line.
            let field = line.split_once(" partition=").or(line.split_once(" owned=partitions "));
            if let Some(partition) = field.and_then(|(_, rest)| rest.split(' ').next()) {
                owned.remove(partition);
            }
        }
    }
    owned
}

/// Returns whether the feed readers with these outputs own equal shares, and each partition once.
fn is_shared_evenly(outputs: &[String]) -> bool {
    let shares: Vec<_> = outputs.iter().map(|output| owned_partitions(output)).collect();
    let is_fair = shares.iter().all(|share| share.len().abs_diff(251 / shares.len()) <= 1);
    let total: usize = shares.iter().map(BTreeSet::len).sum();
    let distinct: BTreeSet<_> = shares.iter().flatten().collect();
    is_fair && total == 251 && distinct.len() == 251
}

/// Waits until these feed readers share all partitions.
pub(super) fn share(processes: &[&Process]) {
    eventually("the partitions are shared", || {
        let outputs: Vec<_> = processes.iter().map(|process| process.lines().join("\n")).collect();
        is_shared_evenly(&outputs).then_some(())
    });
}

/// Returns how many reads may have been cut short, so that the next owner rightly repeats them.
fn interrupted_reads(output: &str) -> usize {
    if output.contains("lease expired") {
        // A task that was blocked in the database ends late, and without a warning.
        return output.matches("starts partition").count();
    }
    output.matches("work dropped").count() + output.matches("work failed").count()
}

/// Returns how many more reads these processes have repeated than their interruptions explain.
pub(super) fn unexplained_repeats(processes: &[Process]) -> usize {
    let reads: Vec<_> = processes.iter().flat_map(|process| said(process, "reads")).collect();
    let distinct: BTreeSet<_> = reads.iter().collect();
    let interrupted =
        processes.iter().map(|process| interrupted_reads(&process.lines().join("\n")));
    (reads.len() - distinct.len()).saturating_sub(interrupted.sum())
}
