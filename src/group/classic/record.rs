//! The log of classic groups: a group is written as a whole when a generation has its assignments,
//! and when no member is left.

use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

use super::group::{ClassicGroup, ClassicGroupMut, ClassicGroupState, Downgrade};
use super::members::{Member, Members};
use super::protocols::Protocol;
use super::request::rebalance_timeout;
use crate::group_record::{GroupMetadataMember, GroupMetadataValue, GroupRecord, List, Text};
use crate::time::Timestamp;

/// About how many bytes a member has in the record of its group.
const MEMBER_BYTES: usize = 192;

impl ClassicGroupMut<'_> {
    /// Writes the group with the assignments that its members have. O(bytes).
    pub(in crate::group) fn write_group(&mut self) {
        self.write(|member| &member.assignment);
    }

    /// Writes the group with what its leader has assigned. O(bytes).
    pub(super) fn write_assignments(&mut self) {
        self.write(|member| &member.next_assignment);
    }

    /// All records are read: sessions begin.
    pub(in crate::group) fn start_after_load(&mut self) {
        self.each_member(Self::renew_session);
        if self.group.members.len() > self.config.group_max_size {
            self.rebalance("the group was loaded with more than group.max.size members");
        }
    }

    /// Resumes the rebalance of a group whose last record was written by a downgrade.
    pub(in crate::group) fn resume_downgrade(&mut self) {
        self.group.downgrade = Some(Downgrade { is_loaded: true, has_new_static_id: false });
        self.rebalance("the group was loaded right after a downgrade");
    }

    fn write(&mut self, assignment: impl Fn(&Member) -> &Bytes) {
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
            state_time: group.changed,
            members: List::from(&*members),
        };
        let record = GroupRecord::GroupMetadata { group_id: self.id.into(), value: Some(value) };
        self.runtime.records().reserve(1, (members.len() + 1) * MEMBER_BYTES);
        // Requests with strings that are too long for a record are refused before.
        _ = self.runtime.records().put_record(&record);
    }
}

/// The group that a record describes. What Kafka never writes, a damaged log may hold: of two
/// members with one id, or one instance id, the last stays.
pub(in crate::group) fn load_classic_group(
    record: &GroupMetadataValue<'_>,
    seed: u64,
) -> ClassicGroup {
    let string = |string: Text<'_>| -> Arc<str> { string.to_str_lossy().into() };
    let protocol = record.protocol.map(string);
    let mut members = Members::new(seed);
    // Without a protocol no client could join them any more.
    for member in record.members.iter().filter(|_| protocol.is_some()) {
        let id = string(member.member_id);
        let instance_id = member.instance_id.map(string);
        let twin = instance_id.as_ref().and_then(|id| members.find_instance(id));
        for key in members.find(&id).into_iter().chain(twin) {
            members.remove(key);
        }
        let protocols = { protocol.iter().cloned() }
            .map(|name| Protocol { name, metadata: Bytes::copy_from_slice(member.subscription) });
        let session_ms = member.session_timeout_ms;
        let member = Member::idle(
            instance_id,
            (&*string(member.client_id), &*string(member.client_host)),
            rebalance_timeout(member.rebalance_timeout_ms, session_ms),
            protocols.collect(),
            Bytes::copy_from_slice(member.assignment),
        );
        members.insert(&id, session_ms, member);
    }
    let leader = record.leader.map(string).and_then(|leader| members.find(&leader));
    let mut group = ClassicGroup {
        state: if members.is_empty() {
            ClassicGroupState::Empty
        } else {
            ClassicGroupState::Stable
        },
        changed: record.state_time,
        protocol_type: Some(string(record.protocol_type)).filter(|it| !it.is_empty()),
        protocol,
        generation: record.generation,
        leader: leader.or_else(|| members.first()),
        members,
        ..ClassicGroup::new(seed, Timestamp::default())
    };
    group.read_topics();
    group
}
