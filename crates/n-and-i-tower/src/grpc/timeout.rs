//! Reads and writes `grpc-timeout`: a number of at most eight digits, followed by its unit.

use std::time::Duration;

use http::{HeaderMap, HeaderName};

const HEADER: HeaderName = HeaderName::from_static("grpc-timeout");
const MAX_NUMBER: u32 = 99_999_999;
const UNITS: [(char, Duration); 6] = [
    ('n', Duration::from_nanos(1)),
    ('u', Duration::from_micros(1)),
    ('m', Duration::from_millis(1)),
    ('S', Duration::from_secs(1)),
    ('M', Duration::from_secs(60)),
    ('H', Duration::from_secs(3600)),
];

/// Returns the caller's timeout. A malformed header yields `None`, and is left for the owner's
/// server to deal with.
pub(crate) fn read(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(HEADER)?.to_str().ok()?;
    let (digits, unit) =
        UNITS.iter().find_map(|&(letter, unit)| Some((text.strip_suffix(letter)?, unit)))?;
    let number: u32 = digits.parse().ok()?;
    if number <= MAX_NUMBER { Some(unit * number) } else { None }
}

/// Sets the timeout in the finest unit that fits. It is rounded up, so that the receiver does not
/// give up before the sender.
pub(crate) fn write(headers: &mut HeaderMap, timeout: Duration) {
    let text = UNITS.iter().find_map(|(letter, unit)| {
        let number = timeout.as_nanos().div_ceil(unit.as_nanos()).max(1);
        if number <= MAX_NUMBER.into() { Some(format!("{number}{letter}")) } else { None }
    });
    if let Some(value) = text.and_then(|text| text.try_into().ok()) {
        headers.insert(HEADER, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(text: &str) -> HeaderMap {
        HeaderMap::from_iter([(HEADER, text.try_into().unwrap())])
    }

    #[test]
    fn a_timeout_is_written_in_the_finest_unit_that_fits() {
        let cases =
            [("5m", "5000000n"), ("2M", "120000m"), ("0S", "1n"), ("99999999H", "99999999H")];
        for (received, sent) in cases {
            let mut headers = headers(received);
            let timeout = read(&headers).unwrap();
            write(&mut headers, timeout);
            assert_eq!(headers[HEADER], sent);
        }
    }

    #[test]
    fn a_malformed_timeout_is_ignored() {
        for text in ["", "S", "5", "5s", "-5S", "1.5S", "100000000n"] {
            assert_eq!(read(&headers(text)), None, "{text}");
        }
    }
}
