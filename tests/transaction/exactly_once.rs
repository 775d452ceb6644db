//! Whatever fails, a `read_committed` consumer sees all records of a transaction or none.

use crate::seed::seeds;
use crate::world::{Fault, World};
use kafka_coordination::TransactionVersion;
use std::panic::catch_unwind;

/// The environment variable with the number of random runs.
const RUNS: &str = "TRANSACTION_SEEDS";

fn runs() -> u64 {
    std::env::var(RUNS).ok().and_then(|runs| runs.parse().ok()).unwrap_or(400)
}

fn run(seed: u64, version: TransactionVersion, fault: Fault) {
    let mut world = World::new(seed, version, fault);
    for _ in 0..400 {
        world.step();
    }
    world.drain_without_faults();
    world.check();
}

#[test]
fn transactions_are_atomic_whatever_fails() {
    for seed in seeds(runs()) {
        for version in [TransactionVersion::V0, TransactionVersion::V1, TransactionVersion::V2] {
            let result = catch_unwind(|| run(seed, version, Fault::None));
            assert!(result.is_ok(), "seed {seed}, transaction version {}", version.level());
        }
    }
}

#[test]
fn injected_bugs_are_detected() {
    std::panic::set_hook(Box::new(|_| {}));
    for fault in [Fault::LeaderlessIsDeleted, Fault::LateMarkers, Fault::LostCompletion] {
        let found = (0..200)
            .find(|&seed| catch_unwind(|| run(seed, TransactionVersion::V2, fault)).is_err());
        assert!(found.is_some(), "{fault:?} is not found");
    }
}
