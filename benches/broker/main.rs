//! A produced batch and an offset commit on the `broker` layer.
//!
//! `cargo bench --bench broker`

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_core,
    reason = "a benchmark, and fails by panicking"
)]

#[path = "../../tests/support/steady_state.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod steady_state;
#[path = "../support/timing.rs"]
mod timing;

use core::hint::black_box;
use steady_state::{commit_on_broker_layer, produce_on_broker_layer};

fn main() {
    let mut criterion = timing::criterion();
    for records in [1, 100] {
        let name = format!("produce/a batch of {records}");
        timing::measure(&mut criterion, &name, black_boxed(produce_on_broker_layer(records)));
    }
    timing::measure(&mut criterion, "commit/one offset", black_boxed(commit_on_broker_layer()));
    criterion.final_summary();
}

fn black_boxed(mut step: impl FnMut() -> i64) -> impl FnMut() {
    move || _ = black_box(step())
}
