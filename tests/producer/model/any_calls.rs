//! All public calls of `ProducerStates`, in any order and with any arguments, have the results of
//! the reference model. After each call, so have all queries.

use super::checked::{Call, Checked};
use super::generator::Subject::{
    Append, AppendStep, Expiry, Replay, Reset, Snapshot, Transaction, Verification,
};
use super::generator::{Generator, Mix};
use super::reference::Settings;
use crate::seed::exact_seeds;

/// Prints how a run came about, if it fails.
struct Trace {
    seed: u64,
    settings: Settings,
    calls: Vec<Call>,
}

impl Drop for Trace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for call in &self.calls {
                eprintln!("{call:?}");
            }
            eprintln!("These calls came from seed {}, with {:?}", self.seed, self.settings);
        }
    }
}

fn run(runs: u64, calls: usize, mix: Mix) {
    for seed in exact_seeds(runs) {
        let mut generator = Generator::new(seed, mix);
        let mut trace = Trace { seed, settings: generator.settings(), calls: Vec::new() };
        let mut checked = Checked::new(trace.settings, 1);
        for index in 0..calls {
            trace.calls.push(generator.call(&checked));
            checked.call(&trace.calls[index]);
            checked.compare();
        }
    }
}

#[test]
fn any_calls_match_the_model() {
    let subjects = &[
        (Append, 6),
        (AppendStep, 6),
        (Verification, 2),
        (Transaction, 2),
        (Expiry, 3),
        (Snapshot, 2),
        (Replay, 2),
        (Reset, 1),
    ];
    run(80, 80, Mix { subjects, producers: 3, limits: &[1, 2, 3, u32::MAX] });
}

#[test]
fn appends_and_verifications_match_the_model() {
    let subjects =
        &[(Append, 10), (AppendStep, 6), (Verification, 5), (Transaction, 3), (Expiry, 1)];
    run(80, 60, Mix { subjects, producers: 2, limits: &[u32::MAX] });
}

#[test]
fn transactions_that_outlive_their_producer_match_the_model() {
    let subjects = &[(Append, 10), (Transaction, 5), (Expiry, 8), (Reset, 1)];
    run(60, 60, Mix { subjects, producers: 1, limits: &[u32::MAX] });
}

#[test]
fn evictions_match_the_model() {
    let subjects = &[(Append, 10), (AppendStep, 2), (Replay, 3), (Transaction, 3), (Expiry, 2)];
    run(60, 50, Mix { subjects, producers: 6, limits: &[1, 2, 3, 4] });
}

#[test]
fn many_producers_match_the_model() {
    let subjects = &[(Append, 80), (Transaction, 12), (Expiry, 6), (Reset, 1)];
    run(4, 200, Mix { subjects, producers: 50, limits: &[16, 32, 33] });
}

#[test]
fn replays_match_the_model() {
    let subjects = &[(Replay, 14), (Append, 3), (Transaction, 1), (Expiry, 4), (Reset, 3)];
    run(100, 60, Mix { subjects, producers: 4, limits: &[2, 3, u32::MAX] });
}

#[test]
fn recoveries_match_the_model() {
    let subjects =
        &[(Append, 6), (AppendStep, 2), (Transaction, 1), (Expiry, 1), (Snapshot, 5), (Reset, 4)];
    run(80, 40, Mix { subjects, producers: 3, limits: &[2, u32::MAX] });
}
