//! Shortens the tests that repeat one scenario for many phases or sizes.

/// Returns the first case and every `step`-th after it, or all cases with `SEARCHES=1`.
pub(crate) fn sample<T>(
    cases: impl IntoIterator<Item = T>,
    step: usize,
) -> impl Iterator<Item = T> {
    let is_search = std::env::var("SEARCHES").is_ok_and(|value| value == "1");
    cases.into_iter().step_by(if is_search { 1 } else { step })
}
