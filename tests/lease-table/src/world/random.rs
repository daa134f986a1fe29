//! Seeds and random numbers.

/// Returns the last quarter of `count` seeds, and prints each. `SEARCHES=1` selects all of them,
/// `SCALE=n` n times as many as that, and `SEED=n` only one.
pub fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let last = count * number("SCALE").unwrap_or(1);
    let is_search = std::env::var("SEARCHES").is_ok_and(|value| value == "1");
    let first = if is_search || number("SCALE").is_some() { 1 } else { last - (last - 1) / 4 };
    let seeds = number("SEED").map_or(first..=last, |seed| seed..=seed);
    seeds.inspect(|seed| println!("SEED={seed}"))
}

/// The `SplitMix64` generator.
pub struct Random(pub u64);

impl Random {
    /// Returns any number.
    pub fn any(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`, or zero.
    pub fn below(&mut self, end: u64) -> u64 {
        self.any() % end.max(1)
    }

    /// Returns an index into this many items.
    pub fn index(&mut self, count: usize) -> usize {
        usize::try_from(self.below(count as u64)).unwrap()
    }

    /// Returns true with a probability of one in `count`.
    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// Returns one of the values.
    pub fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.index(values.len())]
    }
}
