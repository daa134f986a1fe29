//! Recognizes a table that may have a row per minute and a column per key, by its first keys.

use crate::replay::clock::Time;
use crate::replay::minutes::Form;

/// The headings, in lower case, below which even numbers with any label are times, such as `slot1`.
const TIME_HEADINGS: [&str; 7] =
    ["time", "_time", "timestamp", "ts", "datetime", "minute", "minutes"];
/// Further words for time. They can also stand for something else, as `m` does above `machine1`.
const SHORT_TIME_WORDS: [&str; 4] = ["elapsed", "min", "m", "t"];

/// Returns whether the first two supposed keys, below this heading, may really be minutes. `form`
/// is that of the other headings.
pub(super) fn may_be_minutes(heading: &str, [first, second]: [&str; 2], form: &Form) -> bool {
    let Form::Number(label) = form else { return false };
    let heading = heading.to_lowercase();
    let is_time = Form::of(first).is_some()
        && (Time::find_in_key(first).is_some() || TIME_HEADINGS.contains(&&*heading));
    let is_below_time_word = is_time_word(&heading) && count_in(first).is_some();

    // R puts an `X` before each heading that starts with a digit.
    let are_names = !(label.is_empty() || label == "x" || is_time_word(label));
    let step = count_in(first).zip(count_in(second)).map(|(one, next)| one.abs_diff(next));
    // The rows `1` and `2` below `tenant1,tenant2` count minutes, and `0` and `60` count seconds.
    let are_counting = matches!(step, Some(1 | 60)) && !heading.ends_with("id");
    is_time || is_below_time_word || (are_names && are_counting)
}

/// `text` is in lower case.
fn is_time_word(text: &str) -> bool {
    let word = text.trim_matches(|symbol: char| !symbol.is_alphabetic());
    TIME_HEADINGS.contains(&word) || SHORT_TIME_WORDS.contains(&word)
}

/// Returns the number of a key that may be a minute, such as `7`, `7.0`, `t-7` or `9h07`. Other
/// keys that end with a number, such as `user7` and `10.0.0.7`, have none.
fn count_in(key: &str) -> Option<u64> {
    let (label, number) = key.split_at(key.find(|symbol: char| symbol.is_ascii_digit())?);
    if !matches!(label, "" | "-") && !is_time_word(&label.to_lowercase()) {
        return None;
    }
    match number.split_once(['h', '.', ',', '_']) {
        None => number.parse().ok(),
        Some((whole, "0")) => whole.parse().ok(),
        Some((hour, minute)) if minute.len() == 2 => {
            Some(60 * u64::from(hour.parse::<u8>().ok()?) + u64::from(minute.parse::<u8>().ok()?))
        }
        Some(_) => None,
    }
}
