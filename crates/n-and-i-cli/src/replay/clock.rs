//! Reads and orders headings that contain a time of day.
//!
//! Dates have too many spellings to parse, and `1/2/2027` has two meanings. So each time is taken
//! to be on the day that puts it nearest to the previous column, and dates are only checked.

use std::collections::HashSet;

use crate::replay::minutes::{MINUTE, Minute, whole_minutes};

/// In seconds, like all times here.
const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;

/// A time of day within any text, such as `9:05 pm` or `2027-01-04T21:05:00+01:00`.
pub(super) struct Time<'a> {
    /// The text before the hour.
    date: &'a str,
    /// The seconds since midnight, in local time.
    local: i64,
    /// The seconds by which local time is ahead of UTC. They change with daylight saving time.
    offset: i64,
    has_am_or_pm: bool,
}

impl<'a> Time<'a> {
    /// Returns the first time in the text. After a date, it may have a point instead of a colon.
    pub(super) fn find(text: &'a str) -> Option<Self> {
        let around = |(at, _)| Self::around_separator(&text[..at], &text[at + 1..]);
        let follows_date =
            |time: &Self| time.date.ends_with(' ') && time.date.trim_end().ends_with(is_digit);
        let with_point = || text.match_indices('.').filter_map(around).find(follows_date);
        text.match_indices(':').find_map(around).or_else(with_point)
    }

    /// Like [`Self::find`], but for a key. Keys such as `org:1:10` and MAC addresses are no times.
    pub(super) fn find_in_key(key: &'a str) -> Option<Self> {
        let time = Self::find(key)?;
        let stands_alone = time.date.is_empty() || time.date.ends_with([' ', 'T']);
        // A timestamp has at most seconds and an offset.
        (stands_alone && key.matches(':').count() <= 3).then_some(time)
    }

    fn around_separator(before: &'a str, after: &str) -> Option<Self> {
        let date = before.trim_end_matches(is_digit);
        let mut hour = i64::from(before[date.len()..].parse::<u8>().ok()?);
        let (minute, rest) = two_digits(after)?;
        // Addresses such as `host1:22` and `10.0.0.1:22` are no times.
        let is_iso = date.strip_suffix(['T', 't']).is_some_and(|date| date.ends_with(is_digit));
        let is_in_name = date.ends_with(|last: char| last.is_ascii_alphabetic() || last == '.');
        if minute >= 60 || rest.starts_with(is_digit) || (is_in_name && !is_iso) {
            return None;
        }

        let second = rest.strip_prefix([':', '.']).and_then(two_digits).map(|(second, _)| second);
        let suffix = rest.trim_start_matches(|next: char| {
            is_digit(next) || next.is_whitespace() || matches!(next, ':' | '.')
        });
        // Only the start matters, and a cell can be very long.
        let suffix = suffix.chars().take(16).filter(|next| !next.is_whitespace() && *next != '.');
        let suffix = suffix.collect::<String>().to_ascii_lowercase();
        let has_am_or_pm = suffix.starts_with("am") || suffix.starts_with("pm");
        if has_am_or_pm {
            hour = hour % 12 + if suffix.starts_with("pm") { 12 } else { 0 };
        }
        // Only a full timestamp has an offset. In `09:00-09:01`, the minute's end follows instead.
        let is_timestamp = is_iso || (second.is_some() && date.rfind(is_digit).is_some());
        let offset = if is_timestamp { parse_offset(&suffix).unwrap_or(0) } else { 0 };
        // `-00:02:00` is two minutes ago.
        let sign = if matches!(date, "-" | "t-" | "T-") { -1 } else { 1 };
        let local = (sign * (hour * HOUR + minute * MINUTE + second.unwrap_or(0))).rem_euclid(DAY);
        Some(Self { date, local, offset, has_am_or_pm })
    }

    /// Returns whether the two times are about a minute apart, in either order.
    pub(super) fn is_next_to(&self, other: &Self) -> bool {
        whole_minutes(self.seconds_until(other, DAY).abs()) == 1
    }

