//! Members of the classic protocol in consumer groups, and groups that change from one protocol to
//! the other while they have members.
//!
//! | | when | file |
//! | --- | --- | --- |
//! | upgrade | the first member of the consumer protocol joins a classic group | [`upgrade`] |
//! | mixed group | members of both protocols share the topics | [`join`] |
//! | downgrade | the last member of the consumer protocol goes | [`downgrade`] |
//!
//! A migration is one write: tombstones of what the group was, then what it is. Compaction keeps
//! that order.

mod downgrade;
mod embedded;
mod join;
mod upgrade;

pub(super) use downgrade::JoinerDowngrade;
pub(super) use join::{ClassicMemberResponse, Joined};
pub(super) use upgrade::Upgrade;
