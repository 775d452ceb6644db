//! Deterministic simulation of a metadata quorum, with a virtual clock, network and disk, and fault
//! injection.
//!
//! Each seed determines one run. After every event the invariants of [`safety`],
//! [`replica_invariants`], [`limits`] and [`damage`] are checked. After the faults end, the cluster
//! has to make progress within a time limit; if it is in one of the known [`stuck`] states, an
//! [`operator`] repairs it first. All seeds together have to hit every coverage point in [`coverage`].
//!
//! In a second mode the faults do not end. A healthy majority then has to make [`progress`] despite
//! [`lasting_faults`] of the other nodes, and without an operator.
//!
//! - `SIMULATION_SEEDS=100000` runs this many seeds instead of the default.
//! - `SIMULATION_FIRST_SEED=5000` starts at that seed. The default is derived from
//!   `PROPTEST_RNG_SEED`, or is 0.
//! - `SIMULATION_SEED=17` runs only that seed and prints its trace.
//!
//! A failing seed does not end the test: each is printed when it fails, and the first is reported
//! in detail at the end.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a test program, which fails by panicking"
)]

mod buggy_replica;
mod cases;
mod clients;
mod cluster;
mod coverage;
mod damage;
mod disk;
mod event;
mod fault_injection;
mod host;
mod in_flight;
mod injected_bug;
mod inputs;
mod lasting_faults;
mod limits;
mod message;
mod network;
mod node;
mod operator;
mod prediction;
mod progress;
mod replica_invariants;
mod rng;
mod safety;
mod scenario_config;
mod scripted;
#[path = "../support/seed.rs"]
mod seed;
mod silent_nodes;
mod stuck;
mod transitions;
mod writes;

use cluster::{Cluster, Report};
use coverage::Coverage;
use injected_bug::InjectedBug;
use lasting_faults::FaultKind;
use progress::Progress;
use rand::seq::SliceRandom;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The default number of seeds.
const DEFAULT_SEEDS: u64 = if cfg!(debug_assertions) { 40 } else { 2_000 };

/// The number of seeds that reach full coverage; fewer may not.
const SEEDS_FOR_FULL_COVERAGE: u64 = 2_000;

/// At most this many of 1,000 clusters may need a repair by an operator. About 7 do; the bound is
/// over three standard deviations above that, for a sample of [`SEEDS_FOR_FULL_COVERAGE`] seeds.
const MAX_STUCK_PER_THOUSAND: u64 = 14;

/// Percentiles of the election time and their upper bounds: the milliseconds from the end of the
/// faults until a cluster that needs no repair has a leader. The measured values are about 1,500
/// and 3,800.
const ELECTION_PERCENTILES: [(usize, i64); 2] = [(90, 2_200), (99, 5_000)];

/// The number of seeds within which an injected bug must be detected.
const MAX_SEEDS_PER_BUG: u64 = 2_000;

/// The number of trace lines that a failure shows.
const TRACE_LINES: usize = 80;

fn env_number(variable: &str) -> Option<u64> {
    let string = std::env::var(variable).ok()?;
    Some(string.parse().unwrap_or_else(|_| panic!("{variable} is not a number: {string}")))
}

/// The seeds to run: as many as `SIMULATION_SEEDS` says, or else `default_count`.
fn seeds_to_run(default_count: u64) -> Range<u64> {
    let count = env_number("SIMULATION_SEEDS").unwrap_or(default_count);
    let first =
        env_number("SIMULATION_FIRST_SEED").unwrap_or_else(|| seed::exact_seeds(count).start);
    first..first + count
}

/// One seed for each kind of lasting faults. A run with fewer cases draws its kinds anew each time.
fn seeds_of_lasting_faults() -> Vec<u64> {
    let kinds = FaultKind::ALL.len() as u64;
    let mut seeds: Vec<_> = seeds_to_run(kinds).collect();
    if env_number("SIMULATION_SEEDS").is_none() {
        seeds.shuffle(&mut rand::rng());
        seeds.truncate(usize::try_from(seed::scaled(kinds)).expect("a small number"));
    }
    seeds
}

fn catch_panic<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(String::from("panicked")))
}

/// Runs a seed. Returns its failure or its results, and the trace.
fn run(seed: u64, bug: Option<InjectedBug>, is_traced: bool) -> (Result<Report, String>, String) {
    let mut cluster = Cluster::new(seed, bug, is_traced);
    let result = catch_panic(|| cluster.run());
    let trace = cluster.trace();
    (result.map(|()| cluster.into_report()), trace)
}

