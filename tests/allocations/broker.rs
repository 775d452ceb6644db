//! The `broker` layer adds no allocation to those of the state machines.

use crate::allocations;
use crate::steady_state::{
    commit_on_broker_layer, commit_on_state_machines, produce_on_broker_layer,
    produce_on_state_machines,
};

/// Returns the allocation count of 100 steps after 10 warm-up steps, and the final log end offset.
fn measure_steady_state(mut step: impl FnMut() -> i64) -> (u64, i64) {
    let mut steps = |count| (0..count).fold(0, |_, _| step());
    let mut end_offset = steps(10);
    (allocations(|| end_offset = steps(100)), end_offset)
}

#[test]
fn a_steady_produce_allocates_nothing() {
    assert_eq!(measure_steady_state(produce_on_state_machines(3)), (0, 330));
    assert_eq!(measure_steady_state(produce_on_broker_layer(3)), (0, 330));
}

#[test]
fn the_broker_layer_adds_no_allocation_to_a_steady_commit() {
    // The `broker` layer encodes each batch. The baseline, which calls the state machine directly,
    // encodes none.
    let (baseline, broker_layer) = (
        measure_steady_state(commit_on_state_machines(|_| {})),
        measure_steady_state(commit_on_broker_layer()),
    );
    assert_eq!(broker_layer.1, baseline.1);
    assert!(broker_layer.0 <= baseline.0, "{} allocations against {}", broker_layer.0, baseline.0);
}
