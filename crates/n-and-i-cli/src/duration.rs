//! Durations as users write them, such as `300ms` and `1h30m`.

use std::time::Duration;

use jiff::fmt::friendly::SpanPrinter;
use jiff::{Span, SpanRelativeTo};

/// Parses numbers with units, from the largest unit to the smallest. A day has 24 hours, and no
/// unit may be longer than a week. Only `0` needs no unit.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    let text = text.trim();
    if text == "0" {
        return Some(Duration::ZERO);
    }
    // jiff would take this for a decimal comma, and read `1,500ms` as 1.5 ms.
    if text.contains(',') {
        return None;
    }
    // jiff accepts days and weeks only in a `Span`, because their length depends on the calendar.
    let span: Span = text.parse().ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Formats a duration in a form that [`parse`] accepts, such as `5m` or `1h 30m`.
pub(crate) fn format(duration: Duration) -> String {
    SpanPrinter::new().unsigned_duration_to_string(&duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_durations_of_the_manual_and_the_help_have_their_values() {
        for (text, micros) in [
            ("0", 0),
            (" 0 ", 0),
            ("0s", 0),
            ("500us", 500),
            ("0.5ms", 500),
            ("10ms", 10_000),
            ("60ms", 60_000),
            ("100ms", 100_000),
            ("150ms", 150_000),
            ("300ms", 300_000),
            ("500ms", 500_000),
            ("1s", 1_000_000),
            ("1.5s", 1_500_000),
            ("2s", 2_000_000),
            ("3s", 3_000_000),
            ("5s", 5_000_000),
            ("5 s", 5_000_000),
            (" 5s\n", 5_000_000),
            ("10s", 10_000_000),
            ("20s", 20_000_000),
            ("30s", 30_000_000),
            ("1m", 60_000_000),
            ("2min", 120_000_000),
            ("5m", 300_000_000),
            ("1h30m", 5_400_000_000),
            ("1h 30m", 5_400_000_000),
            ("2h", 7_200_000_000),
            ("1d", 86_400_000_000),
            ("1w", 604_800_000_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_micros(micros)), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_negative_or_malformed_duration_is_refused() {
        let huge = "99999999999999999999s";
        for text in [
            "", "5", "s", "-5s", "5s ago", "1M", "1month", "1y", "30s1m", "1.5m30s", "1.5d",
            "1,500ms", huge,
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_duration_is_printed_with_the_units_that_users_write() {
        for text in ["0s", "300ms", "30s", "5m", "1h 30m"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
    }
}
