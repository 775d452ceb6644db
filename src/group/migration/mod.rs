//! Members of the classic protocol in consumer groups, and groups that change from one protocol to
//! the other while they have members.
//!
//! | | when |
//! | --- | --- |
//! | upgrade | the first member of the consumer protocol joins a classic group |
//! | mixed group | members of both protocols share the topics |
//! | downgrade | the last member of the consumer protocol goes |
//!
//! A migration is one write: tombstones of what the group was, then what it is. Compaction keeps
//! that order.

mod conversion;
mod embedded;
mod members;

pub(super) use conversion::{JoinerDowngrade, Upgrade};
pub(super) use members::{ClassicMemberResponse, Joined};
