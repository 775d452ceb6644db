//! Groups, topic hashes, metadata changes and committed offsets.
//!
//! `cargo bench --bench group`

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

mod assignors;
#[path = "../../tests/support/base_offset.rs"]
mod base_offset;
mod changes;
mod classic;
mod cluster;
mod consumer;
mod expiration;
mod group_hash;
mod heartbeats;
mod offsets;
mod share;
#[path = "../../tests/support/share_group.rs"]
mod share_group_host;
mod streams;
#[path = "../../tests/support/streams_group.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod streams_host;
mod task_assignor;
#[path = "../support/timing.rs"]
mod timing;
mod topic_hash;

fn main() {
    let mut criterion = timing::criterion();
    topic_hash::bench(&mut criterion);
    group_hash::bench(&mut criterion);
    changes::bench(&mut criterion);
    offsets::bench(&mut criterion);
    expiration::bench(&mut criterion);
    classic::bench(&mut criterion);
    consumer::bench(&mut criterion);
    streams::bench(&mut criterion);
    share::bench(&mut criterion);
    assignors::bench(&mut criterion);
    task_assignor::bench(&mut criterion);
    criterion.final_summary();
}
