//! What the records of a log say about its groups, to check the queries by which a topology manager
//! reads a coordinator. It also has requests that change the results of those queries.

use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit};
use kafka_coordination::group::{ConsumerHeartbeat, GroupCoordinator, GroupEnv, GroupWriteKind};
use kafka_coordination::group_record::{GroupRecord, StreamsGroupRecord, StreamsRecordValue};
use kafka_coordination::topology::{Belief, Groups, Life, StreamsGroup, TopologyEpoch};
use kafka_coordination::{RequestId, TopicId};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const PRODUCER_IDS: [i64; 2] = [1, 2];
/// A group has at most one offset, of partition 0 of this topic.
const TOPIC: &str = "other";

#[derive(Clone, Debug, Default)]
struct Group {
    /// `None` unless it is a streams group.
    belief: Option<Belief>,
    current: Option<TopologyEpoch>,
    /// The members of a streams group.
    members: BTreeSet<String>,
    has_offset: bool,
    /// The producers whose open transactions have an offset.
    producer_ids: BTreeSet<i64>,
}

impl Group {
    fn streams_group(&self) -> Option<StreamsGroup> {
        let life = if self.members.is_empty() { Life::Empty } else { Life::Live };
        Some(StreamsGroup { current: self.current, belief: self.belief?, life })
    }
}

/// The groups after a batch of the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordedGroups(BTreeMap<String, Group>);

impl RecordedGroups {
    pub(crate) fn after<'a>(
        &self,
        kind: GroupWriteKind,
        records: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Self {
        use StreamsRecordValue as Value;
        let mut groups = self.0.clone();
        if let GroupWriteKind::Marker { producer_id, commit, .. } = kind {
            for group in groups.values_mut() {
                group.has_offset |= group.producer_ids.remove(&producer_id) && commit;
            }
            return Self(groups);
        }
        for (key, value) in records {
            if let Ok(record) = StreamsGroupRecord::decode(key, value) {
                let group = groups.entry(record.group_id.into()).or_default();
                match record.value {
                    Value::Metadata(value) => {
                        group.belief = value.map(|it| Belief::of_value(&it).unwrap());
                    }
                    Value::Topology(value) => {
                        group.current = value.and_then(|it| TopologyEpoch::new(it.epoch));
                    }
                    Value::MemberMetadata(id, Some(_)) => _ = group.members.insert(id.into()),
                    Value::MemberMetadata(id, None) => _ = group.members.remove(id),
                    _ => {}
                }
            } else if let Ok(GroupRecord::OffsetCommit { key, value }) =
                GroupRecord::decode(key, value)
            {
                let group = groups.entry(key.group_id.as_str().unwrap().into()).or_default();
                if let GroupWriteKind::Transactional { producer_id, .. } = kind {
                    group.producer_ids.insert(producer_id);
                } else {
                    group.has_offset = value.is_some();
                    // A tombstone also removes the offsets of open transactions.
                    group.producer_ids.retain(|_| value.is_some());
                }
            }
        }
        Self(groups)
    }
}

/// Checks each query. `states` has the groups at the high watermark, and after each later batch.
/// `is_appended` is whether these batches are all that the coordinator has written.
pub(crate) fn check_queries(
    coordinator: &GroupCoordinator,
    (group_id, member_ids): (&str, &[&str]),
    states: &[RecordedGroups],
    is_appended: bool,
) {
    if coordinator.check_streams_available().is_err() {
        return;
    }
    let unknown = Group::default();
    let states: Vec<_> = states.iter().map(|it| it.0.get(group_id).unwrap_or(&unknown)).collect();
    let (committed, latest) = (states[0], states[states.len() - 1]);
    let groups: &dyn Groups = &coordinator;
    assert_eq!(groups.committed(group_id), committed.streams_group(), "{states:?}");
    // An offset counts until its removal can no longer be rolled back.
    let has_offsets = states.iter().any(|it| it.has_offset || !it.producer_ids.is_empty());
    if has_offsets || is_appended && states.len() == 1 {
        assert_eq!(groups.has_offsets(group_id), has_offsets, "{states:?}");
    }
    if is_appended {
        assert_eq!(groups.latest(group_id), latest.streams_group(), "{states:?}");
        for &id in member_ids {
            let is_member = latest.members.contains(id);
            assert_eq!(groups.has_member(group_id, id), is_member, "{id}: {states:?}");
        }
    }
}

/// An offset commit of a client that is no member.
pub(crate) const fn offset_commit(group_id: &str) -> CommitOffsets<'_> {
    const OFFSET: OffsetToCommit<'_> = OffsetToCommit {
        topic: TOPIC,
        topic_id: TopicId::ZERO,
        partition: 0,
        offset: 7,
        leader_epoch: None,
        metadata: "",
    };
    let caller = Caller { version: 3, member_id: "", instance_id: None, epoch: -1 };
    CommitOffsets { group_id, caller, retention_ms: None, offsets: &[OFFSET] }
}

/// How many requests [`send_plain_request`] chooses from.
pub(crate) const PLAIN_REQUESTS: usize = 5;

/// Commits or deletes the group's offset, or lets a member of the consumer protocol join or leave.
pub(crate) fn send_plain_request(
    groups: &mut GroupCoordinator,
    request: RequestId,
    (group_id, member_id): (&str, &str),
    choice: usize,
    env: &mut GroupEnv<'_>,
) {
    let heartbeat = |member_epoch| ConsumerHeartbeat {
        group_id,
        member_id,
        member_epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: 60_000,
        topics: Some(&[TOPIC]),
        expression: None,
        assignor: None,
        owned: Some(&[]),
        client_id: "consumer",
        client_host: "/10.0.0.1",
        version: 1,
    };
    match choice {
        0 => groups.commit_offsets(request, &offset_commit(group_id), env),
        1 | 2 => groups.delete_offsets(request, group_id, &[(TOPIC, 0)], env),
        3 => groups.consumer_heartbeat(request, &heartbeat(0), env),
        _ => groups.consumer_heartbeat(request, &heartbeat(-1), env),
    }
}
