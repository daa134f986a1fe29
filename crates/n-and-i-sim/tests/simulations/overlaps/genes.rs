//! The random choices behind a case, which the search can change a little at a time.

use rand::{Rng, RngExt as _};

/// Enough for the largest group.
const COUNT: usize = 500;

/// Numbers from 0 to 1, each of which decides one choice.
///
/// A case reads a gene for each choice, even if it has no use for the result. Otherwise a change of
/// one gene would shift the meaning of all later ones, and give a wholly different case.
#[derive(Clone)]
pub(super) struct Genes {
    values: Vec<f64>,
    /// How many of them a case has read.
    used: usize,
}

impl Genes {
    pub(super) fn random(random: &mut impl Rng) -> Self {
        Self { values: (0..COUNT).map(|_| random.random()).collect(), used: 0 }
    }

    /// Returns an unread copy in which a few of the used genes have moved, by much or by little.
    pub(super) fn mutated(&self, random: &mut impl Rng) -> Self {
        let mut values = self.values.clone();
        let reach = [0.5, 0.5, 0.05, 0.01][random.random_range(0..4)];
        for _ in 0..random.random_range(1..=8) {
            // The first genes decide about the step and the rival, so change them more often.
            let limit = random.random_range(1..=self.used);
            let value = &mut values[random.random_range(0..limit)];
            *value = (*value + 1.0 + random.random_range(-reach..reach)) % 1.0;
        }
        Self { values, used: 0 }
    }

    pub(super) fn between(&mut self, low: f64, high: f64) -> f64 {
        let value = self.values[self.used];
        self.used += 1;
        low + (high - low) * value
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "rounds down")]
    pub(super) fn below(&mut self, count: u8) -> u8 {
        self.between(0.0, count.into()) as u8
    }

    /// Picks one of the items. List an item several times to make it more likely.
    pub(super) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[usize::from(self.below(items.len().try_into().unwrap()))]
    }
}
