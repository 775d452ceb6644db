//! Invariant PS-19: `ProducerStates` and its reference model agree after each step. A transaction
//! is unconfirmed between its marker and `confirm_completed` (Kafka's `completeTxn`).

use super::driver::{Driver, Step, StepOutcome, run};
use super::operation::{operations, verify_mode};
use super::reference::Outcome;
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
        verify in verify_mode(),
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
    let (model, state) = (&driver.model, &step.after);
    let producer_ids: Vec<_> = state.producers.iter().map(|it| it.producer_id).collect();
    prop_assert_eq!(producer_ids, model.producers());
    for producer in &state.producers {
        let expected_state = model.producer_state(producer.producer_id).unwrap();
        let entry = &producer.entry;
        prop_assert_eq!(entry.epoch(), expected_state.epoch);
        prop_assert_eq!(entry.coordinator_epoch(), expected_state.coordinator_epoch);
        prop_assert_eq!(entry.last_timestamp().as_millis(), expected_state.timestamp);
        prop_assert_eq!(entry.current_transaction(), expected_state.current_txn_first_offset);
        let window: BatchWindow = expected_state.batches.iter().map(|it| it.2).collect();
        prop_assert_eq!(*entry.window(), window);
    }
    let ongoing: Vec<_> =
        { state.ongoing.iter() }.map(|it| (it.first_offset, it.producer_id)).collect();
    prop_assert_eq!(ongoing, model.ongoing());
    let unreplicated: Vec<_> = { state.unreplicated.iter() }
        .map(|it| (it.first_offset, it.producer_id, it.last_offset))
        .collect();
    prop_assert_eq!(unreplicated, model.unreplicated());
    let pending: Vec<_> = { state.verifications.iter() }
        .map(|(producer, it)| {
            let supports_bump = it.supports_epoch_bump();
            (*producer, it.guard().number(), it.lowest_sequence(), it.epoch(), supports_bump)
        })
        .collect();
    let expected: Vec<_> = { model.pending_verifications.iter() }
        .map(|(producer, it)| {
            (*producer, it.guard, it.lowest_sequence, it.epoch, it.supports_epoch_bump)
        })
        .collect();
    prop_assert_eq!(pending, expected);
    prop_assert_eq!(state.end_offset, model.end_offset);
    for (position, &(completed, last_stable_offset)) in driver.transaction_index.iter().enumerate()
    {
        let (expected_transaction, offset) = model.index_entry(position);
        prop_assert_eq!(completed.first_offset, expected_transaction.first_offset);
        prop_assert_eq!(completed.producer_id, expected_transaction.producer);
        prop_assert_eq!(Some(completed.last_offset), expected_transaction.marker_offset);
        prop_assert_eq!(completed.is_aborted, expected_transaction.is_aborted);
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
        let input = (verify_mode(), operations(80)).new_tree(&mut runner);
        let (verify, operations) = input.unwrap().current();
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
            if driver.transaction_index.len() > 3 {
                seen.insert("several completed".to_owned());
            }
            if step.after.unconfirmed.len() > 1 {
                seen.insert("several unconfirmed".to_owned());
            }
            Ok(())
        })
        .unwrap();
        let expected_outcomes = [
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
            "several completed",
            "several unconfirmed",
        ];
        if expected_outcomes.iter().all(|&outcome| seen.contains(outcome)) {
            return;
        }
    }
    panic!("only {seen:?}");
}
