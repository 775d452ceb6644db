//! A broker as a member of a cluster: the metadata loader and the broker lifecycle.
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test program with small numbers, which fails by panicking"
)]

mod costs;
#[path = "../support/events.rs"]
mod events;
#[path = "../support/large_cluster.rs"]
mod large_cluster;
mod lifecycle;
mod loader;
mod meta_properties;
#[path = "../support/metadata_log.rs"]
mod metadata_log;
#[path = "../support/seed.rs"]
mod seed;
#[cfg(feature = "wire")]
mod wire;
