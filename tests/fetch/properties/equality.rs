//! The cache and its reference model agree after each step.

use crate::model::differential::{counts_of, run_and_compare};
use crate::model::driver::run;
use crate::model::operation::{operations, setup};
use crate::seed::cases;
use kafka_coordination::fetch::{CacheStats, ChangeTracking};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

proptest! {
    #![proptest_config(cases(120))]

    #[test]
    fn a_cache_matches_the_reference_model(setup in setup(), operations in operations(60)) {
        run_and_compare(&setup, &operations)?;
    }
}

/// Without this, the cache and the model could agree only because nothing happens in either.
#[test]
fn the_operations_reach_every_outcome() {
    const RUNS: usize = 1000;
    let mut runner = TestRunner::deterministic();
    let mut most = [0; 10];
    for _ in 0..RUNS {
        let lists = (setup(), operations(60)).new_tree(&mut runner);
        let (setup, operations) = lists.unwrap().current();
        let mut last = CacheStats::default();
        run(&setup, ChangeTracking::Off, &operations, |driver, _| {
            last = driver.cache.stats();
            Ok(())
        })
        .unwrap();
        for (most, count) in most.iter_mut().zip(counts_of(&last).all()) {
            *most = count.max(*most);
        }
        if most.iter().all(|&most| most > 0) {
            return;
        }
    }
    panic!("the most of each count in {RUNS} lists: {most:?}");
}
