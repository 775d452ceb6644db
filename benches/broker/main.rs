//! The `broker` layer, compared with a baseline that calls the state machines directly.
//!
//! `cargo bench --bench broker`

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_core,
    reason = "a benchmark, and fails by panicking"
)]

#[path = "../support/ratio.rs"]
mod ratio;
#[path = "../../tests/support/steady_state.rs"]
mod steady_state;

use core::hint::black_box;
use kafka_coordination::producer::{BatchHeader, encode_records};
use steady_state::{
    NOW, commit_on_broker_layer, commit_on_state_machines, produce_on_broker_layer,
    produce_on_state_machines,
};

fn main() {
    let mut criterion = ratio::criterion();
    for records in [1, 100] {
        let (baseline, broker_layer) =
            (produce_on_state_machines(records), produce_on_broker_layer(records));
        let name = format!("produce/a batch of {records}");
        ratio::compare_to_baseline(
            &mut criterion,
            &name,
            black_boxed(baseline),
            black_boxed(broker_layer),
        );
    }
    let baseline = commit_on_state_machines(|write| {
        black_box(encode_records(BatchHeader::new(NOW), write.records()).unwrap());
    });
    ratio::compare_to_baseline(
        &mut criterion,
        "commit/one offset",
        black_boxed(baseline),
        black_boxed(commit_on_broker_layer()),
    );
    criterion.final_summary();
}

fn black_boxed(mut step: impl FnMut() -> i64) -> impl FnMut() {
    move || _ = black_box(step())
}
