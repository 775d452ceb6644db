//! Programs as they were written against the released version: the examples of its docs, two of its examples, and a host of a
//! replica with its tests.
//!
//! They are not adapted to later versions. If one does not compile, or fails, a user's program does not either.
//!
//! `linked_quorum.rs` and `unattended_quorum.rs` run with the tests of `crates/quorum`, and `kraft_server_state_machine.rs` in `.ci/run package`.

mod appends;
mod broker;
mod coordinators;
mod dispatch;
mod docs;
mod fetches;
pub(crate) mod host;
mod hosts;
mod linked_producer;
mod own_image;
mod producer;
mod producer_gauges;
mod quorum;
mod sql_rows;
mod standalone;
mod storage;
mod stored_groups;
mod topology;

#[test]
fn the_topology_example_runs() {
    topology::main();
}
