//! Numbers with a decimal point or comma, and optional thousands separators.

/// Returns the decimal mark (point or comma) that this cell must be using. Returns `None` if the
/// cell is a valid number with either mark, or with neither.
pub(super) fn decimal_mark(cell: &str) -> Option<char> {
    cell.find(['.', ','])?;
    match (parse_with(cell, '.'), parse_with(cell, ',')) {
        (Some(_), None) => Some('.'),
        (None, Some(_)) => Some(','),
        _ => None,
    }
}

/// Parses a load, given the file's decimal mark if that is known. An empty cell is zero.
pub(super) fn parse(cell: &str, mark: Option<char>) -> Result<f64, String> {
    if cell.is_empty() {
        return Ok(0.0);
    }
    let decimal = mark.unwrap_or('.');
    match parse_with(cell, decimal) {
        Some(_) if mark.is_none() && cell.contains(['.', ',']) => Err(
            "which is ambiguous, because the separator may mark thousands or decimals: save the \
             file without thousands separators, or with more or fewer than three decimal places"
                .to_owned(),
        ),
        Some(load) if (0.0..=1e30).contains(&load) => Ok(load),
        _ => Err(format!("must be a number from 0 to 1e30, such as 12 or 0{decimal}5")),
    }
}

fn parse_with(cell: &str, mark: char) -> Option<f64> {
    if let Ok(count) = cell.parse::<u32>() {
        return Some(count.into());
    }
    let (whole, fraction) =
        cell.split_once(mark).map_or((cell, None), |(whole, rest)| (whole, Some(rest)));
    let groups: Vec<&str> = whole.split(['.', ',', ' ', '\'', '\u{a0}', '\u{202f}', '’']).collect();
    let (first, rest) = groups.split_first()?;
    let is_grouped = (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && rest.iter().all(|group| group.len() == 3 && group.parse::<u16>().is_ok());
    if !rest.is_empty() && !is_grouped {
        return None;
    }
    let fraction = fraction.map(|digits| format!(".{digits}")).unwrap_or_default();
    (groups.concat() + &fraction).parse().ok()
}
