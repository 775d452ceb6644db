//! The memory of a classic group, and what a request would add to it.

use bytes::Bytes;
use uuid::fmt::Hyphenated;

use super::group::{ClassicGroup, ClassicGroupState};
use super::members::{Member, MemberSlot};
use super::protocols::{Protocol, protocols_bytes};
use super::request::{JoinGroup, SyncGroup};
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::{MemberKey, Usage};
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

    /// The slot that the sender of this request has, as a member or with a pending id.
    pub(super) fn joining_key(&self, join: &JoinGroup<'_>) -> Option<MemberKey> {
        if join.member_id.is_empty() {
            join.instance_id.and_then(|id| self.members.find_instance(id))
        } else {
            self.members.find(join.member_id)
        }
    }

    /// What a `JoinGroup` adds to the group.
    pub(in crate::group) fn join_growth(&self, join: &JoinGroup<'_>) -> Usage {
        match self.joining_key(join).map(|key| self.members.member(key)) {
            Some(Some(member)) => {
                Usage::bytes(join.member_bytes().saturating_sub(member.metadata_bytes()))
            }
            // The pending member id is counted among the members already.
            Some(None) => Usage::bytes(join.member_bytes()),
            None if join.member_id.is_empty() => join.new_member(),
            None => Usage::NONE,
        }
    }

    /// What the assignments of a leader's `SyncGroup` add to the group; `None` for another request.
    pub(in crate::group) fn sync_growth(&self, sync: &SyncGroup<'_>) -> Option<Usage> {
        let is_assigning =
            !sync.assignments.is_empty() && self.state == ClassicGroupState::CompletingRebalance;
        let bytes = sync.assignments.iter().map(|it| heap::bytes(it.assignment.len()));
        is_assigning
            .then(|| Usage::bytes(bytes.sum::<usize>().saturating_sub(self.generation_bytes)))
    }
}

impl JoinGroup<'_> {
    fn member_bytes(&self) -> usize {
        let strings = [self.instance_id.unwrap_or_default(), self.client_id, self.client_host];
        let protocols = self.protocols.iter().map(|it| (it.name.len(), it.metadata.len()));
        member_bytes(strings.map(str::len), protocols)
    }

    /// What its sender adds as a new member.
    pub(in crate::group) fn new_member(&self) -> Usage {
        let id = self.instance_id.unwrap_or(self.client_id).len() + Hyphenated::LENGTH;
        let slot = size_of::<MemberSlot>() + heap::allocation(id);
        Usage::member(self.member_bytes() + slot + self.protocol_type.len())
    }
}
