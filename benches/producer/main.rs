//! Producer states: appends, expiration, checkpoints and snapshots.
//!
//! `cargo bench --bench producer`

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

mod aborted_index;
mod append;
mod cache_miss;
mod checkpoint;
mod expiry;
mod partition;
mod snapshot;
#[path = "../support/timing.rs"]
mod timing;
mod transactions;

fn main() {
    let mut criterion = timing::criterion();
    aborted_index::bench(&mut criterion);
    append::bench(&mut criterion);
    cache_miss::bench(&mut criterion);
    checkpoint::bench(&mut criterion);
    expiry::bench(&mut criterion);
    partition::bench(&mut criterion);
    snapshot::bench(&mut criterion);
    transactions::bench(&mut criterion);
    criterion.final_summary();
}
