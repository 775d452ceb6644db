//! The `GroupMetadata` record of a classic group. The whole group is written when a generation has
//! its assignments, and when no member is left.
//!
//! A group's size is limited only after the log has rejected its record, since the log may accept
//! larger batches than the coordinator is configured to write.

use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use uuid::fmt::Hyphenated;

use super::group::{ClassicGroup, ClassicGroupMut, ClassicGroupState, Downgrade};
use super::members::Member;
use super::protocols::Protocol;
use super::request::{JoinGroup, rebalance_timeout};
use crate::group::runtime::{GroupLimit, MemberKey, RecordsSize};
use crate::group_record::{GroupMetadataMember, GroupMetadataValue, GroupRecord, List, Text};
use crate::time::Timestamp;

/// The estimated size of a member in the group's record.
const MEMBER_BYTES: usize = 192;

impl ClassicGroupMut<'_> {
    /// Writes the group's record with the members' current assignments.
    pub(in crate::group) fn write_group(&mut self) {
        self.write_group_with(|member| &member.assignment);
    }

    /// Starts the session timers after a load, and rebalances a group that exceeds
    /// `group.max.size`.
    pub(in crate::group) fn start_after_load(&mut self) {
        self.each_member(Self::renew_session);
        if self.group.members.len() > self.config.group_max_size {
            self.rebalance("the group was loaded with more than group.max.size members", None);
        }
    }

    /// Resumes the rebalance of a group whose last record was written by a downgrade.
    pub(in crate::group) fn resume_downgrade(&mut self) {
        self.group.downgrade = Some(Downgrade { is_loaded: true, has_new_static_id: false });
        self.rebalance("the group was loaded right after a downgrade", None);
    }

    /// Writes the group's record, with `assignment` selecting each member's assignment. O(bytes).
    pub(super) fn write_group_with(&mut self, assignment: impl Fn(&Member) -> &Bytes) {
        let group = &*self.group;
        let protocol = group.protocol.as_deref();
        let mut members = Vec::with_capacity(group.members.len());
        members.extend(group.members.iter().map(|(_, slot, member)| {
            GroupMetadataMember {
                member_id: (&*slot.id).into(),
                instance_id: member.instance_id.as_deref().map(Text::from),
                client_id: (&*member.client_id).into(),
                client_host: (&*member.client_host).into(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: slot.session_timeout_ms,
                subscription: { protocol.and_then(|protocol| member.metadata(protocol)) }
                    .map_or(&[], Bytes::as_ref),
                assignment: assignment(member),
            }
        }));
        let leader = group.leader_id();
        let value = GroupMetadataValue {
            protocol_type: group.protocol_type.as_deref().unwrap_or_default().into(),
            generation: group.generation,
            protocol: protocol.map(Text::from),
            leader: leader.as_deref().map(Text::from),
            state_time: group.state_time,
            members: List::from(&*members),
        };
        let record = GroupRecord::GroupMetadata { group_id: self.id.into(), value: Some(value) };
        self.runtime.records().reserve(1, (members.len() + 1) * MEMBER_BYTES);
        // `check_join` has rejected strings that are too long for a record.
        _ = self.runtime.records().put_record(&record);
    }

    /// Removes members until the record with the leader's assignments fits into a batch. Members at
    /// least twice the size of the smallest member are removed first, then the newest members.
    /// Returns whether any member was removed. O(members log members).
    ///
    /// Deviation: in Kafka a group with an oversized record rebalances forever.
    pub(super) fn shrink_to_fit_batch(&mut self) -> bool {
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
            if let Some(awaiting) = self.group.members.set_awaiting_sync(key, None) {
                self.respond_to_sync(awaiting, GroupLimit::RecordBytes { max }.into());
            }
            self.remove_member(key, "the record of the group exceeds a batch");
        }
        let assignments = members.iter().map(|&(_, (_, _, assignment))| assignment).sum::<usize>();
        let mean = assignments.div_ceil(members.len().max(1));
        self.group.oversized_assignment_bytes = Some(u32::try_from(mean).unwrap_or(u32::MAX));
        true
    }
}

/// Builds a group from its record. A corrupt log may have two members with the same member id or
/// instance id, which Kafka never writes; the last one wins.
pub(in crate::group) fn load_classic_group(
    record: &GroupMetadataValue<'_>,
    hash_seed: u64,
) -> ClassicGroup {
    let string = |string: Text<'_>| -> Arc<str> { string.to_str_lossy().into() };
    let protocol = record.protocol.map(string);
    let mut group = ClassicGroup::new(hash_seed, Timestamp::default());
    let members = &mut group.members;
    // Without a protocol the members are dropped: no client could ever join their group.
    for member in record.members.iter().filter(|_| protocol.is_some()) {
        let id = string(member.member_id);
        let instance_id = member.instance_id.map(string);
        let same_instance = instance_id.as_ref().and_then(|id| members.find_instance(id));
        let same_id = members.find(&id).filter(|&key| Some(key) != same_instance);
        for key in same_id.into_iter().chain(same_instance) {
            members.remove(key);
        }
        let protocols =
            protocol.iter().map(|name| Protocol::new(name.clone(), member.subscription));
        let session_timeout_ms = member.session_timeout_ms;
        let mut member = Member::new(
            instance_id,
            (&*string(member.client_id), &*string(member.client_host)),
            rebalance_timeout(member.rebalance_timeout_ms, session_timeout_ms),
            protocols.collect(),
            Bytes::copy_from_slice(member.assignment),
        );
        member.is_inherited = true;
        members.insert(&id, session_timeout_ms, member);
    }
    let leader = record.leader.map(string).and_then(|leader| members.find(&leader));
    group.leader = leader.or_else(|| members.first());
    if !members.is_empty() {
        group.state = ClassicGroupState::Stable;
    }
    group.state_time = record.state_time;
    group.protocol_type = Some(string(record.protocol_type)).filter(|it| !it.is_empty());
    group.protocol = protocol;
    group.generation = record.generation;
    group.update_subscribed_topics();
    group
}

/// The size of a member in the record, without its assignment, from the lengths of its strings and
/// subscription. The constant covers two timeouts and six length prefixes.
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

    /// For each member, oldest first: its key, its size in the record without the assignment, and
    /// the size of the assignment that is being written.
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

    /// Rejects a new member that would make the record exceed `max` bytes. O(1), but O(members) if
    /// the group's record has exceeded a batch.
    pub(in crate::group) fn check_record_size(
        &self,
        join: &JoinGroup<'_>,
        max: usize,
    ) -> Result<(), GroupLimit> {
        let Some(per_member) = self.oversized_assignment_bytes else { return Ok(()) };
        let is_pending = |key| self.members.member(key).is_none();
        if !self.find_joining_member(join).map_or(join.member_id.is_empty(), is_pending) {
            return Ok(());
        }
        let selected = join.protocols.iter().find(|it| Some(it.name) == self.protocol.as_deref());
        let new_bytes = member_bytes([
            join.instance_id.unwrap_or(join.client_id).len() + 1 + Hyphenated::LENGTH,
            join.instance_id.map_or(0, str::len),
            join.client_id.len(),
            join.client_host.len(),
            selected.or_else(|| join.protocols.first()).map_or(0, |it| it.metadata.len()),
        ]);
        let members = self.member_sizes().map(|(_, bytes, _)| bytes).chain([new_bytes]);
        let total = members.map(|bytes| bytes + per_member as usize).sum::<usize>();
        if self.empty_batch_bytes(join.group_id) + total > max {
            return Err(GroupLimit::RecordBytes { max });
        }
        Ok(())
    }
}
