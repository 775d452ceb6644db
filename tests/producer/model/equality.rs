//! The state and its model agree, step by step (PS-19).

use super::driver::{Driver, Step, StepOutcome, run};
use super::operation::{operations, verify};
use super::oracle::Outcome;
use crate::seed::cases;
use kafka_coordination::producer::{
    BatchWindow, Guard, ProducerAppendError, ProducerVerdict, VerificationError,
};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{TestCaseResult, TestRunner};
use std::collections::BTreeSet;

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn ps_19_the_state_equals_a_model_of_the_whole_history(
        verify in verify(),
        operations in operations(80),
    ) {
        run(verify, &operations, compare)?;
    }
}

pub(crate) fn compare(driver: &mut Driver, step: &Step) -> TestCaseResult {
    match &step.outcome {
        StepOutcome::Appended { pushes, .. } => {
            for push in pushes {
                prop_assert_eq!(outcome_of(push.verdict), push.expected, "{:?}", push);
            }
        }
        StepOutcome::Verified { response, expected, .. } => {
            let response = response.map(|guard| guard.map(Guard::number));
            prop_assert_eq!(&response.map_err(|error: VerificationError| error.code()), expected);
        }
        StepOutcome::Expired { .. } | StepOutcome::Snapshot(_) | StepOutcome::Other => {}
    }
    let (oracle, state) = (&driver.oracle, &step.after);
    let ids: Vec<_> = state.producers.iter().map(|it| it.producer_id).collect();
    prop_assert_eq!(ids, oracle.producers());
    for producer in &state.producers {
        let known = oracle.producer_state(producer.producer_id).unwrap();
        let entry = &producer.entry;
        prop_assert_eq!(entry.epoch(), known.epoch);
        prop_assert_eq!(entry.coordinator_epoch(), known.coordinator_epoch);
        prop_assert_eq!(entry.last_timestamp().as_millis(), known.timestamp);
        prop_assert_eq!(entry.current_transaction(), known.open);
        let window: BatchWindow = known.batches.iter().map(|it| it.2).collect();
        prop_assert_eq!(*entry.window(), window);
    }
    let ongoing: Vec<_> =
        { state.ongoing.iter() }.map(|it| (it.first_offset, it.producer_id)).collect();
    prop_assert_eq!(ongoing, oracle.ongoing());
    let unreplicated: Vec<_> = { state.unreplicated.iter() }
        .map(|it| (it.first_offset, it.producer_id, it.last_offset))
        .collect();
    prop_assert_eq!(unreplicated, oracle.unreplicated());
    let pending: Vec<_> = { state.verifications.iter() }
        .map(|(producer, it)| {
            let bump = it.supports_epoch_bump();
            (*producer, it.guard().number(), it.lowest_sequence(), it.epoch(), bump)
        })
        .collect();
    let expected: Vec<_> = { oracle.pending.iter() }
        .map(|(producer, it)| (*producer, it.guard, it.lowest, it.epoch, it.bump))
        .collect();
    prop_assert_eq!(pending, expected);
    prop_assert_eq!(state.end_offset, oracle.end);
    for (number, &(completed, last_stable_offset)) in driver.index.iter().enumerate() {
        let (ended, offset) = oracle.index_entry(number);
        prop_assert_eq!(completed.first_offset, ended.first);
        prop_assert_eq!(completed.producer_id, ended.producer);
        prop_assert_eq!(Some(completed.last_offset), ended.marker);
        prop_assert_eq!(completed.is_aborted, ended.is_aborted);
        prop_assert_eq!(last_stable_offset, offset);
    }
    Ok(())
}

fn outcome_of(verdict: Result<ProducerVerdict, ProducerAppendError>) -> Outcome {
    match verdict {
        Ok(ProducerVerdict::New | ProducerVerdict::NoProducer) => Outcome::New,
        Ok(ProducerVerdict::Duplicate(it)) => {
            Outcome::Duplicate(it.first_offset(), it.last_offset, it.timestamp.as_millis())
        }
        Err(error) => Outcome::Rejected(error.code()),
    }
}

/// Without this, the state and the model could agree only because both reject everything.
#[test]
fn the_operations_reach_every_outcome() {
    const RUNS: usize = 2_000;
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeSet::new();
    for _ in 0..RUNS {
        let lists = (verify(), operations(80)).new_tree(&mut runner);
        let (verify, operations) = lists.unwrap().current();
        run(verify, &operations, |driver, step| {
            if let StepOutcome::Appended { pushes, .. } = &step.outcome {
                seen.extend(pushes.iter().map(|push| match push.verdict {
                    Ok(ProducerVerdict::Duplicate(_)) => "duplicate".to_owned(),
                    Ok(_) => "new".to_owned(),
                    Err(error) => { format!("{error:?}") }.split(' ').next().unwrap().to_owned(),
                }));
            }
            if let StepOutcome::Expired { removed: 1.. } = step.outcome {
                seen.insert("expired".to_owned());
            }
            if driver.index.len() > 3 {
                seen.insert("several ended".to_owned());
            }
            if step.after.unconfirmed.len() > 1 {
                seen.insert("several unconfirmed".to_owned());
            }
            Ok(())
        })
        .unwrap();
        let wanted = [
            "new",
            "duplicate",
            "Sequence",
            "MarkerFromClient",
            "StaleEpoch",
            "LateMarker",
            "OutOfOrder",
            "EpochStart",
            "ProducerStart",
            "AboveTentative",
            "Unverified",
            "OutsideTransaction",
            "EpochInTransaction",
            "CoordinatorFenced",
            "expired",
            "several ended",
            "several unconfirmed",
        ];
        if wanted.iter().all(|&outcome| seen.contains(outcome)) {
            return;
        }
    }
    panic!("only {seen:?}");
}
