//! Reads and orders headings that number the minutes, such as `7`, `minute 7`, `t-7`, `1h7m` or a
//! Unix time.

use crate::duration;
use crate::replay::clock::DAY;
use crate::replay::minutes::{MINUTE, Minute, whole_minutes};

/// A heading that ends with a number or a duration.
pub(super) struct Number<'a> {
    /// The text before the number and its sign.
    pub(super) label: &'a str,
    /// For a duration, this is in minutes.
    value: f64,
    is_duration: bool,
}

impl<'a> Number<'a> {
    pub(super) fn parse(heading: &'a str) -> Option<Self> {
        let (start, digits) = heading.split_at(heading.find(|next: char| next.is_ascii_digit())?);
        // The `-` of `minute-7` is a hyphen, whereas that of `minute -7` and `t-7` is a sign.
        let takes_sign = |label: &&str| matches!(*label, "" | "t" | "T") || label.ends_with(' ');
        let label = start.strip_suffix(['-', '+']).filter(takes_sign).unwrap_or(start);
        let sign = if &start[label.len()..] == "-" { -1.0 } else { 1.0 };
        let (size, is_duration) = match digits.parse::<f64>() {
            Ok(number) => (number, false),
            Err(_) => (duration::parse(digits)?.as_secs_f64() / 60.0, true),
        };
        size.is_finite().then_some(Self { label, value: sign * size, is_duration })
    }

    fn is_bare(&self) -> bool {
        self.label.is_empty() && !self.is_duration
    }

    /// If this is a Unix time, returns how many of its units make a minute.
    fn unix_minute(&self) -> Option<f64> {
        let mut units = [1.0, 1e3, 1e6, 1e9].into_iter();
        let per_second = units.find(|units| (1e9..1e10).contains(&(self.value / units)))?;
        Some(60.0 * per_second)
    }
}

/// What a file's numbers count.
#[derive(Clone, Copy)]
enum Unit {
    Minutes,
    /// Each number may be a time without a colon, such as `0959` or `202701040959`. Within one
    /// hundred, such numbers also count minutes.
    Clock,
    /// Seconds or less. This many make a minute.
    Shorter(f64),
    /// The numbers have fractions, as a spreadsheet's days do. Each column counts as one minute.
    Unknown,
}