/// Runs a seed with lasting faults. Returns the violated invariant or the progress, and the trace.
fn run_with_lasting_faults(seed: u64, is_traced: bool) -> (Result<Progress, String>, String) {
    let mut cluster = Cluster::for_lasting_faults(seed, is_traced);
    let result = catch_panic(|| cluster.run_with_lasting_faults(FaultKind::of(seed)));
    (result, cluster.trace())
}

/// The seeds of a test that have failed, with their errors.
#[derive(Default)]
struct Failures(Vec<(u64, String)>);

impl Failures {
    fn add(&mut self, seed: u64, failure: String) {
        let summary = failure.lines().next().unwrap_or_default();
        eprintln!("simulation: seed {seed} fails: {summary}");
        self.0.push((seed, failure));
    }

    /// Reports the first failure: the error, the end of the trace, and the command that prints the
    /// whole trace. Equal seeds give equal runs, so the trace is made on demand.
    fn assert_none(&self, test: &str, trace: impl FnOnce(u64) -> String) {
        let Some((seed, failure)) = self.0.first() else { return };
        let trace = trace(*seed);
        let lines: Vec<_> = trace.lines().collect();
        let last = lines[lines.len().saturating_sub(TRACE_LINES)..].join("\n");
        let seeds: Vec<_> = self.0.iter().map(|(seed, _)| seed).collect();
        panic!(
            "{last}\nseed {seed}: {failure}\nto see all of it: SIMULATION_SEED={seed} cargo test --release --test simulation {test} -- --nocapture\nall seeds that fail: {seeds:?}"
        );
    }
}

#[test]
fn clusters_keep_their_invariants() {
    if let Some(seed) = env_number("SIMULATION_SEED") {
        let (result, trace) = run(seed, None, true);
        eprintln!("{trace}");
        if let Err(failure) = result {
            panic!("seed {seed}: {failure}");
        }
        return;
    }
    let Range { start: first, end } = seeds_to_run(seed::scaled(DEFAULT_SEEDS));
    let seeds = end - first;
    let (mut commits, mut stuck, mut recovery_ms) = (0, 0, 0);
    let mut coverage = Coverage::default();
    let mut election_times_ms = Vec::new();
    let mut failures = Failures::default();
    for seed in first..end {
        match run(seed, None, false).0 {
            Ok(report) => {
                commits += report.commits;
                stuck += u64::from(report.is_stuck);
                if !report.is_stuck {
                    recovery_ms = recovery_ms.max(report.recovery_ms);
                    election_times_ms.extend(report.election_ms);
                }
                coverage.add(report.coverage);
            }
            Err(failure) => failures.add(seed, failure),
        }
    }
    failures.assert_none("clusters_keep", |seed| run(seed, None, true).1);
    eprintln!(
        "simulation: {seeds} seeds, {commits} records committed, {stuck} needed an operator, {recovery_ms} ms to recover at most"
    );
    for (point, hits) in coverage.all() {
        eprintln!("simulation: {hits:>9} {point}");
    }
    assert!(commits > seeds, "too few records were committed");
    // Fewer seeds are too small a sample for percentages.
    if seeds >= SEEDS_FOR_FULL_COVERAGE {
        check_election_times(election_times_ms);
        assert!(
            stuck * 1_000 <= seeds * MAX_STUCK_PER_THOUSAND,
            "{stuck} of {seeds} clusters were stuck"
        );
        // This checks the simulation, not the crate: other seeds may miss the rarest cases.
        let missed = coverage.missed();
        assert!(first != 0 || missed.is_empty(), "no seed covers {missed:#?}");
    }
}

fn check_election_times(mut election_times_ms: Vec<i64>) {
    election_times_ms.sort_unstable();
    for (percent, bound) in ELECTION_PERCENTILES {
        let time = election_times_ms[election_times_ms.len() * percent / 100];
        eprintln!("simulation: {percent} % of the clusters have a leader after {time} ms");
        assert!(time <= bound, "{percent} % of the elections take up to {time} ms, not {bound}");
    }
}

