//! Replays the test vectors: inputs and outputs that were recorded from Kafka's own classes.
//!
//! Each component under test has a folder, with one scenario per line; the folder's `FORMAT.md`
//! defines the fields. Vectors are read from `tests/golden` and, if the environment variable
//! `CONFORMANCE_VECTORS` is set, from the folder that it names. Each folder has a test of the same
//! name, so `cargo test --test conformance fetch` replays the vectors of fetch sessions.
//!
//! Where the crate differs from Kafka on purpose (a deviation), its output is compared with a
//! stored copy of its own earlier output (a pin): see [`pins`].
//!
//! In the vectors, `known_window` and `known_windows` name the Kafka defects that a scenario
//! triggers, and `expect_fixed` or `better` is the expected output once they are fixed. The host is
//! the broker that embeds the crate, a role that the replay code plays here.
//!
//! To replay a new folder, write a module of the same name with a `SUITE` and add it to
//! [`one_test_per_folder`].

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::too_many_lines,
    reason = "a test program, which fails by panicking"
)]

#[cfg(feature = "access")]
mod authorizer;
#[cfg(all(feature = "cluster", feature = "wire"))]
mod broker_lifecycle;
#[cfg(all(feature = "access", feature = "cluster", feature = "wire"))]
mod client_quotas;
mod fetch_params;
mod fetch_session_handler;
mod fetch_sessions;
mod fields;
mod group_assignors;
mod group_classic;
mod group_consumer;
mod group_deviations;
mod group_driver;
mod group_metadata;
mod group_moves;
mod group_offset_records;
mod group_offsets;
mod group_protocol;
mod group_records;
mod group_shard;
#[cfg(feature = "share")]
mod group_share;
mod group_streams;
mod group_views;
mod image;
#[cfg(feature = "std")]
mod kraft_control_log;
mod kraft_leader;
#[cfg(feature = "std")]
mod kraft_quorum;
#[cfg(feature = "std")]
mod kraft_quorum_state;
#[cfg(feature = "std")]
mod kraft_records;
#[cfg(feature = "std")]
mod kraft_vote_rpc;
mod kraft_voter_history;
mod kraft_voter_set;
mod log_cleaner;
mod log_index;
mod log_retention;
mod log_values;
#[cfg(all(feature = "cluster", feature = "wire"))]
mod metadata_image;
#[cfg(all(feature = "cluster", feature = "wire"))]
#[path = "../support/metadata_log.rs"]
mod metadata_log;
#[cfg(feature = "cluster")]
mod metadata_records;
#[cfg(feature = "cluster")]
mod partition_epochs;
#[cfg(feature = "cluster")]
mod partition_follower;
#[cfg(feature = "cluster")]
mod partition_leader;
#[cfg(all(feature = "cluster", feature = "wire"))]
mod partition_messages;
mod pins;
mod producer_batches;
#[cfg(feature = "std")]
mod producer_snapshot;
mod producer_state;
mod quorum;
mod runner;
#[cfg(feature = "share")]
mod share_assignor;
#[cfg(all(feature = "share", feature = "wire"))]
mod share_coordinator;
#[cfg(feature = "share")]
#[path = "../support/share_group.rs"]
mod share_group_host;
#[cfg(all(feature = "share", feature = "wire"))]
#[path = "../support/share_coordinator.rs"]
mod share_host;
#[cfg(all(feature = "cluster", feature = "share", feature = "wire"))]
#[path = "../support/share_leader.rs"]
#[allow(dead_code, reason = "each program of tests uses a part of it")]
mod share_leader;
#[cfg(feature = "share")]
mod share_partition;
#[cfg(all(feature = "cluster", feature = "share", feature = "wire"))]
mod share_sessions;
mod snapshot_file;
#[path = "../support/stored_log.rs"]
mod stored_log;
mod streams_assignor;
#[path = "../support/streams_broker/mod.rs"]
#[allow(dead_code, reason = "each program of tests uses a part of it")]
mod streams_broker;
#[cfg(all(feature = "access", feature = "cluster", feature = "wire"))]
#[path = "../support/throttled_broker.rs"]
mod throttled_broker;
mod topic_hash;
mod topic_hash_layout;
mod topology_backoff;
mod topology_epoch;
mod topology_service;
mod transaction_records;
mod transactions;
mod value;

// What the source of a share partition, which `share_partition` compiles, imports from the root.
#[cfg(feature = "share")]
extern crate alloc;
#[cfg(feature = "share")]
use kafka_coordination::{ErrorCode, Monotonic, broker as share_state};

/// Defines one test per folder, and the list of folder names.
macro_rules! one_test_per_folder {
    ($($(#[$condition:meta])* $folder:ident,)*) => {
        $(
            $(#[$condition])*
            #[test]
            fn $folder() {
                runner::replay_folder(&$folder::SUITE);
            }
        )*

        /// All folders, including those that the features of this build exclude.
        const FOLDERS: &[&str] = &[$(stringify!($folder)),*];
    };
}

one_test_per_folder! {
    #[cfg(feature = "access")]
    authorizer,
    #[cfg(all(feature = "cluster", feature = "wire"))]
    broker_lifecycle,
    #[cfg(all(feature = "access", feature = "cluster", feature = "wire"))]
    client_quotas,
    fetch_session_handler,
    fetch_sessions,
    group_assignors,
    group_classic,
    group_consumer,
    group_metadata,
    group_moves,
    group_offset_records,
    group_offsets,
    #[cfg(feature = "share")]
    group_share,
    group_streams,
    #[cfg(feature = "std")]
    kraft_control_log,
    kraft_leader,
    #[cfg(feature = "std")]
    kraft_quorum,
    #[cfg(feature = "std")]
    kraft_quorum_state,
    #[cfg(feature = "std")]
    kraft_records,
    #[cfg(feature = "std")]
    kraft_vote_rpc,
    kraft_voter_history,
    kraft_voter_set,
    log_cleaner,
    log_index,
    log_retention,
    #[cfg(all(feature = "cluster", feature = "wire"))]
    metadata_image,
    #[cfg(feature = "cluster")]
    metadata_records,
    #[cfg(feature = "cluster")]
    partition_epochs,
    #[cfg(feature = "cluster")]
    partition_follower,
    #[cfg(feature = "cluster")]
    partition_leader,
    #[cfg(feature = "std")]
    producer_snapshot,
    producer_state,
    #[cfg(feature = "share")]
    share_assignor,
    #[cfg(feature = "share")]
    share_partition,
    #[cfg(all(feature = "share", feature = "wire"))]
    share_coordinator,
    #[cfg(all(feature = "cluster", feature = "share", feature = "wire"))]
    share_sessions,
    streams_assignor,
    topic_hash,
    topic_hash_layout,
    topology_backoff,
    topology_epoch,
    topology_service,
    transactions,
}

#[test]
fn every_folder_of_vectors_is_replayed() {
    for folder in runner::folders_with_vectors() {
        let name = folder.file_name().and_then(|name| name.to_str());
        let is_known = name.is_some_and(|name| FOLDERS.contains(&name));
        assert!(is_known, "{}: no replay for this folder", folder.display());
    }
}
