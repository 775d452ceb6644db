//! The decision whether a heartbeat response requests the topology description (KIP-1331), and
//! the cleanup of descriptions, with many groups.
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

mod cleanup;
mod heartbeat;
#[path = "../../tests/support/streams_group.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod streams_host;
#[path = "../support/timing.rs"]
mod timing;

fn main() {
    let mut criterion = timing::criterion();
    heartbeat::bench(&mut criterion);
    cleanup::bench();
    criterion.final_summary();
}
