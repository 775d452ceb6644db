//! Simulates whole clusters on the `broker` module, with a virtual clock, network and disks.
//!
//! Three to five brokers follow a model of Kafka's [`controller`], and serve [`clients`] under the
//! faults of a [`scenario`]. The [`checker`] has the invariants. A seed determines the whole run.
//!
//! `Produce`, `Fetch`, `ListOffsets` and the APIs of share groups cross the network as bytes
//! ([`protocol`]), and brokers serve them with `wire::dispatch`, as the example broker does.
//!
//! | variable | effect |
//! | --- | --- |
//! | `CLUSTER_SEEDS=1000` | runs that many seeds |
//! | `CLUSTER_SECONDS=3600` | runs seeds for that long |
//! | `CLUSTER_WORKLOAD=Compaction` | skips the seeds that pick another [`Workload`] |
//! | `CLUSTER_SEED=17` | runs that seed and prints its trace; with `CLUSTER_MESSAGES=1` every message too |
//! | `PROPTEST_RNG_SEED` | determines the first seed |

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test fails by panicking, and its numbers are small"
)]

mod broker;
mod checker;
mod clients;
mod committed_log;
mod contents;
mod controller;
mod coverage;
#[path = "../support/events.rs"]
mod events;
mod fault_injector;
#[allow(dead_code, reason = "other simulations use the rest")]
#[path = "../support/idempotent_producer.rs"]
mod idempotent_producer;
mod network;
mod protocol;
mod scenario;
#[path = "../support/seed.rs"]
mod seed;
mod share_ledger;
mod simulation;
mod storage;

use broker::BUGS;
use coverage::Coverage;
use kafka_coordination::SeededRandom;
use scenario::{Rng, ScenarioConfig, Workload};
use simulation::run;
use std::time::{Duration, Instant};
use tracing::Level;

/// The default seed count, unless an environment variable overrides it.
const SEEDS: u64 = 8;
/// A seed count that reaches every rare state (see [`coverage`]); fewer seeds may not.
const SEEDS_FOR_FULL_COVERAGE: u64 = 2_000;
/// The seed count within which each injected bug (see [`BUGS`]) has to violate an invariant.
const SEEDS_TO_DETECT_BUG: u64 = 2_000;

fn env_number(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name} is not a number: {value}")))
}

#[test]
fn clusters_keep_their_invariants() {
    if let Some(seed) = env_number("CLUSTER_SEED") {
        let level = env_number("CLUSTER_MESSAGES").map_or(Level::DEBUG, |_| Level::TRACE);
        let trace =
            tracing_subscriber::fmt().without_time().with_max_level(level).with_test_writer();
        tracing::subscriber::with_default(trace.finish(), || run(seed, None, None));
        // The subscriber of the trace hides the crate's warnings from the check.
        return assert_eq!(run(seed, None, None).violation, None);
    }
    let end = env_number("CLUSTER_SECONDS").map(|it| Instant::now() + Duration::from_secs(it));
    let count = env_number("CLUSTER_SEEDS")
        .unwrap_or_else(|| end.map_or_else(|| seed::scaled(SEEDS), |_| 1 << 24));
    let (mut coverage, mut runs, mut events, mut failed) = (Coverage::new(), 0, 0, Vec::new());
    let workload = std::env::var("CLUSTER_WORKLOAD").ok();
    let is_selected = |seed: &u64| {
        let picked = ScenarioConfig::new(None, &mut Rng(SeededRandom::new(*seed))).workload;
        workload.as_ref().is_none_or(|name| *name == format!("{picked:?}"))
    };
    for seed in seed::exact_seeds(count)
        .filter(is_selected)
        .take_while(|_| end.is_none_or(|end| Instant::now() < end))
    {
        let outcome = run(seed, None, None);
        coverage.add(&outcome.coverage);
        (runs, events) = (runs + 1, events + outcome.events);
        if let Some(violation) = outcome.violation {
            println!("CLUSTER_SEED={seed} fails: {violation:?}");
            failed.push(seed);
        }
    }
    println!("{runs} seeds, {events} events. The seeds that reached each rare state:\n{coverage}");
    assert!(runs > 0, "no seed has run");
    assert!(failed.is_empty(), "replay each with CLUSTER_SEED: {failed:?}");
    assert!(
        runs < SEEDS_FOR_FULL_COVERAGE || workload.is_some() || coverage.missing().is_empty(),
        "{:?}",
        coverage.missing()
    );
}

#[test]
fn a_seed_is_deterministic() {
    let run_once = || run(seed::seed(), Some(Workload::ShareGroups), None);
    assert_eq!(run_once(), run_once());
}

#[test]
#[ignore = "takes half a minute: `.ci/run cluster_simulation` runs it"]
fn each_rare_state_is_reached() {
    let mut coverage = Coverage::new();
    let last = (0..SEEDS_FOR_FULL_COVERAGE).find(|seed| {
        coverage.add(&run(*seed, None, None).coverage);
        coverage.missing().is_empty()
    });
    println!("the last rare state was reached by seed {last:?}");
    assert_eq!(coverage.missing(), []);
}

#[test]
#[ignore = "takes half a minute: `.ci/run cluster_simulation` runs it"]
fn each_injected_bug_is_detected() {
    for (bug, workload, invariants) in BUGS {
        let found = (0..SEEDS_TO_DETECT_BUG).find_map(|seed| {
            let violation = run(seed, Some(workload), Some(bug)).violation?;
            invariants.contains(&violation.invariant).then_some((seed, violation.invariant))
        });
        let (seed, invariant) = found.unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?} breaks {invariant:?} with seed {seed}");
        assert_eq!(run(seed, Some(workload), None).violation, None, "the seed fails without it");
    }
}
