//! The transaction coordinator.
//!
//! `cargo bench --bench transaction`

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a benchmark, with small numbers"
)]

mod coordinator;
#[path = "../support/timing.rs"]
mod timing;

fn main() {
    let mut criterion = timing::criterion();
    coordinator::bench(&mut criterion);
    criterion.final_summary();
}
