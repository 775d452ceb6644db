//! The decision whether a heartbeat response requests the topology description, among many groups,
//! compared with a baseline on plain tables.
//!
//! `cargo bench --bench topology` prints, before Criterion's own figures, one line per case with
//! the ratio of the two.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program that measures, with small numbers"
)]

mod baseline;
mod gate;
#[path = "../support/ratio.rs"]
mod ratio;

fn main() {
    let mut criterion = ratio::criterion();
    gate::bench(&mut criterion);
    criterion.final_summary();
}