    /// Returns the shortest way to `other`, forwards or backwards, on a clock with this period.
    fn seconds_until(&self, other: &Self, period: i64) -> i64 {
        let difference = (other.local - other.offset) - (self.local - self.offset);
        (difference + period / 2).rem_euclid(period) - period / 2
    }

    /// Returns whether the dates allow `later` to be that many seconds after this time.
    fn may_precede(&self, later: &Self, seconds: i64) -> bool {
        if !self.date.contains(is_digit) || !later.date.contains(is_digit) {
            return true;
        }
        let passes_midnight = self.local + seconds + (later.offset - self.offset) >= DAY;
        if !passes_midnight {
            return numbers_in(self.date).eq(numbers_in(later.date));
        }
        let mut parts = numbers_in(self.date).zip(numbers_in(later.date));
        parts.any(|(old, new)| new == old + 1 || (old >= 28 && new == 1))
    }
}

/// Returns the columns in the order of their times.
pub(super) fn order(headings: &[&str], columns: &[usize]) -> Result<Vec<Minute>, String> {
    let times: Vec<Time<'_>> =
        columns.iter().filter_map(|&column| Time::find(headings[column])).collect();
    let period = if is_twelve_hour_clock(&times) { DAY / 2 } else { DAY };
    let mut placed = Vec::with_capacity(times.len());
    let mut at = 0;
    let mut previous = &times[0];
    for (time, &column) in times.iter().zip(columns) {
        at += previous.seconds_until(time, period);
        placed.push((Minute { column, at }, time));
        previous = time;
    }
    placed.sort_by_key(|(minute, _)| minute.at);

    let do_dates_agree = placed.windows(2).all(|pair| {
        let ((one, earlier), (other, later)) = (pair[0], pair[1]);
        earlier.may_precede(later, other.at - one.at)
    });
    // The shuffled columns of one day can seem to span several days. But then no time repeats.
    let span = placed[placed.len() - 1].0.at - placed[0].0.at;
    let mut seen = HashSet::new();
    let is_shuffled = span >= DAY && times.iter().all(|time| seen.insert(time.local / MINUTE));
    if is_shuffled || !do_dates_agree {
        return Err("the order of the minutes is unclear: sort the columns, earliest first".into());
    }
    Ok(placed.into_iter().map(|(minute, _)| minute).collect())
}

/// Returns whether the times lack AM and PM, although they go from 12:59 to 1:00.
fn is_twelve_hour_clock(times: &[Time<'_>]) -> bool {
    let hour = |time: &Time<'_>| time.local / HOUR;
    times.iter().all(|time| !time.has_am_or_pm && (1..=12).contains(&hour(time)))
        && times.windows(2).any(|pair| hour(&pair[0]).abs_diff(hour(&pair[1])) == 11)
}

/// Parses an offset such as `+01`, `-03:30` or `gmt+0100` into seconds.
fn parse_offset(text: &str) -> Option<i64> {
    let text = text.trim_start_matches("gmt").trim_start_matches("utc");
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let (hours, rest) = two_digits(text.strip_prefix(['+', '-'])?)?;
    let (minutes, rest) = two_digits(rest.trim_start_matches(':')).unwrap_or((0, rest));
    // With seconds or a date, this is the end of a range.
    let is_range = rest.starts_with([':', '-', '/']);
    (!is_range).then_some(sign * (hours * HOUR + minutes * MINUTE))
}

/// Returns the last two digits of each number in a date, which suffice to compare two days. The
/// numbers are negative if the date is, as in the `-1 days +23:59:00` of pandas.
fn numbers_in(date: &str) -> impl Iterator<Item = i64> {
    let sign = if date.starts_with('-') { -1 } else { 1 };
    let numbers = date.split(|symbol| !is_digit(symbol)).filter_map(|digits| digits.parse().ok());
    numbers.map(move |number: i64| sign * (number % 100))
}

/// Splits two digits off the start of the text.
fn two_digits(text: &str) -> Option<(i64, &str)> {
    let (digits, rest) = text.split_at_checked(2)?;
    if digits.chars().all(is_digit) { Some((digits.parse().ok()?, rest)) } else { None }
}

fn is_digit(symbol: char) -> bool {
    symbol.is_ascii_digit()
}
