//! Choices that follow from a seed: the same on every machine and in every version of every library.
//!
//! This is a crate of its own so that the tests of a low crate need not build all that the library `tests` imports.

/// Returns the seed in `NORN_TEST_SEED`, or else `default`. The output of a failed test shows it.
pub fn choose_seed(default: u64) -> u64 {
    let seed = match std::env::var("NORN_TEST_SEED") {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("NORN_TEST_SEED: {text:?} is not a whole number")),
        Err(_) => default,
    };
    println!("NORN_TEST_SEED={seed}");
    seed
}

/// A SplitMix64 generator (Steele, Lea, Flood 2014).
pub struct RandomNumbers(u64);

impl RandomNumbers {
    /// Starts the sequence of a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `bound`, which is not 0.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.bits() % bound as u64) as usize
    }

    /// Returns a number of `from..to`, which is not empty.
    pub fn between(&mut self, from: i64, to: i64) -> i64 {
        from + self.below((to - from) as usize) as i64
    }

    /// Returns true in `percent` of 100 cases.
    pub fn percent(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    /// Returns a number of `0.0..1.0`.
    pub fn fraction(&mut self) -> f64 {
        (self.bits() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns one of several, which are not none.
    pub fn pick<'a, T: ?Sized>(&mut self, of: &[&'a T]) -> &'a T {
        of[self.below(of.len())]
    }
}
