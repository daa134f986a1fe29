//! Formats a report as text. The most urgent information comes first: whether work is being done,
//! then the findings, the workers, and finally the background.

mod workers;

use std::fmt::{self, Display, Formatter};

use crate::escape;
use crate::inspect::finding::Finding;
use crate::inspect::group::{format_count, format_ranges};
use crate::inspect::placement::Placement;
use crate::inspect::report::{Report, Server};
use crate::inspect::work::Status;

/// Displays a report.
#[derive(Debug)]
pub(super) struct Text<'a> {
    pub(super) report: &'a Report,
    /// Whether to list partitions, weights and loads.
    pub(super) details: bool,
}

impl Display for Text<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let report = self.report;
        write!(f, "{}", report.work)?;
        if !report.findings.is_empty() {
            write!(f, "; {}", format_count(report.findings.len(), "finding"))?;
        }
        row(f, "group", report.title())?;
        row(f, "state", report.describe())?;
        if let Some(phase) = &report.moving {
            row(f, "move", phase)?;
        }
        for other in &report.similar {
            row(f, "similar", other)?;
        }
        self.write_ownerless(f)?;
        self.write_findings(f)?;
        workers::write_table(f, report, self.details)?;
        self.write_background(f)
    }
}

impl Text<'_> {
    fn write_ownerless(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for some in &self.report.ownerless {
            let partitions = if self.details {
                format!("partitions {}", format_ranges(&some.partitions))
            } else {
                format_count(some.partitions.len(), "partition")
            };
            row(f, "no owner", format_args!("{partitions}: {}", some.reason.as_str()))?;
        }
        Ok(())
    }

    fn write_findings(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let report = self.report;
        // A group that was stopped or is starting has no findings, although it does no work. Omit
        // the line "findings none" in that case, because it would suggest that the group is
        // healthy.
        if report.findings.is_empty() && report.work.status != Status::None {
            row(f, "findings", "none")?;
        }
        for Finding { problem, remedy } in &report.findings {
            row(f, "WRONG", problem)?;
            row(f, "", format_args!("-> {remedy}"))?;
        }
        Ok(())
    }

    fn write_background(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let report = self.report;
        for (label, text) in report.placement.iter().flat_map(Placement::rows) {
            row(f, label, text)?;
        }
        for note in &report.notes {
            row(f, "note", note)?;
        }
        for note in &report.unchecked {
            row(f, "unchecked", note)?;
        }
        if let Some(Server { product, version, mode, role }) = &report.server {
            row(f, "server", product)?;
            for fact in [version, mode, role].into_iter().flatten() {
                write!(f, " {}", escape::line(fact))?;
            }
        }
        Ok(())
    }
}

/// Starts a new line with a label and the escaped text.
fn row(f: &mut Formatter<'_>, label: &str, text: impl Display) -> fmt::Result {
    write!(f, "\n{label:11}{}", escape::line(text))
}
