//! Under any failure, a `read_committed` consumer sees all records of a transaction or none.

use crate::seed::{exact_seeds, scaled};
use crate::simulation::{Bug, Simulation};
use kafka_coordination::TransactionVersion;
use std::panic::catch_unwind;

/// The environment variable with the number of random runs.
const RUNS_VARIABLE: &str = "TRANSACTION_SEEDS";

fn runs() -> u64 {
    let requested = std::env::var(RUNS_VARIABLE).ok().and_then(|runs| runs.parse().ok());
    requested.unwrap_or_else(|| scaled(400))
}

fn run(seed: u64, version: TransactionVersion, bug: Bug) {
    let mut simulation = Simulation::new(seed, version, bug);
    for _ in 0..400 {
        simulation.step();
    }
    simulation.drain_without_faults();
    simulation.check();
}

#[test]
fn transactions_are_atomic_under_any_failure() {
    for seed in exact_seeds(runs()) {
        for version in [TransactionVersion::V0, TransactionVersion::V1, TransactionVersion::V2] {
            let result = catch_unwind(|| run(seed, version, Bug::None));
            assert!(result.is_ok(), "seed {seed}, transaction version {}", version.level());
        }
    }
}

#[test]
fn injected_bugs_are_detected() {
    for bug in [
        Bug::LeaderlessPartitionIsTreatedAsDeleted,
        Bug::LateMarkersAreAccepted,
        Bug::CompleteRecordResultIsLost,
    ] {
        let found =
            (0..200).find(|&seed| catch_unwind(|| run(seed, TransactionVersion::V2, bug)).is_err());
        assert!(found.is_some(), "{bug:?} is not found");
    }
}
