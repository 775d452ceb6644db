//! What was written for the released commits `0f22f80`, `5678956`, `a37e4295`, `72c2ba45`,
//! `91446f24`, `d5cd30ce`, `4efabbd0`, `f58892ce` and `e625afd4`, and what they wrote, still works.

#![allow(
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test program, which fails by panicking"
)]

mod checkpoints;
mod compaction;
mod controller;
mod coordinators;
mod directories;
mod first_start;
mod layout;
mod nodes;
mod program;
#[allow(
    deprecated,
    unused,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    reason = "they stay as they are, whatever has changed since"
)]
mod programs;
mod standalone;
mod states;
mod transactions;

/// Where the programs look for it.
use programs::host;
