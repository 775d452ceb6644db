//! The layer under a host whose leaders move: three brokers on one storage, which drive `shards.rs`
//! and `writes.rs` of `examples/broker_layer`.
//!
//! **Do not copy this host.** "When a leader moves" in `docs/broker-layer.md` lists faults by which it
//! loses records, and which these runs do not inject.
//!
//! | file | job |
//! | --- | --- |
//! | `logs.rs`, `host.rs`, `server.rs`, `late_requests.rs` | They are the host. |
//! | `storage.rs`, `assignment.rs`, `network.rs` | They are what the brokers share. The storage accepts late writes. |
//! | `world.rs` | It moves partitions, and starts, kills and suspends brokers. |
//! | `clients.rs`, `requests.rs` | They copy records in transactions of version 1 or 2, and check each response. |
//! | `scripts.rs` | It has the cases that random runs reach seldom or never, such as compaction and changes of topics. |
//! | `fenced.rs` | It tests the replies of `shards.rs` and `writes.rs`, one case at a time. |

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "as in a program")]

mod assignment;
mod clients;
mod fenced;
mod host;
mod late_requests;
mod logs;
mod network;
mod requests;
mod scripts;
mod server;
mod storage;
mod world;

use crate::events::without_host_mistakes;
use crate::seed::{exact_seeds, seeds};
use std::panic;

/// What a run leaves out of the host's precautions.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    /// The storage returns a write whose sync has failed, and which a power failure takes.
    ReadsUnsyncedWrites,
    /// The storage returns a write that lacks one of its sectors.
    ReadsTornWrites,
    /// A topic has the claims and the files of an earlier one with its name.
    StorageByName,
    /// The owners of a deleted topic keep their claims.
    DeletesWithoutClaim,
    /// Any claim replaces one with the same version.
    ClaimWithoutStart,
    /// A former owner's write reaches the file of its successor.
    NoFence,
    /// A load reads what older epochs have added since their successors' takeovers.
    LoadsLateWrites,
    /// Each broker counts its own epochs.
    EpochOfOneBroker,
    /// Two loads get the same producer ids.
    SharedProducerIds,
    /// A shard gets only 1,000 producer ids.
    FewProducerIds,
    /// The owner does not check its claim after a write.
    NoCheckAfterWrite,
    /// The owner does not check its claim before a call or a read.
    NoCheckBeforeCall,
    /// The same, only for a `Produce`.
    NoCheckBeforeProduce,
    /// A request takes effect after its sender has closed the connection.
    ServesClosedConnections,
    /// A former owner drops its shards without resigning and polling them.
    DropsShards,
    /// A request goes on in a log that was loaded after it began.
    UsesLaterLog,
    /// A topic counts as deleted if the assignment that the broker has applied lacks it.
    DeletedByOldAssignment,
    /// Compaction removes a marker without waiting for the delete retention.
    NoDeleteRetention,
}

#[test]
fn each_committed_record_is_copied_once_while_leaders_move() {
    let mut copied = 0;
    for seed in seeds(64) {
        println!("seed {seed}");
        copied += without_host_mistakes(|| world::run(seed, None));
    }
    assert!(copied > 10 * seeds(64).count(), "the clients have copied only {copied} records");
}

/// Only scripts find the other mistakes.
#[test]
fn a_host_whose_leaders_move_needs_each_step() {
    for mistake in [
        Mistake::ReadsUnsyncedWrites,
        Mistake::ReadsTornWrites,
        Mistake::ClaimWithoutStart,
        Mistake::NoFence,
        Mistake::LoadsLateWrites,
        Mistake::EpochOfOneBroker,
        Mistake::SharedProducerIds,
        Mistake::NoCheckAfterWrite,
        Mistake::NoCheckBeforeCall,
        Mistake::NoCheckBeforeProduce,
        Mistake::ServesClosedConnections,
        Mistake::DropsShards,
        Mistake::UsesLaterLog,
    ] {
        let fails = |seed| panic::catch_unwind(|| world::run(seed, Some(mistake))).is_err();
        assert!(exact_seeds(2_000).any(fails), "{mistake:?}");
    }
}
