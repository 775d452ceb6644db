//! Share sessions: the partitions from which each member fetches, and the epoch of its next request.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::manager::{PartitionResult, Ticket};
use crate::error_code::ErrorCode;
use crate::topic::{TopicIdPartition, TopicName};

/// The epoch of a request that opens a session.
pub(super) const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request that closes its session.
pub(super) const FINAL_EPOCH: i32 = -1;

/// How many groups a connection remembers before it forgets those that have left nothing behind.
const REMEMBERED_GROUPS: usize = 16;

/// Identifies a session.
#[derive(Clone, Debug)]
pub(super) struct SessionKey {
    pub(super) group_id: Arc<str>,
    pub(super) member_id: Arc<str>,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) key: SessionKey,
    pub(super) connection: u64,
    pub(super) next_epoch: i32,
    /// The last request that has raised the epoch.
    pub(super) last_request: Ticket,
    /// The partitions, in the order in which a fetch serves them.
    pub(super) partitions: Vec<SessionPartition>,
}

#[derive(Debug)]
pub(super) struct SessionPartition {
    pub(super) id: TopicIdPartition,
    /// `None` until a fetch has found the topic id in the metadata.
    pub(super) topic: Option<TopicName>,
    /// Whether the next response lists the partition even if it has no records and no error.
    must_report: bool,
}

/// What a fetch changes in the partitions of a session.
#[derive(Debug)]
pub(super) struct PartitionChanges {
    added: Vec<TopicIdPartition>,
    forgotten: BTreeSet<TopicIdPartition>,
}

impl PartitionChanges {
    /// Fails with `INVALID_REQUEST` if the session would grow beyond `max_partitions`.
    pub(super) fn new(
        current: &[SessionPartition],
        listed: impl ExactSizeIterator<Item = TopicIdPartition>,
        forgotten: &[TopicIdPartition],
        max_partitions: usize,
    ) -> Result<Self, ErrorCode> {
        let forgotten: BTreeSet<_> = forgotten.iter().copied().collect();
        if listed.len() == 0 {
            return Ok(Self { added: Vec::new(), forgotten });
        }
        let mut kept: BTreeSet<_> =
            current.iter().map(|it| it.id).filter(|id| !forgotten.contains(id)).collect();
        let added = listed.filter(|id| !forgotten.contains(id) && kept.insert(*id)).collect();
        if kept.len() > max_partitions {
            return Err(ErrorCode::InvalidRequest);
        }
        Ok(Self { added, forgotten })
    }
}

impl Session {
    /// Takes a request with the expected epoch. Returns the request before it.
    pub(super) const fn advance(&mut self, request: Ticket) -> Ticket {
        self.next_epoch = if self.next_epoch == i32::MAX { 1 } else { self.next_epoch + 1 };
        core::mem::replace(&mut self.last_request, request)
    }

    pub(super) fn apply(&mut self, changes: PartitionChanges, must_report: bool) {
        self.partitions.retain(|it| !changes.forgotten.contains(&it.id));
        let added = changes.added.into_iter();
        self.partitions.extend(added.map(|id| SessionPartition { id, topic: None, must_report }));
    }

    /// Removes the results that a response need not list, unless it `is_full`, and moves the
    /// partitions with records to the end, so that the others come first next time.
    ///
    /// Deviation: Kafka also rotates the list by the epoch, and prefers the partitions whose fetch
    /// position it has cached.
    pub(super) fn report(
        &mut self,
        results: &mut BTreeMap<TopicIdPartition, PartitionResult>,
        is_full: bool,
    ) {
        for partition in self.partitions.iter_mut().filter(|_| !is_full) {
            let Some(result) = results.get(&partition.id) else { continue };
            let has_error = result.error != ErrorCode::None;
            if !(has_error || partition.must_report) && result.acquired.is_empty() {
                results.remove(&partition.id);
            }
            partition.must_report = has_error;
        }
        let has_records = |id| results.get(&id).is_some_and(|it| !it.acquired.is_empty());
        let served: Vec<_> = self.partitions.extract_if(.., |it| has_records(it.id)).collect();
        self.partitions.extend(served);
    }
}

/// The sessions of a broker. They never expire, and none is evicted.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    /// The sessions of each group that has one, by member id.
    groups: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Session>>,
    len: usize,
    /// The groups for which each connection has opened a session.
    connections: BTreeMap<u64, BTreeSet<Arc<str>>>,
}

impl Sessions {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn has_group(&self, group_id: &str) -> bool {
        self.groups.contains_key(group_id)
    }

    pub(super) fn get_mut(&mut self, group_id: &str, member_id: &str) -> Option<&mut Session> {
        self.groups.get_mut(group_id)?.get_mut(member_id)
    }

    /// Opens a session for a member that has none. `has_partitions` tells whether a group has share
    /// partitions.
    pub(super) fn open(
        &mut self,
        key: SessionKey,
        connection: u64,
        request: Ticket,
        has_partitions: impl Fn(&str) -> bool,
    ) -> &mut Session {
        let opened = self.connections.entry(connection).or_default();
        if opened.len() >= REMEMBERED_GROUPS {
            opened.retain(|group| self.groups.contains_key(group) || has_partitions(group));
        }
        opened.insert(Arc::clone(&key.group_id));
        self.len += 1;
        let members = self.groups.entry(Arc::clone(&key.group_id)).or_default();
        let (last_request, partitions) = (request, Vec::new());
        let entry = members.entry(Arc::clone(&key.member_id));
        entry.or_insert(Session { key, connection, next_epoch: 1, last_request, partitions })
    }

    pub(super) fn remove(&mut self, group_id: &str, member_id: &str) -> Option<Session> {
        let members = self.groups.get_mut(group_id)?;
        let session = members.remove(member_id)?;
        if members.is_empty() {
            self.groups.remove(group_id);
        }
        self.len -= 1;
        Some(session)
    }

    /// Forgets a connection. Returns each group for which it has ever opened a session, with the
    /// members whose sessions it has opened.
    ///
    /// Deviation: Kafka remembers one session for each connection. The others outlive it, with
    /// their locks.
    pub(super) fn disconnect(&mut self, connection: u64) -> Vec<(Arc<str>, Vec<Arc<str>>)> {
        let groups = self.connections.remove(&connection).into_iter().flatten();
        let with_members = groups.map(|group_id| {
            let sessions = self.groups.get(&group_id).into_iter().flatten();
            let opened = sessions.filter(|(_, session)| session.connection == connection);
            let members = opened.map(|(member_id, _)| Arc::clone(member_id)).collect();
            (group_id, members)
        });
        with_members.collect()
    }

    pub(super) fn into_sessions(self) -> impl Iterator<Item = Session> {
        self.groups.into_values().flat_map(BTreeMap::into_values)
    }
}
