//! Fetch sessions, on the broker and on the fetcher.
//!
//! `cargo bench --bench fetch`

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a benchmark, with small numbers"
)]

mod cache;
mod fetcher;
#[path = "../support/timing.rs"]
mod timing;

fn main() {
    let mut criterion = timing::criterion();
    cache::bench(&mut criterion);
    fetcher::bench(&mut criterion);
    criterion.final_summary();
}
