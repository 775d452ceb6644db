//! Consumers of both protocols in groups that change between them, whatever the log, the clocks and the cluster do.
//!
//! Consumer groups:
//!
//! - GN-1: no partition has two owners.
//! - GN-2: if nothing changes any more and members do what they are told, each ends with its part of the target.
//! - GN-3: a group is what its log says, also after compaction.
//! - GN-4: a refused write leaves nothing behind, not in groups and not in time-outs.
//! - GN-5: a refused request writes nothing.
//! - GN-6: a member's epoch is at most that of the target, and this is at most the group's; neither of the last two goes back.
//! - GN-7: a call raises the epoch of a group by one at most.
//! - GN-8: no member is told to use a partition before its former owner has let go of it or is gone.
//! - GN-9: a member is in the state `Unrevoked` if and only if it has something to give up.
//! - GN-10: each member has a session, and a time-out if it has something to give up.
//! - GN-11: a heartbeat that changes nothing writes nothing.
//! - GN-12: a member whose responses were lost goes on, if its epoch has moved once at most and
//!   none of them revoked a partition that it still owns.
//! - GN-13: the topics of a group are those that its members name, and those that their expressions match.
//! - GN-14: a group without members has no target and no expressions.
//! - GN-15: a member has no partition from a later epoch than its own.
//! - GN-16: an instance id belongs to one member.
//! - GN-17: equal calls in equal order have equal effects.
//! - GN-18: no number overflows. A consumer group never leaves the last epoch.
//! - GN-19: a static member is never refused for its own instance id.
//!
//! Groups that change their protocol:
//!
//! - GM-1: no partition is read by two members that the group knows, not even during a move.
//! - GM-2: after any moves, a group at rest reads each partition of its topics once, if a classic
//!   leader notices new partitions.
//! - GM-3: an id has one group, of one type.
//! - GM-4: a move keeps the members, except for the one that causes it.
//! - GM-5: a move changes no committed or staged offset.
//! - GM-6: the generation of a classic group goes on as the epoch of the consumer group, and back. It never falls, except that
//!   generation 1 follows the last one.
//! - GM-7: a consumer group has only classic members if the policy forbids the move, or if none has left since the last one changed.
//! - GM-8: a classic group has no member of the consumer protocol.
//! - GM-9: a load brings back the group and its type.
//! - GM-10: a refused request or write leaves group, members and timers as they were.
//! - GM-11: each request is answered once, whatever becomes of its group.
//! - GM-12: no timer from before a move has an effect after it.
//! - GM-13: each member has a session; a classic one that has to join or to sync has a time-out for that, and no other has.
//! - GM-14: what a classic member is told to read has no other owner.
//! - GM-15: what was written for a consumer is read as it was; no bytes panic.
//! - GM-16: no answer depends on the order of a hash table.
//! - GM-17: a `SyncGroup` that repeats the protocol of its `JoinGroup` response is never refused for it.

mod client;
mod downgrades;
mod embedded;
mod invariants;
mod seen;
mod watch;
mod world;

pub(crate) use invariants::one_in;
