//! Streams groups under random client, log, clock and metadata behavior.
//!
//! - GS-1: an active task has at most one owner, and no member runs a task that it does not own.
//! - GS-2: two members of one process never hold the same task, in whatever roles, unless one of
//!   them has changed its process id.
//! - GS-3: a task is assigned to a member in at most one role.
//! - GS-4: if only time passes, topics are created and members follow their assignments, the group
//!   becomes `Stable` and each client runs its target, also after lost responses.
//! - GS-5: a group equals the replay of its log, compacted or not, apart from state that is not
//!   persisted. Its `StreamsGroupDescribe` result equals the replay of the committed log.
//! - GS-6: a rejected request writes nothing, and a failed write is rolled back completely.
//! - GS-7: member epoch <= assignment epoch <= group epoch. A call bumps the group epoch by at most
//!   one.
//! - GS-8: a member is `Unrevoked` if and only if it has tasks to revoke, unless it has left
//!   temporarily. Each member has a session timeout, and a rebalance timeout while it revokes.
//! - GS-9: the topology of a group never changes while the group exists.
//! - GS-10: a target assignment that is computed while topics are missing or misconfigured is
//!   empty. Any other target assignment has each task as active once, min(replicas, processes - 1)
//!   standbys of each stateful task, no standby of a stateless task, and no task twice in a
//!   process.
//! - GS-11: only `write_description_epochs` changes the stored and failed topology epochs
//!   (KIP-1331), and it changes nothing else. With a topology description plugin no group is
//!   removed unless its stored epoch is -1, and each change of the topology epochs emits an event.
//! - GS-12: a heartbeat of a stable group's member writes nothing, and only renews its session.
//! - GS-13: an `Empty` group has no records of members, and its assignment epoch is its epoch.
//! - GS-14: equal inputs give equal bytes. No input panics or overflows. No allocation is sized by
//!   a partition count that a request merely claims.
//! - GS-15: once a group is stable, each client has the endpoints of its current members.
//! - GS-16: a member has the fields and the rebalance timeout that its own client has sent, also
//!   after a rollback or a load.

mod checker;
mod client;
mod gaps;
mod invariants;
mod simulation;
mod topologies;