#[test]
fn clusters_commit_while_faults_last() {
    if let Some(seed) = env_number("SIMULATION_SEED") {
        let (result, trace) = run_with_lasting_faults(seed, true);
        eprintln!("{trace}{result:?}");
        return assert_eq!(result.and_then(|it| it.check(FaultKind::of(seed))), Ok(()));
    }
    let mut by_kind: BTreeMap<FaultKind, Vec<Progress>> = BTreeMap::new();
    let mut failures = Failures::default();
    for seed in seeds_of_lasting_faults() {
        let kind = FaultKind::of(seed);
        let result = run_with_lasting_faults(seed, false).0.and_then(|progress| {
            let result = progress.check(kind);
            by_kind.entry(kind).or_default().push(progress);
            result
        });
        if let Err(failure) = result {
            failures.add(seed, format!("{kind:?}: {failure}"));
        }
    }
    for (kind, runs) in &by_kind {
        eprintln!("simulation: {kind:?}: {}", progress::summary(*kind, runs));
    }
    failures.assert_none("clusters_commit", |seed| run_with_lasting_faults(seed, true).1);
}

#[test]
fn equal_seeds_give_equal_runs() {
    for seed in [3, 4] {
        let [first, second] = [(); 2].map(|()| {
            let mut cluster = Cluster::new(seed, None, true);
            cluster.run().expect("no invariant is violated");
            cluster.trace()
        });
        assert!(first == second, "seed {seed} is not deterministic");
    }
}

/// Asserts that some seed detects the injected `bug`; otherwise the simulation would miss a similar
/// bug in the crate. A debug build is slow, so it starts at `known_seed`, which is known to detect
/// the bug.
fn assert_detects(bug: InjectedBug, known_seed: u64) {
    let first = if cfg!(debug_assertions) { known_seed } else { 0 };
    let mut seeds = (first..MAX_SEEDS_PER_BUG).chain(0..first);
    let found =
        seeds.find_map(|seed| run(seed, Some(bug), false).0.err().map(|failure| (seed, failure)));
    let Some((seed, failure)) = found else {
        panic!("{bug:?} is not found in {MAX_SEEDS_PER_BUG} seeds");
    };
    let summary: String = failure.chars().take(200).collect();
    eprintln!("simulation: {bug:?} is found by seed {seed}: {summary}");
}

macro_rules! bug_detection_tests {
    ($($name:ident: $bug:ident at $seed:literal,)*) => {
        $(
            #[test]
            fn $name() {
                assert_detects(InjectedBug::$bug, $seed);
            }
        )*
    };
}

bug_detection_tests! {
    finds_a_vote_that_is_not_persisted: VoteNotPersisted at 1,
    finds_an_acknowledgement_before_flush: SkipsFlush at 4,
    finds_a_skipped_truncation: SkipsTruncation at 6,
    finds_voters_that_are_stale_after_a_restart: StaleVoters at 83,
    finds_a_log_that_loses_its_last_batch: LosesLastBatch at 83,
    finds_a_snapshot_that_is_not_installed: SnapshotKeepsLog at 0,
    finds_votes_that_are_always_granted: AlwaysGrantsVotes at 6,
    finds_votes_that_are_granted_to_shorter_logs: GrantsToShorterLogs at 40,
    finds_a_vote_that_counts_twice: CountsVotesTwice at 34,
    finds_a_vote_of_an_earlier_epoch_that_counts: CountsOldVotes at 18,
    finds_a_leader_that_reuses_its_epoch_after_a_restart: ReusesEpochAfterRestart at 11,
    finds_a_high_watermark_above_the_committed_offset: InflatesHighWatermark at 6,
    finds_an_inflated_fetch_offset: InflatesFetchOffset at 4,
    finds_an_observer_counted_for_the_high_watermark: CountsObserverFetches at 12,
    finds_a_fetch_counted_despite_another_directory_id: IgnoresDirectoryId at 56,
    finds_a_commit_before_the_leaders_epoch_is_committed: CommitsEarlierEpochs at 4,
    finds_a_truncation_of_committed_records: TruncatesCommitted at 104,
    finds_a_delivery_of_uncommitted_records: DeliversUncommitted at 4,
    finds_an_accepted_stale_fetch_response: AcceptsStaleRecords at 482,
    finds_control_records_skipped_after_a_truncation: SkipsReplacedControlRecords at 42,
    finds_a_change_of_two_voters_at_once: TwoVotersAtOnce at 15,
    finds_a_removed_leader_that_does_not_resign: RemovedLeaderKeepsLeading at 21,
}
