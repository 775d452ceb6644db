//! Producer states, compared with a baseline that does the same work on bare hash tables and
//! arrays.
//!
//! `cargo bench --bench producer` prints the ratio of the crate's time to the baseline's for each
//! case, before Criterion's own output.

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

mod append;
mod baseline;
mod expiry;
#[path = "../support/ratio.rs"]
mod ratio;
mod snapshot;

fn main() {
    let mut criterion = ratio::criterion();
    append::bench(&mut criterion);
    expiry::bench(&mut criterion);
    snapshot::bench(&mut criterion);
    criterion.final_summary();
}
