//! The result of `--list`: the groups of a server.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use crate::connection::Store;
use crate::escape;
use crate::inspect::analyzer::{Analyzer, trial_config};
use crate::inspect::finding::Finding;
use crate::inspect::group::State;
use crate::inspect::inspector::Source;
use crate::inspect::name::GroupName;
use crate::inspect::report::Report;

/// The groups of a server. This is serialized directly for `--json`, so the field names are part of
/// the public interface.
#[derive(Debug, Serialize)]
pub(super) struct GroupList {
    groups: Vec<Entry>,
}

#[derive(Debug, Serialize)]
struct Entry {
    #[serde(flatten)]
    name: GroupName,
    state: Option<State>,
    sharing: Option<String>,
    interval_ms: Option<u64>,
    members: Option<u64>,
    #[serde(skip)]
    text: String,
}

impl GroupList {
    /// Takes a snapshot of each group with this prefix. An empty prefix selects all groups.
    pub(super) async fn read(store: Store, prefix: &str) -> Result<Self, Finding> {
        let mut source = Source::new(store);
        let tags = source.all_tags().await?;
        let mut seen = BTreeSet::new();
        let mut groups = Vec::new();
        // The tags of a cluster are ordered by primary. Keep that order here, so that the primaries
        // are read one after the other. If we sorted by name first, most groups would need a new
        // connection.
        for name in tags.iter().filter_map(|tag| GroupName::of_tag(tag)) {
            let is_selected = prefix.is_empty() || name.prefix == prefix;
            if !is_selected || !seen.insert(name.clone()) {
                continue;
            }
            // Another program's key may resemble a group's.
            let Ok(config) = trial_config(&name.prefix, &name.group) else { continue };
            let report = source.snapshot(&mut Analyzer::new(config, None)).await;
            if report.state != Some(State::Absent) {
                groups.push(Entry::new(name, report));
            }
        }
        groups.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { groups })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

impl Entry {
    fn new(name: GroupName, report: Report) -> Self {
        // If the state is unknown, show the summary, because it includes the findings that explain
        // why.
        let description = if report.state.is_none() { report.summary() } else { report.describe() };
        let text = escape::line(format_args!("{}: {description}", report.title()));
        let members = report.size.or(report.closed.last().map(|closed| closed.count));
        let Report { state, sharing, interval_ms, .. } = report;
        Self { name, state, sharing, interval_ms, members, text }
    }
}

/// One line for each group.
impl fmt::Display for GroupList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("no groups");
        }
        let lines: Vec<_> = self.groups.iter().map(|entry| entry.text.as_str()).collect();
        f.write_str(&lines.join("\n"))
    }
}
