//! A broker for the scenarios of `linked.py`, `expired_producers.py` and `queued_transactions.py` in
//! `../driver`. It keeps its logs in memory, and has faults on command. It is no example to copy.
//!
//! `faulty_host guide|pending|combined|queue|transactions-1|transactions-2`
//!
//! The program prints its address. Then it reads one command a line, and prints one line for each.
//! The last two modes have that level of `transaction.version`, and [their own commands](transactions).
//!
//! The first four serve only producers. `guide` runs the code of the guide to `producer`. The others
//! run the `broker` layer, each with one way to write. These are their commands:
//!
//! | command | effect |
//! | --- | --- |
//! | `create TOPIC PARTITIONS` | The topic gets a new id. |
//! | `announce TOPIC PARTITIONS` | The same, but only `Metadata` has the topic until a `Produce` has missed it. |
//! | `delete TOPIC` | |
//! | `fail TOPIC FAULT` | The next write of partition 0 meets this [`Fault`](storage::Fault), and an outage begins. |
//! | `outage TOPIC` | Prints whether it has begun. |
//! | `restore TOPIC` | Ends it. |
//! | `hold TOPIC`, `release TOPIC` | In between, a connection stops at its first `Produce` for the topic. |
//! | `held TOPIC` | Prints how many such requests have arrived. |
//! | `slow TOPIC MS` | Each response waits that long, while the next requests begin. With `queue`, so does the commit. |
//! | `expire TOPIC PARTITION` | Its producers expire. Prints their number. |
//! | `errors TOPIC` | Prints the error codes in the responses to its `Produce` requests, and `closed` for each without one. |
//! | `compression TOPIC` | Prints the compression types of its batches. |
//! | `log TOPIC` | Prints the number at the start of each stored value, with a `;` between partitions. |

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test has the standard library, and may fail by panicking"
)]

mod guide;
mod layer;
mod network;
mod server;
mod storage;
mod topics;
mod transactions;

use guide::GuidePartition;
use kafka_coordination::TransactionVersion;
use layer::{LayerPartition, Way};
use topics::Topics;

fn main() {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let on_layer = |way| server::run(Topics::new(move |it| LayerPartition::new(it, way)));
    match std::env::args().nth(1).as_deref() {
        Some("guide") => server::run(Topics::new(|_| GuidePartition::new())),
        Some("pending") => on_layer(Way::Pending),
        Some("combined") => on_layer(Way::Combined),
        Some("queue") => on_layer(Way::Queue),
        Some("transactions-1") => transactions::run(TransactionVersion::V1),
        Some("transactions-2") => transactions::run(TransactionVersion::V2),
        _ => {
            panic!("usage: faulty_host guide|pending|combined|queue|transactions-1|transactions-2")
        }
    }
}
