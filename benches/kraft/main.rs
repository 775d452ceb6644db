//! The metadata quorum, compared with a baseline that does the same work on bare structs and
//! arrays.
//!
//! `cargo bench --bench kraft` prints the ratio of the crate's time to the baseline's for each
//! case, before Criterion's own output.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a benchmark"
)]

mod baseline;
mod cluster;
mod high_watermark;
#[path = "../support/ratio.rs"]
mod ratio;
mod replica;
mod voters;

fn main() {
    let mut criterion = ratio::criterion();
    high_watermark::bench(&mut criterion);
    voters::bench(&mut criterion);
    replica::bench(&mut criterion);
    criterion.final_summary();
}
