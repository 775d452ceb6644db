//! The seeds and the number of cases of a run, for property tests and for tests that generate their
//! own random inputs.
//!
//! A property always runs all its cases, or as many as `PROPTEST_CASES` sets. Simulations and other
//! random tests run all of theirs only with `PROPTEST_RNG_SEED`, as in CI, so that the seed repeats a
//! failure. Without it, they run an eighth.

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

/// Returns how many of a test's `count` cases this run has.
pub(crate) fn scaled(count: u64) -> u64 {
    match Config::default().rng_seed {
        RngSeed::Fixed(_) => count,
        RngSeed::Random => count.div_ceil(8),
    }
}

/// Returns the seeds of a test with `count` cases.
pub(crate) fn seeds(count: u64) -> Range<u64> {
    exact_seeds(scaled(count))
}

/// Returns `count` seeds derived from the seed of this run: `0..count` for the seed 0. They are for a
/// property, for a count that the user has set, and for a test that must reach or find something.
pub(crate) fn exact_seeds(count: u64) -> Range<u64> {
    let first = seed().wrapping_mul(1 << 24) % (1 << 63);
    first..first + count
}

/// The seeds of a storage simulation: only `STORAGE_SEED`, or `STORAGE_SEEDS` many, or else those of
/// a test with `count` cases.
#[allow(clippy::expect_used, reason = "an invalid variable fails the test")]
pub(crate) fn storage_seeds(count: u64) -> Range<u64> {
    let variable = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect(name));
    let count = variable("STORAGE_SEEDS").unwrap_or_else(|| scaled(count));
    variable("STORAGE_SEED").map_or_else(|| exact_seeds(count), |seed| seed..seed + 1)
}

/// Returns the proptest config of a test with `count` cases, unless `PROPTEST_CASES` is set. Failures
/// are printed, not persisted.
pub(crate) fn cases(count: u32) -> Config {
    let requested = std::env::var("PROPTEST_CASES").ok().and_then(|it| it.parse().ok());
    let cases = requested.unwrap_or(count);
    // Without optimisation, the default generator takes a third of a property's time.
    let rng_algorithm = RngAlgorithm::XorShift;
    Config { failure_persistence: None, rng_algorithm, ..Config::with_cases(cases) }
}
