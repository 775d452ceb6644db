//! Invariant PS-19: `ProducerStates` and its reference model agree after each step. A transaction
//! is unconfirmed between its marker and `confirm_completed` (Kafka's `completeTxn`).

use super::driver::{StepOutcome, run};
use super::operation::{operations, verify_mode};
use crate::seed::cases;
use kafka_coordination::producer::{
    CompletedTransaction, Content, MarkerKind, ProducerBatch, ProducerVerdict,
};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use std::collections::BTreeSet;

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn ps_19_the_state_equals_a_model_of_the_whole_history(
        verify in verify_mode(),
        operations in operations(80),
    ) {
        let driver = run(verify, &operations, |driver, _| {
            driver.checked.compare();
            Ok(())
        })?;
        let confirmed = &driver.transaction_index;
        let expected = transaction_index(&driver.log);
        prop_assert_eq!(confirmed, &expected[..confirmed.len()]);
        prop_assert_eq!(confirmed.len() + driver.checked.reference.unconfirmed.len(), expected.len());
    }
}

/// Each transaction that ends in a log, with the last stable offset directly after its marker.
fn transaction_index(log: &[ProducerBatch]) -> Vec<(CompletedTransaction, i64)> {
    let (mut open, mut index) = (Vec::<&ProducerBatch>::new(), Vec::new());
    for batch in log {
        let &ProducerBatch { producer_id, base_offset, content, .. } = batch;
        match (content, open.iter().position(|it| it.producer_id == producer_id)) {
            (Content::Data { is_transactional: true, .. }, None) => open.push(batch),
            (Content::Marker(marker), Some(position)) => {
                let completed = CompletedTransaction {
                    producer_id,
                    first_offset: open.remove(position).base_offset,
                    last_offset: base_offset,
                    is_aborted: marker.kind == MarkerKind::Abort,
                };
                index.push((completed, open.first().map_or(base_offset + 1, |it| it.base_offset)));
            }
            _ => {}
        }
    }
    index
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
