//! The decision whether a heartbeat response requests the topology description (KIP-1331), with
//! many groups.
//!
//! `cargo bench --bench topology`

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

mod heartbeat;
#[path = "../support/timing.rs"]
mod timing;

fn main() {
    let mut criterion = timing::criterion();
    heartbeat::bench(&mut criterion);
    criterion.final_summary();
}
