//! The metadata quorum: the high watermark, voter sets and whole replicas.
//!
//! `cargo bench --bench kraft`

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a benchmark"
)]

mod cluster;
mod high_watermark;
mod replica;
#[path = "../support/timing.rs"]
mod timing;
mod voters;

fn main() {
    let mut criterion = timing::criterion();
    high_watermark::bench(&mut criterion);
    voters::bench(&mut criterion);
    replica::bench(&mut criterion);
    criterion.final_summary();
}
