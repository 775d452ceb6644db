//! The public API of `log`, by subject. The test vectors of the `conformance` target compare it
//! with Kafka's own classes; these tests cover the rest. Random operations check the invariants:
//!
//! 1. Each lookup equals a linear scan, also after a truncation or a restart.
//! 2. Index entries ascend strictly. The closing entry has the segment's largest timestamp.
//! 3. Retention deletes a prefix, never passes the high watermark, and by size alone leaves at
//!    least `retention.bytes`.
//! 4. After each replaced group, a `read_committed` consumer ends with the same value of each key.
//! 5. Remaining records are unchanged, and so is everything from the first uncleanable offset on.
//! 6. A tombstone goes only if a later record has its key, or its horizon has passed. It has a
//!    horizon only if no earlier record of its key remains.
//! 7. A marker stays while a batch of its transaction does. The transaction index covers each
//!    remaining aborted batch.
//! 8. A replay gives each active producer its epoch and sequence, and opens no decided transaction.
//! 9. Each round of a due log advances. Rounds with any map size reach the same records.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test has the standard library, and may fail by panicking"
)]

mod cleaner;
#[path = "../support/record_codecs.rs"]
mod codecs;
mod compaction_model;
#[path = "../support/events.rs"]
mod events;
mod formats;
mod lookups;
mod retention;
#[path = "../support/seed.rs"]
mod seed;
#[path = "../support/stored_log.rs"]
mod stored_log;
mod topic_config;
