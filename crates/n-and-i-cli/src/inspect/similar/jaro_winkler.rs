//! The Jaro-Winkler similarity, in linear time.
//!
//! The usual algorithm searches half of one text for each character of the other. That is quadratic,
//! and the length of a group's name has no limit.

use std::collections::{BTreeMap, VecDeque};

/// The Jaro similarity above which a common prefix earns a bonus.
const BONUS_THRESHOLD: f64 = 0.7;
/// The share of the remaining distance that each character of the common prefix removes.
const BONUS: f64 = 0.1;
const MAX_PREFIX: usize = 4;

/// Returns the similarity of two texts, from 0 to 1. It is 0 if either is empty.
#[expect(clippy::cast_precision_loss, reason = "no name has 2^52 characters")]
pub(super) fn jaro_winkler<T: Ord>(left: &[T], right: &[T]) -> f64 {
    let (left_matches, mut right_matches) = match_characters(left, right);
    if left_matches.is_empty() {
        return 0.0;
    }
    right_matches.sort_unstable();
    let pairs = left_matches.iter().zip(&right_matches);
    let transpositions = pairs.filter(|&(&one, &other)| left[one] != right[other]).count() / 2;

    let matches = left_matches.len() as f64;
    let in_order = (matches - transpositions as f64) / matches;
    let jaro = (matches / left.len() as f64 + matches / right.len() as f64 + in_order) / 3.0;
    if jaro <= BONUS_THRESHOLD {
        return jaro;
    }
    let prefix = left.iter().zip(right).take(MAX_PREFIX).take_while(|(one, other)| one == other);
    jaro + BONUS * prefix.count() as f64 * (1.0 - jaro)
}

/// Matches each character of `left` with the first equal, unmatched character of `right` that is
/// near enough. Returns the positions of the matches in both texts.
fn match_characters<T: Ord>(left: &[T], right: &[T]) -> (Vec<usize>, Vec<usize>) {
    let reach = (left.len().max(right.len()) / 2).saturating_sub(1);
    let mut unmatched: BTreeMap<&T, VecDeque<usize>> = BTreeMap::new();
    for (position, character) in right.iter().enumerate() {
        unmatched.entry(character).or_default().push_back(position);
    }

    let mut left_matches = Vec::new();
    let mut right_matches = Vec::new();
    for (position, character) in left.iter().enumerate() {
        let Some(candidates) = unmatched.get_mut(character) else { continue };
        // A candidate that is too far behind this character is too far behind all later ones.
        while candidates.front().is_some_and(|&candidate| candidate + reach < position) {
            candidates.pop_front();
        }
        if candidates.front().is_some_and(|&candidate| candidate <= position + reach) {
            left_matches.push(position);
            right_matches.extend(candidates.pop_front());
        }
    }
    (left_matches, right_matches)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Ordering;

    use super::*;

    #[test]
    fn short_texts_get_the_similarity_of_the_usual_algorithm() {
        // The digits of a number in base 3, so that characters repeat.
        let text = |mut number: usize| {
            let mut characters = Vec::new();
            while number > 0 {
                characters.push(['a', 'b', 'é'][number % 3]);
                number /= 3;
            }
            characters
        };
        for left in (1..243).map(text) {
            for right in (1..20_000).step_by(199).chain(1..27).map(text) {
                let expected = strsim::generic_jaro_winkler(&left, &right);
                assert!(
                    (jaro_winkler(&left, &right) - expected).abs() < 1e-12,
                    "{left:?} {right:?}"
                );
            }
        }
    }

    /// A character that counts how often it is compared.
    struct Counted<'a>(usize, &'a Cell<usize>);

    impl Ord for Counted<'_> {
        fn cmp(&self, other: &Self) -> Ordering {
            self.1.set(self.1.get() + 1);
            self.0.cmp(&other.0)
        }
    }

    impl PartialOrd for Counted<'_> {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    impl PartialEq for Counted<'_> {
        fn eq(&self, other: &Self) -> bool {
            self.cmp(other).is_eq()
        }
    }

    impl Eq for Counted<'_> {}

    #[test]
    fn ten_times_the_length_takes_ten_times_the_comparisons() {
        let [short, long] = [1_000, 10_000].map(|length| {
            let comparisons = Cell::new(0);
            let text: Vec<_> = (0..length).map(|index| Counted(index % 26, &comparisons)).collect();
            jaro_winkler(&text, &text[1..]);
            comparisons.get()
        });
        assert!(long <= 11 * short, "{short} and {long} comparisons");
    }
}