impl Unit {
    fn of(numbers: &[(usize, Number<'_>)]) -> Self {
        let mut all = numbers.iter().map(|(_, number)| number);
        if let Some(per_minute) = numbers[0].1.unix_minute() {
            Self::Shorter(per_minute)
        } else if all.clone().all(|number| number.is_bare() && number.value % 60.0 == 0.0) {
            Self::Shorter(60.0)
        } else if all.clone().any(|number| !number.is_duration && number.value.fract() != 0.0) {
            Self::Unknown
        } else if all
            .all(|number| !number.is_duration && number.value >= 0.0 && number.value % 100.0 < 60.0)
        {
            Self::Clock
        } else {
            Self::Minutes
        }
    }

    fn seconds_of(self, number: &Number<'_>) -> i64 {
        match self {
            Self::Minutes | Self::Clock | Self::Unknown => round(number.value * 60.0),
            Self::Shorter(per_minute) => round(number.value / per_minute * 60.0),
        }
    }

    fn seconds_between(self, one: &Number<'_>, next: &Number<'_>) -> i64 {
        match self {
            Self::Clock => seconds_on_clock(round(one.value), round(next.value)),
            Self::Unknown => next.value.total_cmp(&one.value) as i64 * MINUTE,
            Self::Minutes | Self::Shorter(_) => self.seconds_of(next) - self.seconds_of(one),
        }
    }
}

/// Returns the time between two readings of a clock without a colon, which may start with a date.
fn seconds_on_clock(one: i64, next: i64) -> i64 {
    if one % 100 == 59 && next == 0 {
        return MINUTE;
    }
    let time_of_day = |reading: i64| (reading / 100 % 100 * 60 + reading % 100) * MINUTE;
    let (date, next_date) = (one / 10_000, next / 10_000);
    let is_next_month = next_date > date && date % 100 >= 28 && next_date % 100 == 1;
    let days = if is_next_month { 1 } else { next_date - date };
    days * DAY + time_of_day(next) - time_of_day(one)
}

/// Returns the columns in the order of their numbers. Fails if small numbers fall, because `3,2,1`
/// may count either minutes or minutes ago.
pub(super) fn order(headings: &[&str], columns: &[usize]) -> Result<Vec<Minute>, String> {
    let numbers = parse_in_order(headings, columns);
    let unit = Unit::of(&numbers);
    let (column, first) = &numbers[0];
    let mut at = unit.seconds_of(first);
    let mut minutes = vec![Minute { column: *column, at }];
    for ((previous, one), (column, next)) in numbers.iter().zip(&numbers[1..]) {
        let step = unit.seconds_between(one, next);
        if step < 0 {
            return Err(format!(
                "the heading \"{:.40}\" follows \"{:.40}\", so the earliest minute is unclear: \
                 put it first, and number the columns upwards",
                headings[*column], headings[*previous]
            ));
        }
        // Any gap of this length is refused later. The limit keeps the sum from overflowing.
        at += step.min(i64::from(i32::MAX));
        minutes.push(Minute { column: *column, at });
    }
    Ok(minutes)
}

/// Returns whether the headings could also be a key's loads, because they are plain numbers of
/// which too few are a minute apart.
pub(super) fn may_be_loads(headings: &[&str], columns: &[usize]) -> bool {
    if !are_plain(headings, columns) {
        return false;
    }
    let numbers = parse_in_order(headings, columns);
    let unit = Unit::of(&numbers);
    let steps = numbers.windows(2).map(|pair| unit.seconds_between(&pair[0].1, &pair[1].1));
    let ticks = steps.filter(|step| whole_minutes(step.abs()) == 1).count();
    matches!(unit, Unit::Unknown) || 2 * ticks < numbers.len()
}

/// Returns whether the headings are numbers without a label or a unit, and are not Unix times.
pub(super) fn are_plain(headings: &[&str], columns: &[usize]) -> bool {
    let is_plain = |number: Number<'_>| number.is_bare() && number.unix_minute().is_none();
    columns.iter().all(|&column| Number::parse(headings[column]).is_some_and(is_plain))
}

/// Returns whether both headings end with numbers that differ by one.
pub(super) fn are_consecutive(one: &str, other: &str) -> bool {
    let (Some(one), Some(other)) = (Number::parse(one), Number::parse(other)) else { return false };
    round(other.value - one.value).abs() == 1
}

/// Returns whether both cells are Unix times, exactly one minute apart.
pub(super) fn are_adjacent_unix_minutes(one: &str, other: &str) -> bool {
    let (Some(one), Some(other)) = (Number::parse(one), Number::parse(other)) else { return false };
    one.is_bare() && one.unix_minute() == Some((other.value - one.value).abs())
}

/// Returns each column with its number. They are sorted if the numbers show which minute is the
/// earliest, and otherwise stay in the order of the file.
fn parse_in_order<'a>(headings: &[&'a str], columns: &[usize]) -> Vec<(usize, Number<'a>)> {
    let parse = |&column: &usize| Some((column, Number::parse(headings[column])?));
    let mut numbers: Vec<_> = columns.iter().filter_map(parse).collect();
    let are_timestamps = numbers.iter().all(|(_, number)| number.value >= 1e9);
    let are_sorted_as_text = columns.is_sorted_by_key(|&column| headings[column]);
    if are_timestamps || are_sorted_as_text {
        numbers.sort_by(|(_, one), (_, other)| one.value.total_cmp(&other.value));
    }
    numbers
}

#[expect(clippy::cast_possible_truncation, reason = "the number is clamped")]
fn round(number: f64) -> i64 {
    number.clamp(-1e15, 1e15).round() as i64
}
