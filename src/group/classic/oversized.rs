//! A classic group whose record the log has refused for its size.
//!
//! Nothing is limited before such a refusal, since a log may take larger batches than the
//! coordinator is configured to write.

use alloc::vec::Vec;
use bytes::Bytes;
use uuid::fmt::Hyphenated;

use super::group::{ClassicGroup, ClassicGroupMut};
use super::request::JoinGroup;
use crate::group::runtime::{GroupLimit, MemberKey, RecordsSize};

/// The bytes of a member in the record, from the lengths of its strings and its subscription, and
/// without its assignment. Two timeouts and six lengths are fixed.
fn member_bytes(lengths: [usize; 5]) -> usize {
    24 + lengths.into_iter().sum::<usize>()
}

impl ClassicGroup {
    /// The size of a batch with the group's record, without members.
    fn empty_batch_bytes(&self, group_id: &str) -> usize {
        let strings = [&self.protocol_type, &self.protocol, &self.leader_id()];
        let strings = strings.into_iter().flatten().map(|string| string.len()).sum::<usize>();
        RecordsSize::record(28 + group_id.len() + strings).batch_bytes()
    }

    /// For each member, oldest first: its slot, its bytes in the record without its assignment, and
    /// those of the assignment that is being written.
    fn member_sizes(&self) -> impl Iterator<Item = (MemberKey, usize, usize)> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        self.members.iter().map(move |(key, slot, member)| {
            let bytes = member_bytes([
                slot.id.len(),
                member.instance_id.as_deref().map_or(0, str::len),
                member.client_id.len(),
                member.client_host.len(),
                member.metadata(protocol).map_or(0, Bytes::len),
            ]);
            (key, bytes, member.next_assignment.len())
        })
    }

    /// Refuses a new member for which the record has no room. O(1), but O(members) in a group that
    /// has outgrown a batch.
    pub(in crate::group) fn check_record_size(
        &self,
        join: &JoinGroup<'_>,
        max: usize,
    ) -> Result<(), GroupLimit> {
        let Some(assignment) = self.oversized_assignment_bytes else { return Ok(()) };
        let is_new = match self.joining_key(join) {
            Some(key) => self.members.member(key).is_none(),
            None => join.member_id.is_empty(),
        };
        if !is_new {
            return Ok(());
        }
        let selected = join.protocols.iter().find(|it| Some(it.name) == self.protocol.as_deref());
        let joiner = member_bytes([
            join.instance_id.unwrap_or(join.client_id).len() + 1 + Hyphenated::LENGTH,
            join.instance_id.map_or(0, str::len),
            join.client_id.len(),
            join.client_host.len(),
            selected.or_else(|| join.protocols.first()).map_or(0, |it| it.metadata.len()),
        ]);
        let members = self.member_sizes().map(|(_, bytes, _)| bytes).chain([joiner]);
        let members = members.map(|bytes| bytes + assignment as usize).sum::<usize>();
        if self.empty_batch_bytes(join.group_id) + members > max {
            return Err(GroupLimit::RecordBytes { max });
        }
        Ok(())
    }
}

impl ClassicGroupMut<'_> {
    /// Removes members until the record with the leader's assignments fits into a batch: first
    /// those that are a multiple of the smallest in size, then the newest. Returns whether it has
    /// removed any. O(members log members).
    ///
    /// Deviation: in Kafka the group rebalances forever.
    pub(super) fn shrink_to_batch(&mut self) -> bool {
        let max = self.batch_max_bytes;
        let mut members: Vec<_> = self.group.member_sizes().enumerate().collect();
        let sizes = members.iter().map(|&(_, (_, bytes, assignment))| bytes + assignment);
        let mut total = self.group.empty_batch_bytes(self.id) + sizes.clone().sum::<usize>();
        let Some(smallest) = sizes.min().filter(|_| total > max) else { return false };
        crate::sort::sort_by_key(&mut members, |&(position, (_, bytes, assignment))| {
            ((bytes + assignment) / smallest, position)
        });
        while total > max
            && let Some((_, (key, bytes, assignment))) = members.pop()
        {
            total -= bytes + assignment;
            if let Some(awaiting) = self.group.members.set_sync(key, None) {
                self.respond_to_sync(awaiting, GroupLimit::RecordBytes { max }.into());
            }
            self.evict(key, "the record of the group exceeds a batch");
        }
        let assignments = members.iter().map(|&(_, (_, _, assignment))| assignment).sum::<usize>();
        let mean = assignments.div_ceil(members.len().max(1));
        self.group.oversized_assignment_bytes = Some(u32::try_from(mean).unwrap_or(u32::MAX));
        true
    }
}
