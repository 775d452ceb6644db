//! The host of "When a leader moves" in `docs/broker-layer.md`: three brokers on one storage, which
//! drive `shards.rs` and `writes.rs` of `examples/broker_layer`.
//!
//! | file | job |
//! | --- | --- |
//! | `logs.rs`, `host.rs`, `server.rs` | They are the host, and the guide quotes them. |
//! | `storage.rs` | It is the shared storage, which accepts late and torn writes. |
//! | `world.rs` | It moves partitions, and kills and suspends brokers. |
//! | `clients.rs`, `requests.rs` | They copy records in transactions, and check each response. |
//! | `fenced.rs` | It tests the replies of the example's two files, one case at a time. |

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "as in a program")]

mod clients;
mod fenced;
mod host;
mod logs;
mod requests;
mod server;
mod storage;
mod world;

use crate::events::without_host_mistakes;
use crate::seed::{exact_seeds, seeds};
use std::panic;

/// What a run leaves out of the guide's steps.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    /// Step 1: a former owner's write reaches the file of its successor.
    NoFence,
    /// Step 2: a load reads what older epochs have added since their successors' takeovers.
    LoadsLateWrites,
    /// Step 2: a takeover does not sync what it has read.
    TakesOverWithoutSync,
    /// Step 3: each broker counts its own epochs.
    EpochOfOneBroker,
    /// Step 3: two loads get the same producer ids.
    SharedProducerIds,
    /// Step 4.
    NoCheckAfterWrite,
    /// Step 5.
    NoCheckBeforeCall,
    /// Step 5, only for a `Produce`.
    NoCheckBeforeProduce,
    /// Step 6.
    DropsShards,
    /// Step 6: a request goes on in a log that was loaded after it began.
    UsesLaterLog,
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

#[test]
fn a_host_whose_leaders_move_needs_each_step() {
    for mistake in [
        Mistake::NoFence,
        Mistake::LoadsLateWrites,
        Mistake::TakesOverWithoutSync,
        Mistake::EpochOfOneBroker,
        Mistake::SharedProducerIds,
        Mistake::NoCheckAfterWrite,
        Mistake::NoCheckBeforeCall,
        Mistake::NoCheckBeforeProduce,
        Mistake::DropsShards,
        Mistake::UsesLaterLog,
    ] {
        let fails = |seed| panic::catch_unwind(|| world::run(seed, Some(mistake))).is_err();
        assert!(exact_seeds(2_000).any(fails), "{mistake:?}");
    }
}
