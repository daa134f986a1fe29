//! Parsing of `--faults`.

use n_and_i_sim::{Fault, Faults};

/// Parsed faults and their source text.
#[derive(Clone, Debug)]
pub(super) struct FaultList {
    pub(super) text: String,
    pub(super) faults: Faults,
}

impl FaultList {
    /// Returns the default for `--faults`: none in a scenario with planned membership changes, and
    /// all otherwise.
    pub(super) fn usual(is_planned: bool) -> Self {
        let (text, faults) =
            if is_planned { ("none", Faults::none()) } else { ("all", Faults::all()) };
        Self { text: text.to_owned(), faults }
    }
}

/// Parses an optional `all` or `none`, followed by faults with optional rates.
pub(super) fn parse(text: &str) -> Result<FaultList, String> {
    let mut elements = text.split(',').map(str::trim).peekable();
    let mut faults = Faults::none();
    if elements.next_if_eq(&"all").is_some() {
        faults = Faults::all();
    } else {
        elements.next_if_eq(&"none");
    }
    for element in elements {
        let (name, rate) = match element.split_once('=') {
            Some((name, rate)) => (name, Some(rate)),
            None => (element, None),
        };
        let fault: Fault =
            name.parse().map_err(|error| format!("{error}; all or none can only come first"))?;
        let most = fault.greatest_rate();
        let rate = match rate {
            Some(rate) => {
                rate.parse().ok().filter(|rate| (0.0..=most).contains(rate)).ok_or_else(|| {
                    format!("the rate of {fault} is {rate:?}, must be from 0 to {most}")
                })?
            }
            None => fault.usual_rate(),
        };
        faults = faults.with(fault, rate);
    }
    Ok(FaultList { text: text.to_owned(), faults })
}
