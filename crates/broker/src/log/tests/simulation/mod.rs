//! The broker that ships, stepped on one thread, on a disk that fails.
//!
//! A seed picks a single node, or two members with two log directories each, and their [`steps`]. The
//! test is their controller, their transaction coordinator, their scheduler and their clients.
//!
//! 1. A start succeeds after any fault, with no file repaired. A refused start has changed no file.
//! 2. A kill loses no batch. A power failure loses none below the stored recovery point, and none
//!    after a clean shutdown. It loses none that a single node with its defaults has acknowledged,
//!    or has let a consumer read. Its requests are pipelined, and share their fsyncs.
//! 3. A log is a prefix of what was written, less what retention and compaction may remove. A
//!    replica in the ISR has all committed records.
//! 4. Once a record is appended after a truncation, no removed batch, epoch or producer returns.
//! 5. A follower skips no batch of its leader, catches up, and then has the same history.
//! 6. Producers, epochs, the last stable offset and the indexes are those of that history.
//! 7. Each key has its latest committed value, and `read_committed` gets no aborted record.
//! 8. A retry is a duplicate. No producer id is issued twice. A refused append never appears.
//! 9. A confirmed `DeleteRecords` holds. A recreated topic has nothing of the old one.
//! 10. Beside `.kafka_cleanshutdown` there is nothing to repair. A failed disk never gets that file.
//! 11. Only a fault fails an operation, and a flush leaves no temporary file.
//! 12. An elected replica, also one outside the ISR, has each live record that Kafka's would have.
//! 13. Invariants 6 and 7 may fail while a log needs a refetch, which ends unless there is a fault.
//! 14. A single node refuses each append after its disk has failed.
//! 15. A wait for an fsync ends with it. If it fails, the error leaves the batch's outcome open.
//!
//! The simulation has no coordinators, never assigns a partition to a broker again, and restarts
//! the machine after a failed fsync. Names are lost out of order only in a run's last compaction.
//! It loses no entry of `log-start-offset-checkpoint` or `caught-up-checkpoint` on purpose, and
//! lets a tombstone or a marker go at any time; the tests of compaction check
//! `delete.retention.ms`. It creates a compacted topic again once deleted keys may have returned as
//! in Kafka: after an unclean election that loses committed records, or a copy of a log that is
//! given up. A seed takes 0.13 s of processor time at `opt-level=1`, and twice that without.
//!
//! `STORAGE_SEEDS` is the number of runs. `STORAGE_SEED` replays one, and prints its trace.

mod clients;
mod cluster;
pub(crate) mod history;
mod node;
mod refetch;
mod replica;
mod restarts;
mod steps;
mod waits;
mod world;

use super::seed::{seeds, storage_seeds};
use crate::log::shared_sync::RESPONDS_EARLY;
use crate::storage::disk::injection::Fault;
use crate::sync::lock;
use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Mutex;
use std::{env, thread};
use steps::{Plan, Step};
use world::run;

const STEPS: usize = 200;

/// Runs one pair of seeds in `one_in` on all cores, and reports the failures by the start of their
/// messages. A pair has a single node and a cluster.
fn run_seeds(one_in: u64, run: impl Fn(u64) -> Result<(), String> + Sync) {
    let all = storage_seeds(16);
    let seeds = all.clone().filter(|seed| ((seed - all.start) / 2).is_multiple_of(one_in));
    let (seeds, failures) = (Mutex::new(seeds), Mutex::new(BTreeMap::new()));
    let next = || lock(&seeds).next();
    let work = || {
        while let Some(seed) = next() {
            if let Err(message) = run(seed) {
                let kind = message.split([':', '\n']).next().unwrap().to_owned();
                lock(&failures).entry(kind).or_insert((message, Vec::new())).1.push(seed);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(work);
        }
    });
    let describe = |(message, seeds): &(String, Vec<u64>)| {
        format!("STORAGE_SEED in {:?} ({}): {message}", &seeds[..seeds.len().min(8)], seeds.len())
    };
    let report: Vec<_> = lock(&failures).values().map(describe).collect();
    assert!(report.is_empty(), "{}", report.join("\n"));
}

/// Returns whether a process was killed by a [`Fault::Kill`].
fn check(plan: &Plan) -> Result<bool, String> {
    let is_replay = env::var_os("STORAGE_SEED").is_some();
    let (trace, result) = run(plan, is_replay);
    if is_replay && result.is_err() {
        println!("{}", trace.join("\n"));
    }
    result
}

/// Also removes those that would be scheduled during a task.
fn remove_faults(steps: &mut Vec<Step>) {
    steps.retain(|step| !matches!(step, Step::Fault { .. }));
    for step in steps {
        if let Step::Background { meanwhile, .. } = step {
            remove_faults(meanwhile);
        }
    }
}

#[test]
fn the_invariants_hold_through_random_faults() {
    run_seeds(1, |seed| check(&Plan::new(seed, STEPS)).map(drop));
}

/// Each run is repeated for each operation of a few steps, once its logs have some segments.
#[test]
fn the_invariants_hold_through_a_power_failure_at_each_operation() {
    run_seeds(500, |seed| {
        let mut plan = Plan::new(seed, 50);
        remove_faults(&mut plan.steps);
        plan.power_failure_percent = 100;
        let is_killed_after = |after| {
            let (mut plan, at) = (plan.clone(), plan.steps.len() - 6);
            plan.steps.insert(at, Step::Fault { node: 0, fault: Fault::Kill, after, count: 1 });
            check(&plan)
        };
        // The loop below would never end.
        if is_killed_after(usize::MAX)? {
            return Err("another fault kills a process".to_owned());
        }
        let mut operations = 0;
        while is_killed_after(operations)? {
            operations += 1;
        }
        Ok(())
    });
}

#[test]
fn a_response_before_the_fsync_of_its_batch_is_found() {
    RESPONDS_EARLY.set(true);
    let mut plans = (0..200).map(|seed| Plan::new(seed, STEPS)).filter(|it| it.flushes_appends);
    let failure = plans.find_map(|plan| run(&plan, false).1.err());
    RESPONDS_EARLY.set(false);
    assert!(failure.as_ref().is_some_and(|it| it.starts_with("2, ")), "{failure:?}");
}

#[test]
fn a_seed_gives_the_same_trace_twice() {
    for seed in seeds(4) {
        let [first, second] = [(); 2].map(|()| run(&Plan::new(seed, STEPS), true).0);
        assert!(first.len() > STEPS && first.len() == second.len(), "seed {seed}");
        for (first, second) in first.iter().zip(&second) {
            assert_eq!(first, second, "seed {seed}");
        }
    }
}
