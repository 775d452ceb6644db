//! Classic members in consumer groups, and online migration between the two protocols.
//!
//! | | when |
//! | --- | --- |
//! | upgrade | the first member of the consumer protocol joins a classic group |
//! | mixed group | members of both protocols share the topics |
//! | downgrade | the last member of the consumer protocol leaves |
//!
//! A migration is one write: the tombstones of the old group, then the records of the new group.
//! Compaction keeps that order.

mod consumer_protocol;
mod conversion;
mod members;

pub(super) use conversion::Upgrade;
pub(super) use members::{ClassicMemberResponse, JoinOutcome};
