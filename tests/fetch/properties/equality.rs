//! The cache and its reference model agree after each step.

use crate::model::differential::{counters_of, run_and_compare};
use crate::model::driver::run;
use crate::model::operation::{cache_params, operations};
use crate::seed::cases;
use kafka_coordination::fetch::{CacheStats, ChangeTracking};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

proptest! {
    #![proptest_config(cases(120))]

    #[test]
    fn a_cache_matches_the_reference_model(
        cache_params in cache_params(),
        operations in operations(60),
    ) {
        run_and_compare(&cache_params, &operations)?;
    }
}

/// Without this, the cache and the model could agree only because nothing happens in either.
#[test]
fn the_operations_reach_every_outcome() {
    const RUNS: usize = 1000;
    let mut runner = TestRunner::deterministic();
    let mut max_counts = [0; 10];
    for _ in 0..RUNS {
        let input = (cache_params(), operations(60)).new_tree(&mut runner);
        let (cache_params, operations) = input.unwrap().current();
        let mut final_stats = CacheStats::default();
        run(&cache_params, ChangeTracking::Off, &operations, |driver, _| {
            final_stats = driver.cache.stats();
            Ok(())
        })
        .unwrap();
        for (max, count) in max_counts.iter_mut().zip(counters_of(&final_stats).all()) {
            *max = count.max(*max);
        }
        if max_counts.iter().all(|&max| max > 0) {
            return;
        }
    }
    panic!("the maximum of each counter in {RUNS} runs: {max_counts:?}");
}
