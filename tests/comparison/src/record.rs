//! The recorded results with which a run is compared.
//!
//! The file has one line for each family, with tab-separated fields: the family's name, a digest of
//! its environments and of its figures' names, and then all its values in the order of measurement.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use n_and_i::BoxError;

use crate::family::digest;
use crate::measurement::Measurement;

const HEADING: &str = "# Written by `.ci/compare --renew`. See README.md.";

/// The baseline of each family, by the family's name.
#[derive(Default)]
pub(crate) struct Record(BTreeMap<String, Baseline>);

struct Baseline {
    /// Identifies what was measured, so that values of different environments are never compared.
    subjects: u64,
    values: Vec<f64>,
}

impl Record {
    /// Replaces all families whose names contain `filter` with these measurements.
    pub(crate) fn renew(&mut self, filter: &str, measurements: &[Measurement]) {
        self.0.retain(|name, _| !name.contains(filter));
        for family in families(measurements) {
            let values = family.iter().map(|measurement| measurement.figure.value).collect();
            let baseline = Baseline { subjects: digest_subjects(family), values };
            self.0.insert(family[0].family.clone(), baseline);
        }
    }

    /// Returns the recorded value for each measurement. Fails unless the families whose names
    /// contain `filter` are the same as in the record, with the same environments and figures.
    pub(crate) fn values_for(
        &self,
        filter: &str,
        measurements: &[Measurement],
    ) -> Result<Vec<f64>, BoxError> {
        let mut values = Vec::new();
        let mut misfits = Vec::new();
        for family in families(measurements) {
            let name = &family[0].family;
            match self.0.get(name) {
                Some(baseline) if baseline.fits(family) => values.extend(&baseline.values),
                Some(_) => misfits.push(format!("{name} has other environments or figures")),
                None => misfits.push(format!("{name} is not recorded")),
            }
        }
        for name in self.0.keys().filter(|name| name.contains(filter)) {
            if !measurements.iter().any(|measurement| measurement.family == *name) {
                misfits.push(format!("{name} no longer exists"));
            }
        }
        if misfits.is_empty() {
            return Ok(values);
        }
        let advice = "See \"Renewing the record\" in tests/comparison/README.md.";
        let misfits = misfits.join("\n  ");
        Err(format!("the record does not fit this run:\n  {misfits}\n{advice}").into())
    }
}

impl Baseline {
    fn fits(&self, family: &[Measurement]) -> bool {
        self.subjects == digest_subjects(family) && self.values.len() == family.len()
    }
}

/// Splits the measurements into one slice for each family.
fn families(measurements: &[Measurement]) -> impl Iterator<Item = &[Measurement]> {
    measurements.chunk_by(|one, next| one.family == next.family)
}

fn digest_subjects(family: &[Measurement]) -> u64 {
    family.iter().flat_map(Measurement::subject).fold(0, digest)
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADING}")?;
        for (name, Baseline { subjects, values }) in &self.0 {
            write!(f, "{name}\t{subjects:016x}")?;
            values.iter().try_for_each(|value| write!(f, "\t{value:.1}"))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

impl FromStr for Record {
    type Err = BoxError;

    fn from_str(text: &str) -> Result<Self, BoxError> {
        let parse = |line| parse_line(line).ok_or_else(|| format!("a damaged line: '{line}'"));
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Ok(Self(lines.map(parse).collect::<Result<_, _>>()?))
    }
}

fn parse_line(line: &str) -> Option<(String, Baseline)> {
    let mut fields = line.split('\t');
    let name = fields.next()?.to_owned();
    let subjects = u64::from_str_radix(fields.next()?, 16).ok()?;
    let values = fields.map(|value| value.parse().ok()).collect::<Option<_>>()?;
    Some((name, Baseline { subjects, values }))
}
