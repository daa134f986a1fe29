//! Shortens the tests that repeat one scenario for many phases or sizes.

/// Returns the first case and every `step`-th after it, or all cases with `SEARCHES=1`.
pub(crate) fn sample<T>(
    cases: impl IntoIterator<Item = T>,
    step: usize,
) -> impl Iterator<Item = T> {
    cases.into_iter().step_by(short_or_full(step, 1))
}

/// Returns `short`, or `full` with `SEARCHES=1`.
pub(crate) fn short_or_full<T>(short: T, full: T) -> T {
    let is_search = std::env::var("SEARCHES").is_ok_and(|value| value == "1");
    if is_search { full } else { short }
}
