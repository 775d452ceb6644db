//! The memory of a classic group, and what a request would add to it.

use bytes::Bytes;

use super::group::{Addressed, ClassicGroup, ClassicGroupState};
use super::members::{Member, MemberSlot};
use super::protocols::{Protocol, protocols_bytes};
use super::request::{JoinGroup, SyncGroup};
use crate::group::coordinator::{Group, GroupCoordinator, Kind};
use crate::group::heap::{self, HeapSize};
use crate::group::limits::{GroupLimit, Usage};
use crate::topic::TopicName;

/// The memory of a member, from the lengths of its strings and protocols.
fn member_bytes(strings: [usize; 3], protocols: impl Iterator<Item = (usize, usize)>) -> usize {
    // With its entry among the rebalance timeouts.
    const MEMBER: usize = heap::array::<Member>(1) + heap::tree_entry::<(i32, u32)>();
    MEMBER + strings.into_iter().map(heap::allocation).sum::<usize>() + protocols_bytes(protocols)
}

impl Member {
    /// Its memory, without assignments. O(protocols).
    pub(super) fn metadata_bytes(&self) -> usize {
        let instance_id = self.instance_id.as_deref().unwrap_or_default();
        let strings = [instance_id, &self.client_id, &self.client_host].map(str::len);
        member_bytes(strings, self.protocols.iter().map(Protocol::lengths))
    }
}

impl HeapSize for ClassicGroup {
    /// O(1).
    fn heap_size(&self) -> usize {
        let names = [&self.protocol_type, &self.protocol].into_iter().flatten();
        let names = names.map(|name| heap::allocation(name.len())).sum::<usize>();
        self.members.heap_size() + self.generation_bytes + names
    }
}

impl ClassicGroup {
    /// Counts the topics and assignments. They grow only in steps that visit all members, and each
    /// of those calls this. O(members and topics).
    pub(super) fn recount(&mut self) {
        let topics = self.topics.as_ref().map_or(0, |topics| {
            let names = topics.iter().map(|topic| heap::allocation(topic.len()));
            heap::array::<TopicName>(topics.capacity()) + names.sum::<usize>()
        });
        let assignments = self.members.iter().map(|(_, _, member)| {
            let is_own = |synced: &&Bytes| synced.as_ptr() != member.assignment.as_ptr();
            let synced = member.synced_assignment.as_ref().filter(is_own).map_or(0, Bytes::len);
            let lengths = [member.assignment.len(), member.next_assignment.len(), synced];
            lengths.into_iter().map(heap::bytes).sum::<usize>()
        });
        let fenced =
            self.fenced_consumers.iter().map(|id| size_of_val(id) + heap::allocation(id.len()));
        self.generation_bytes = topics + fenced.sum::<usize>() + assignments.sum::<usize>();
    }

    /// The seat that the sender of this request has, as a member or with a pending id.
    pub(super) fn joining_seat(&self, join: &JoinGroup<'_>) -> Option<u32> {
        if join.member_id.is_empty() {
            join.instance_id.and_then(|id| self.members.find_instance(id))
        } else {
            self.members.find(join.member_id)
        }
    }

    /// What a member with `bytes` adds to the group by this request.
    fn join_growth(&self, join: &JoinGroup<'_>, bytes: usize) -> Usage {
        match self.joining_seat(join).map(|seat| self.members.member(seat)) {
            Some(Some(member)) => Usage::bytes(bytes.saturating_sub(member.metadata_bytes())),
            // The pending member id has its place among the members already.
            Some(None) => Usage::bytes(bytes),
            None if join.member_id.is_empty() => new_member(join, bytes),
            None => Usage::NONE,
        }
    }
}

fn new_member(join: &JoinGroup<'_>, bytes: usize) -> Usage {
    let id = join.instance_id.unwrap_or(join.client_id).len() + uuid::fmt::Hyphenated::LENGTH;
    Usage::member(bytes + size_of::<MemberSlot>() + heap::allocation(id) + join.protocol_type.len())
}

impl GroupCoordinator {
    /// Checks a `JoinGroup` against the limits. A consumer group checks its own.
    pub(super) fn check_join_limits(
        &self,
        group: Addressed,
        join: &JoinGroup<'_>,
    ) -> Result<(), GroupLimit> {
        let strings = [join.instance_id.unwrap_or_default(), join.client_id, join.client_host];
        let protocols = join.protocols.iter().map(|it| (it.name.len(), it.metadata.len()));
        let bytes = member_bytes(strings.map(str::len), protocols);
        let added = match group {
            Addressed::Classic(key) => {
                let Some(group) = self.classic_group(key) else { return Ok(()) };
                group.check_record_size(join, self.config.offsets.batch_max_bytes)?;
                group.join_growth(join, bytes)
            }
            Addressed::Other(existing) if join.member_id.is_empty() => {
                let mut added = new_member(join, bytes);
                if existing.is_none() {
                    added += Group::new_usage(join.group_id);
                }
                added
            }
            Addressed::Mixed(_) | Addressed::Other(_) => return Ok(()),
        };
        self.quota().check(added)
    }

    /// Checks the assignments of a leader's `SyncGroup` against the limits.
    pub(super) fn check_sync_limits(
        &self,
        key: u32,
        sync: &SyncGroup<'_>,
    ) -> Result<(), GroupLimit> {
        let is_assigning = |group: &&ClassicGroup| {
            !sync.assignments.is_empty() && group.state == ClassicGroupState::CompletingRebalance
        };
        let Some(group) = self.classic_group(key).filter(is_assigning) else { return Ok(()) };
        let bytes = sync.assignments.iter().map(|it| heap::bytes(it.assignment.len()));
        let added = bytes.sum::<usize>().saturating_sub(group.generation_bytes);
        self.quota().check(Usage::bytes(added))
    }

    fn classic_group(&self, key: u32) -> Option<&ClassicGroup> {
        match &self.groups.get(key)?.kind {
            Kind::Classic(group) => Some(group),
            Kind::Consumer(_) | Kind::Foreign(_) => None,
        }
    }
}
