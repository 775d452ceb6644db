//! Arbitrary operations on fetch session caches: a cache matches its reference model, and a cache
//! that reads only changed partitions gives the same responses as a cache that reads all
//! partitions.
#![no_main]
#![allow(dead_code, reason = "the modules of the model tests have more than is used here")]

use libfuzzer_sys::fuzz_target;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

#[path = "../../tests/fetch/model/mod.rs"]
mod model;

/// The number of input bytes per operation.
const BYTES_PER_OPERATION: usize = 4;

// The first byte selects the comparison, the next two the cache config, and each further chunk one
// operation. So mutations that cut, copy or splice bytes do the same to the operations.
fuzz_target!(|input: &[u8]| {
    let [comparison, a, b, rest @ ..] = input else { return };
    let chunks = rest.chunks(BYTES_PER_OPERATION);
    let result = if comparison % 3 == 0 {
        let cache_params = generate(&model::operation::cache_params(), &[*a, *b]);
        let strategy = model::operation::timed_operation();
        let operations: Vec<_> = chunks.map(|chunk| generate(&strategy, chunk)).collect();
        model::differential::run_and_compare(&cache_params, &operations)
            .map_err(|error| error.to_string())
    } else {
        let topics = if comparison % 3 == 1 {
            model::tracking::FEW_TOPICS
        } else {
            model::tracking::TOPICS.len()
        };
        let strategy = model::tracking::fetcher::timed_operation(topics);
        let operations: Vec<_> = chunks.map(|chunk| generate(&strategy, chunk)).collect();
        model::tracking::CachePair::new(None).run(&operations)
    };
    if let Err(difference) = result {
        panic!("{difference}");
    }
});

/// Generates a value from a proptest strategy, seeded with these bytes.
fn generate<S: Strategy>(strategy: &S, bytes: &[u8]) -> S::Value {
    let mut seed = [0; 32];
    seed[..bytes.len()].copy_from_slice(bytes);
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
    let mut runner = TestRunner::new_with_rng(Config::default(), random);
    strategy.new_tree(&mut runner).unwrap().current()
}
