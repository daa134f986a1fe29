//! Families of similar environments, and how they are seeded and run.

use std::fmt::Debug;

use rand::{RngExt, SeedableRng};
pub(crate) use rand_xoshiro::Xoshiro256PlusPlus as Random;

use crate::measurement::{Figure, Measurement};
use crate::virtual_time;

/// Everything outside the library: servers, links, faults and callers. `Debug` describes it.
pub(crate) trait Environment: Debug {
    /// Runs workers in it. Returns the same figures in the same order with every library version.
    async fn run(self, random: Random) -> Vec<Figure>;
}

/// Environments that are judged together, by their mean.
pub(crate) struct Family<E> {
    name: String,
    size: u64,
    generate: Box<dyn Fn(&mut Random) -> E>,
}

impl<E> Family<E> {
    pub(crate) fn new(
        name: &str,
        size: u64,
        generate: impl Fn(&mut Random) -> E + 'static,
    ) -> Self {
        Self { name: name.to_owned(), size, generate: Box::new(generate) }
    }
}

/// Runs the families whose names contain `filter`, and prints one line for each measurement.
pub(crate) fn measure(families: &[Family<impl Environment>], seed: u64, filter: &str) {
    for family in families.iter().filter(|family| family.name.contains(filter)) {
        // Seed by name, so that neither a filter nor a new family changes the other families.
        let mut seeds = Random::seed_from_u64(digest(seed, &family.name));
        for number in 0..family.size {
            let mut random = Random::from_rng(&mut seeds);
            let environment = (family.generate)(&mut random);
            let description = format!("#{number} {environment:?}");
            for figure in virtual_time::block_on(environment.run(random)) {
                let family = family.name.clone();
                println!("{}", Measurement { family, figure, environment: description.clone() });
            }
        }
    }
}

/// Mixes `text` into a hash. Unlike the standard library's hashers, this gives the same result with
/// every compiler.
pub(crate) fn digest(hash: u64, text: &str) -> u64 {
    text.bytes().fold(hash, |hash, byte| hash.wrapping_mul(31).wrapping_add(u64::from(byte)))
}

pub(crate) fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}
