//! The seeds and the number of cases of a run. `PROPTEST_RNG_SEED` and `PROPTEST_CASES` set them
//! for property tests, and for tests that generate their own random inputs.

#![allow(dead_code, reason = "each test program uses a part of it")]

use core::ops::Range;
use proptest::test_runner::{Config, RngAlgorithm, RngSeed};

/// Returns the seed of this run: `PROPTEST_RNG_SEED`, or 0 if that is not set.
pub(crate) fn seed() -> u64 {
    match Config::default().rng_seed {
        RngSeed::Fixed(seed) => seed,
        RngSeed::Random => 0,
    }
}

/// Returns `count` seeds derived from the seed of this run: `0..count` for the seed 0.
pub(crate) fn seeds(count: u64) -> Range<u64> {
    let first = seed().wrapping_mul(1 << 24) % (1 << 63);
    first..first + count
}

/// The seeds of a storage simulation: only `STORAGE_SEED`, or `STORAGE_SEEDS` or else `count` many.
#[allow(clippy::expect_used, reason = "an invalid variable fails the test")]
pub(crate) fn storage_seeds(count: u64) -> Range<u64> {
    let variable = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect(name));
    let count = variable("STORAGE_SEEDS").unwrap_or(count);
    variable("STORAGE_SEED").map_or_else(|| seeds(count), |seed| seed..seed + 1)
}

/// Returns a proptest config with this number of cases, unless `PROPTEST_CASES` is set. Failures
/// are printed, not persisted.
pub(crate) fn cases(cases: u32) -> Config {
    let requested = std::env::var("PROPTEST_CASES").ok();
    let cases = requested.and_then(|it| it.parse().ok()).unwrap_or(cases);
    // Without optimisation, the default generator takes a third of a property's time.
    let rng_algorithm = RngAlgorithm::XorShift;
    Config { failure_persistence: None, rng_algorithm, ..Config::with_cases(cases) }
}
