//! The results of a run, and the lines in which they are printed.

use std::fmt;
use std::str::FromStr;

use n_and_i::BoxError;

/// A named number. Its name tells whether it is a [share](Share) of the work, a
/// [penalty](Figure::penalty), or neither.
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) value: f64,
}

impl Figure {
    pub(crate) fn new(name: impl Into<String>, value: impl Into<f64>) -> Self {
        Self { name: name.into(), value: value.into() }
    }

    /// Returns a penalty of -100 points for each of `pauses`, where 1.0 is the harm of one pause of
    /// the whole group for one interval.
    ///
    /// As a share of a run of five minutes, such a pause would be under two points, and would pass.
    /// A penalty does not shrink with the length of the run. It is negative, so that the greater
    /// value is the better one, as with a share.
    pub(crate) fn penalty(name: &str, pauses: f64) -> Self {
        // A subtraction, because the negation of zero would print as -0.0.
        Self::new(format!("penalty for {name}"), 0.0 - 100.0 * pauses)
    }

    /// Returns whether the figure is a share or a penalty. Moves and times are only printed.
    pub(crate) fn is_judged(&self) -> bool {
        self.name.starts_with('%') || self.name.starts_with("penalty")
    }
}

/// Counts how much of some work got done.
#[derive(Default)]
pub(crate) struct Share {
    done: u32,
    total: u32,
}

impl Share {
    pub(crate) fn record(&mut self, is_done: bool) {
        self.done += u32::from(is_done);
        self.total += 1;
    }

    pub(crate) fn figure(&self, name: &str) -> Figure {
        let percent = 100.0 * f64::from(self.done) / f64::from(self.total.max(1));
        Figure::new(format!("% {name}"), percent)
    }
}

/// One figure of one environment. Its text is a line of tab-separated values.
pub(crate) struct Measurement {
    pub(crate) family: String,
    pub(crate) figure: Figure,
    pub(crate) environment: String,
}

impl Measurement {
    /// Returns what was measured, without the result.
    pub(crate) fn subject(&self) -> [&str; 3] {
        [&self.family, &self.figure.name, &self.environment]
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [family, name, environment] = self.subject();
        write!(f, "{family}\t{name}\t{:.1}\t{environment}", self.figure.value)
    }
}

impl FromStr for Measurement {
    type Err = BoxError;

    fn from_str(line: &str) -> Result<Self, BoxError> {
        let fields: Vec<&str> = line.split('\t').collect();
        let [family, name, value, environment] = fields[..] else {
            return Err(format!("a measurement has four fields, unlike '{line}'").into());
        };
        let figure = Figure::new(name, value.parse::<f64>()?);
        Ok(Self { family: family.to_owned(), figure, environment: environment.to_owned() })
    }
}
