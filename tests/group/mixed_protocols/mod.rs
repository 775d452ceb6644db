//! Clients of the classic and the consumer protocol, in groups that migrate between the two, under
//! random log, clock and metadata behavior.
//!
//! Consumer groups:
//!
//! - GN-1: no partition has two owners.
//! - GN-2: if nothing changes any more and members follow their assignments, each converges to its
//!   target assignment.
//! - GN-3: a group equals the replay of its log, also after compaction, and that of the last value
//!   of each key in any order.
//! - GN-4: a failed write is rolled back completely, in groups and in timeouts.
//! - GN-5: a rejected request writes nothing.
//! - GN-6: member epoch <= assignment epoch <= group epoch. The last two never decrease.
//! - GN-7: a call bumps the group epoch by at most one.
//! - GN-8: no member is assigned a partition before its previous owner has revoked it or has left.
//! - GN-9: a member is in the state `Unrevoked` if and only if it has partitions to revoke.
//! - GN-10: each member has a session timeout, and a rebalance timeout if it has partitions to
//!   revoke.
//! - GN-11: a heartbeat that changes nothing writes nothing.
//! - GN-12: a member whose responses were lost is not fenced, if its epoch has advanced at most
//!   once and no lost response revoked a partition that it still owns.
//! - GN-13: a group is subscribed to exactly the topics that its members subscribe to, by name or
//!   by regex.
//! - GN-14: a group without members has no target assignment and no regexes.
//! - GN-15: no partition of a member has an assignment epoch above the member epoch, once the
//!   member has joined.
//! - GN-16: an instance id belongs to one member.
//! - GN-17: the same sequence of calls gives the same responses and records.
//! - GN-18: no integer overflows. A consumer group at the maximum epoch stays there.
//! - GN-19: a static member never gets `UNRELEASED_INSTANCE_ID` for its own instance id.
//! - GN-20: a member owns each partition that its client holds, until the client reports otherwise
//!   or the member is removed. With GN-1, no other member gets the partition before that.
//! - GN-21: a static member that returns has only the subscription of its join, under any member id.
//!
//! Groups that migrate between the protocols:
//!
//! - GM-1: no partition is consumed by two current members, not even during a migration.
//! - GM-2: after any migrations, a stable group consumes each partition of its topics once, if a
//!   classic leader notices new partitions.
//! - GM-3: a group id belongs to one group, of one type.
//! - GM-4: a migration keeps the members, except for the one that causes it.
//! - GM-5: a migration changes no committed or pending transactional offset.
//! - GM-6: the generation of a classic group continues as the epoch of the consumer group, and vice
//!   versa. It never decreases, except that generation 1 follows the maximum.
//! - GM-7: a consumer group has only classic members if the policy forbids the downgrade, or if no
//!   member has left since the last one switched to the classic protocol.
//! - GM-8: a classic group has no member of the consumer protocol.
//! - GM-9: a load restores the group and its type.
//! - GM-10: a rejected request or failed write leaves group, members and timers unchanged.
//! - GM-11: each request gets exactly one response, whatever happens to its group.
//! - GM-12: no timer from before a migration has an effect after it.
//! - GM-13: each member has a session timeout. Exactly the classic members that have to join or
//!   sync have a join or sync timeout.
//! - GM-14: a partition that a classic member is assigned has no other owner.
//! - GM-15: embedded subscriptions and assignments round-trip, and decoding never panics.
//! - GM-16: no response depends on the order of a hash table.
//! - GM-17: a `SyncGroup` that repeats the protocol of its `JoinGroup` response never gets
//!   `INCONSISTENT_GROUP_PROTOCOL`.
//!
//! The coordinator and a plain model, also if inputs arrive in the [`gaps`] of its processes:
//!
//! - GP-1: the offsets are those of the accepted requests whose records the log has or will get.
//! - GP-2: a deleted topic has no offsets. After a failed write, the next expiration removes them.
//! - GP-3: acknowledgements and reads show only what is below the high watermark.
//! - GP-4: a consumer may commit what it consumes exactly while it is a member, and
//!   `validate_offset_commit` predicts the result of each commit.
//! - GP-5: exactly the empty groups can be deleted, and lose their old offsets. An offset that a
//!   consumer group or a transaction needs does not expire, and a subscribed one is not deleted.
//! - GP-6: a report that is late, early or repeated changes nothing.
//! - GP-7: a load rejects all requests until its log is committed, and starts nothing.
//! - GP-8: a group has the config that the host has set last.
//! - GP-9: without faults, the members become exactly the running clients, and each consumes its
//!   target assignment. That lasts for longer than any timeout.
//! - GP-10: a member has the fields that its own client has sent, also after a migration or a load.

mod checker;
mod client;
mod downgrades;
mod embedded_protocol;
mod gaps;
mod invariants;
mod plain_offsets;
mod simulation;
mod snapshot;
mod table_loads;

pub(crate) use gaps::run_case;
pub(crate) use invariants::fraction_of_cases;
pub(crate) use snapshot::{Record, compacted, replayed};
