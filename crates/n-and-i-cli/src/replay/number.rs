//! Loads, with a decimal point or comma, and optional thousands separators.

const THOUSANDS_SEPARATORS: [char; 7] = ['.', ',', ' ', '\'', '\u{a0}', '\u{202f}', '’'];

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

/// Returns whether a cell is a number with either decimal mark.
pub(super) fn is_number(cell: &str) -> bool {
    ['.', ','].into_iter().any(|mark| parse_with(cell, mark).is_some())
}

/// Parses a load. An empty cell is zero, and so is `\N`, which is how databases export `NULL`.
///
/// `find_mark` returns the file's decimal mark, if the file shows it. It is called only for a cell
/// that has a point or a comma.
pub(super) fn parse(cell: &str, find_mark: impl FnOnce() -> Option<char>) -> Result<f64, String> {
    if let Ok(count) = cell.parse::<u32>() {
        return Ok(count.into());
    }
    if matches!(cell, "" | "\\N") {
        return Ok(0.0);
    }
    let known_mark = if cell.contains(['.', ',']) { find_mark() } else { Some('.') };
    let mark = known_mark.unwrap_or('.');
    match parse_with(cell, mark) {
        Some(_) if known_mark.is_none() => {
            Err("whose separator may mark thousands or decimals: save the file without thousands \
             separators, and with more or fewer than three decimal places"
                .to_owned())
        }
        Some(load) if (0.0..=1e30).contains(&load) => Ok(load),
        _ => Err(format!("which must be a number from 0 to 1e30, such as 12 or 0{mark}5")),
    }
}

fn parse_with(cell: &str, mark: char) -> Option<f64> {
    let (whole, fraction) = cell.split_at(cell.find(mark).unwrap_or(cell.len()));
    if let Some((first, rest)) = whole.split_once(THOUSANDS_SEPARATORS) {
        let is_thousands =
            |group: &str| group.len() == 3 && group.bytes().all(|byte| byte.is_ascii_digit());
        let is_grouped = (1..=3).contains(&first.len())
            && !first.starts_with('0')
            && rest.split(THOUSANDS_SEPARATORS).all(is_thousands);
        if !is_grouped {
            return None;
        }
    } else if mark == '.' {
        return cell.parse().ok();
    }
    (whole.replace(THOUSANDS_SEPARATORS, "") + &fraction.replace(mark, ".")).parse().ok()
}
