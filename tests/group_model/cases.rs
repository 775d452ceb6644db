//! The number of test cases per property.

use proptest::test_runner::Config;

/// The given number of cases, unless `PROPTEST_CASES` is set. Failures are printed, not persisted.
pub(crate) fn cases(cases: u32) -> Config {
    let requested = std::env::var("PROPTEST_CASES").ok();
    let cases = requested.and_then(|it| it.parse().ok()).unwrap_or(cases);
    Config { failure_persistence: None, ..Config::with_cases(cases) }
}
