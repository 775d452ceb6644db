//! The log of classic groups: a group is written as a whole when a generation has its assignments,
//! and when no member is left.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

use super::error::ClassicGroupError;
use super::group::{ClassicGroup, ClassicGroupMut, ClassicGroupState, Downgrade};
use super::members::{Member, Members};
use super::protocols::Protocol;
use super::request::{JoinAnswer, rebalance_timeout};
use crate::error_code::ErrorCode;
use crate::group::coordinator::{GroupCoordinator, GroupEnv, Kind};
use crate::group_record::{GroupMetadataMember, GroupMetadataValue, GroupRecord, List, Text};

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

    /// Takes up the rebalance of a group whose last record was written by a downgrade.
    pub(in crate::group) fn resume_downgrade(&mut self) {
        self.group.downgrade = Some(Downgrade { is_loaded: true, has_new_static_id: false });
        self.rebalance("the group was loaded right after a downgrade");
    }

    fn write(&mut self, assignment: impl Fn(&Member) -> &Bytes) {
        let group = &*self.group;
        let protocol = group.protocol.as_deref();
        let mut members = Vec::with_capacity(group.members.len());
        members.extend(group.members.iter().map(|(_, seat, member)| {
            GroupMetadataMember {
                member_id: (&*seat.id).into(),
                instance_id: member.instance_id.as_deref().map(Text::from),
                client_id: (&*member.client_id).into(),
                client_host: (&*member.client_host).into(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: seat.session_timeout_ms,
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
        self.journal.records().reserve(1, (members.len() + 1) * MEMBER_BYTES);
        // Requests with texts that are too long for a record are refused before.
        self.journal
            .records()
            .put(|key| _ = record.encode_key(key), |value| _ = record.encode_value(value));
    }
}

impl GroupCoordinator {
    /// Replays the record of a classic group, or its tombstone.
    pub(in crate::group) fn replay_classic(
        &mut self,
        group_id: &str,
        record: Option<&GroupMetadataValue<'_>>,
    ) {
        if let Some(record) = record {
            let group = load(record, self.config.offsets.hash_seed);
            self.put_group(group_id, Kind::Classic(group));
        } else if let Some(number) = self.groups.find(group_id) {
            self.remove_group(number);
        }
    }

    /// All records are read: sessions begin.
    pub(in crate::group) fn classic_groups_are_loaded(&mut self, env: &mut GroupEnv<'_>) {
        self.each_classic_group(env, |handle| {
            handle.each_member(ClassicGroupMut::renew_session);
            if handle.group.members.len() > handle.config.group_max_size {
                handle.rebalance("the group was loaded with more than group.max.size members");
            }
        });
        self.defer_operation(None, env);
    }

    /// Another broker coordinates these groups: all waiting requests get `NOT_COORDINATOR`.
    pub(in crate::group) fn close_classic_groups(&mut self, env: &mut GroupEnv<'_>) {
        let error = ClassicGroupError::Coordinator { code: ErrorCode::NotCoordinator };
        self.each_classic_group(env, |handle| {
            handle.each_member(|handle, seat| {
                if let Some(parked) = handle.group.members.set_join(seat, None) {
                    let id = handle.group.members.seat(seat).map(|seat| seat.id.clone());
                    handle.answer_join(parked, JoinAnswer::refused(error, id));
                }
                if let Some(parked) = handle.group.members.set_sync(seat, None) {
                    handle.answer_sync(parked, error);
                }
            });
        });
    }

    fn each_classic_group(
        &mut self,
        env: &GroupEnv<'_>,
        mut each: impl FnMut(&mut ClassicGroupMut<'_>),
    ) {
        for number in 0..self.groups.end() {
            if let Some(mut handle) = self.classic(number, env) {
                each(&mut handle);
            }
        }
    }
}

/// The group that a record describes. What Kafka never writes, a damaged log may hold: of two
/// members with one id, or one instance id, the last stays.
fn load(record: &GroupMetadataValue<'_>, seed: u64) -> ClassicGroup {
    let text = |text: Text<'_>| -> Arc<str> { text.to_str_lossy().into() };
    let protocol = record.protocol.map(text);
    let mut members = Members::new(seed);
    // Without a protocol no client could join them any more.
    for member in record.members.iter().filter(|_| protocol.is_some()) {
        let id = text(member.member_id);
        let instance_id = member.instance_id.map(text);
        let twin = instance_id.as_ref().and_then(|id| members.find_instance(id));
        for seat in members.find(&id).into_iter().chain(twin) {
            members.remove(seat);
        }
        let protocols = { protocol.iter().cloned() }
            .map(|name| Protocol { name, metadata: Bytes::copy_from_slice(member.subscription) });
        let session_ms = member.session_timeout_ms;
        let member = Member::idle(
            instance_id,
            (&*text(member.client_id), &*text(member.client_host)),
            rebalance_timeout(member.rebalance_timeout_ms, session_ms),
            protocols.collect(),
            Bytes::copy_from_slice(member.assignment),
        );
        members.insert(&id, session_ms, member);
    }
    let leader = record.leader.map(text).and_then(|leader| members.find(&leader));
    let mut group = ClassicGroup {
        state: if members.is_empty() {
            ClassicGroupState::Empty
        } else {
            ClassicGroupState::Stable
        },
        changed: record.state_time,
        protocol_type: Some(text(record.protocol_type)).filter(|it| !it.is_empty()),
        protocol,
        generation: record.generation,
        leader: leader.or_else(|| members.first()),
        members,
        topics: None,
        phase: None,
        initial: None,
        is_assigning: false,
        downgrade: None,
        fenced_consumers: Box::default(),
        generation_bytes: 0,
        oversized_assignment_bytes: None,
    };
    group.read_topics();
    group
}
