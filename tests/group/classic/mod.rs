//! Classic groups: their invariants under random client, log and clock behavior, and individual
//! rules that no conformance vector (a test case in `tests/golden`) covers.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::expect_used,
    clippy::std_instead_of_core,
    clippy::struct_excessive_bools,
    reason = "a test has the standard library, may panic, and its numbers are small"
)]

pub(crate) mod checker;
mod invariants;
mod rules;
mod simulation;
pub(crate) mod snapshot;
