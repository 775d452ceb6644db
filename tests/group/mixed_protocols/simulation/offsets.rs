//! The requests and reports that change offsets, and their comparison with the plain model.
//! `mixed_protocols/mod.rs` defines the labels GP-n.

use super::{GROUPS, Simulation, group_of, instance_of};
use crate::mixed_protocols::client::{RebalanceProtocol, SUBSCRIPTIONS};
use crate::mixed_protocols::plain_offsets::{OffsetKey, OffsetMap};
use crate::mixed_protocols::snapshot::{Snapshot, offsets};
use kafka_coordination::group::GroupResponse::{DeleteGroups, Offsets};
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToCommit,
    OffsetsAnswer, Producer, TransactionEnd,
};
use kafka_coordination::group::{ClassicGroupState, GroupResponse};
use kafka_coordination::metadata::MetadataImage as _;
use kafka_coordination::{RequestId, TopicId, TopicIdPartition};

const PRODUCER: Producer = Producer { id: 1, epoch: 0 };
/// More than the default retention of offsets.
const EIGHT_DAYS_MS: i64 = 8 * 24 * 60 * 60 * 1_000;
/// The topic "a" with which a simulation begins.
const FIRST_TOPIC: TopicId = TopicId::from_u128(1);

/// A topic whose deletion was reported to the current coordinator.
#[derive(Clone, Debug)]
pub(super) struct DeletedTopic {
    pub(super) name: &'static str,
    pub(super) id: TopicId,
    /// A write has failed since the deletion or the last expiration of offsets.
    pub(super) awaits_retry: bool,
}

impl Simulation {
    /// Returns the id of the topic for which this offset was committed.
    fn topic_of(&self, key: &OffsetKey, offset: i64) -> TopicId {
        self.committed_topic_ids[&(key.topic.clone(), offset)]
    }

    fn of_existing_topics(&self, mut offsets: OffsetMap) -> OffsetMap {
        offsets.retain(|key, offset| self.image.topic_by_id(self.topic_of(key, *offset)).is_some());
        offsets
    }

    /// GP-1, GP-2: the offsets are those of the plain model, and deleted topics have none.
    pub(super) fn check_offsets(&mut self) {
        if self.load.is_some() {
            return;
        }
        let live = offsets(&mut self.coordinator);
        for topic in self.deleted_topics.iter().filter(|topic| !topic.awaits_retry) {
            let left = live.iter().find(|(key, offset)| self.topic_of(key, **offset) == topic.id);
            assert_eq!(left, None, "GP-2: {topic:?}");
        }
        let expected = self.of_existing_topics(self.plain_offsets.latest());
        assert_eq!(self.of_existing_topics(live), expected, "GP-1");
    }

    fn change_plain_offsets(&mut self, request: RequestId, offsets: OffsetMap) {
        self.plain_offsets.push(request, self.log.len() + self.unappended().len(), offsets);
    }

    /// GP-3: a commit or a marker is acknowledged only when it is below the high watermark.
    pub(super) fn check_acknowledgement(&self, request: RequestId, response: &GroupResponse) {
        if let Offsets(OffsetsAnswer::Commit(Ok(_)) | OffsetsAnswer::EndTransaction(Ok(()))) =
            response
        {
            assert!(self.plain_offsets.is_committed(request, self.high_watermark), "GP-3");
        }
    }

    /// A client commits the partitions that it consumes, or else the first of the topic "a".
    pub(super) fn commit(&mut self, client_index: usize, is_transactional: bool) {
        let client = self.clients[client_index].clone();
        let caller = Caller {
            version: if is_transactional { 5 } else { 9 },
            member_id: &client.member_id,
            instance_id: instance_of(client_index),
            epoch: client.epoch,
        };
        let exists = |it: &TopicIdPartition| self.image.topic_by_id(it.topic_id).is_some();
        let consumed: Vec<_> = client.consumed.iter().copied().filter(exists).collect();
        let group_id = group_of(client_index);
        let is_member = self.groups.get(group_id).is_some_and(|it| it.has_member(caller.member_id));
        let is_accepted = self.commit_as(group_id, caller, &consumed, is_transactional);
        if client.rebalance_protocol == RebalanceProtocol::Consumer && !consumed.is_empty() {
            assert_eq!(is_accepted, is_member && self.load.is_none(), "GP-4: {client:?}");
        }
    }

    /// A client that is no member commits, which creates the group if there is none.
    pub(super) fn commit_without_member(&mut self, group_id: &str, is_transactional: bool) {
        self.may_have_simple_groups = true;
        let caller = Caller { version: 5, member_id: "", instance_id: None, epoch: -1 };
        let has_members = self.groups.get(group_id).is_some_and(|it| it.epoch_and_size().1 > 0);
        let is_accepted = self.commit_as(group_id, caller, &[], is_transactional);
        assert!(is_transactional || !is_accepted || !has_members, "GP-4: {group_id}");
    }

    /// Returns whether the commit is accepted, which `validate_offset_commit` must predict.
    fn commit_as(
        &mut self,
        group_id: &str,
        caller: Caller<'_>,
        partitions: &[TopicIdPartition],
        is_pending: bool,
    ) -> bool {
        let image = self.image.clone();
        let first = image.topic_by_name("a").map(|topic| TopicIdPartition::new(topic.id(), 0));
        let partitions = if partitions.is_empty() { first.as_slice() } else { partitions };
        if partitions.is_empty() {
            // A broker answers for topics that do not exist.
            return false;
        }
        let request = self.admin_request();
        let offsets = partitions.iter().map(|it| OffsetToCommit {
            topic: image.topic_by_id(it.topic_id).unwrap().name(),
            topic_id: it.topic_id,
            partition: it.partition,
            offset: request.0 as i64,
            leader_epoch: None,
            metadata: "",
        });
        let offsets = &offsets.collect::<Vec<_>>();
        let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets };
        let validated = self.coordinator.validate_offset_commit(&commit, is_pending);
        let response = self.request(request, |it, env| {
            if is_pending {
                it.stage_offsets(request, PRODUCER, &commit, env);
            } else {
                it.commit_offsets(request, &commit, env);
            }
        });
        let Offsets(OffsetsAnswer::Commit(result)) = response else { panic!("{response:?}") };
        assert_eq!(result.map(drop), validated, "GP-4: {commit:?}");
        if validated.is_ok() {
            let mut plain = self.plain_offsets.latest();
            for &OffsetToCommit { topic, topic_id, partition, offset, .. } in offsets {
                self.committed_topic_ids.insert((topic.into(), offset), topic_id);
                // A tombstone for the old topic would delete the offset of the new one too.
                self.deleted_topics.retain(|deleted| deleted.name != topic);
                let (group_id, topic) = (group_id.into(), topic.into());
                plain.insert(OffsetKey { group_id, topic, partition, is_pending }, offset);
            }
            self.change_plain_offsets(request, plain);
        }
        validated.is_ok()
    }

    pub(super) fn end_transaction(&mut self, is_committed: bool) {
        self.may_have_simple_groups |= !is_committed;
        let request = self.admin_request();
        let end = TransactionEnd { producer: PRODUCER, is_committed, coordinator_epoch: 0 };
        let response = self.request(request, |it, env| it.end_transaction(request, &end, env));
        let is_accepted = response == Offsets(OffsetsAnswer::EndTransaction(Ok(())));
        assert_eq!(is_accepted, self.load.is_none(), "GP-1: {response:?}");
        if is_accepted {
            self.change_plain_offsets(request, self.plain_offsets.after_marker(is_committed));
        }
    }

    /// Whether a member of a consumer group subscribes to the topic "a". A regex may not have found
    /// a recreated topic yet, so only the first topic of that name counts.
    fn consumes_first_topic(&self, group_id: &str) -> bool {
        let Some(Snapshot::Consumer(_, members)) = self.groups.get(group_id) else { return false };
        self.image.topic_by_id(FIRST_TOPIC).is_some()
            && members.iter().any(|member| {
                member.expression.as_deref() == Some(SUBSCRIPTIONS[3].1)
                    || member.topics.iter().any(|topic| topic.as_str() == "a")
            })
    }

    /// Deletes the offset of the first partition of the topic "a".
    pub(super) fn delete_offset(&mut self, group_id: &str) {
        let request = self.admin_request();
        let response =
            self.request(request, |it, env| it.delete_offsets(request, group_id, &[("a", 0)], env));
        if matches!(response, Offsets(OffsetsAnswer::Delete(Ok(it))) if it.places().is_empty()) {
            assert!(!self.consumes_first_topic(group_id), "GP-5: {group_id}");
            let mut plain = self.plain_offsets.latest();
            plain.retain(|it, _| (&*it.group_id, &*it.topic, it.partition) != (group_id, "a", 0));
            self.change_plain_offsets(request, plain);
        }
    }

    /// Whether a group exists, and has neither members nor a rebalance.
    fn is_empty(&self, group_id: &str) -> bool {
        self.groups.get(group_id).is_some_and(|group| match group {
            Snapshot::Classic(group) => group.state == ClassicGroupState::Empty,
            Snapshot::Consumer(_, members) => members.is_empty(),
        })
    }

    pub(super) fn delete_group(&mut self, group_id: &str) {
        let may_delete = self.load.is_none() && self.is_empty(group_id);
        let request = self.admin_request();
        let response = self.request(request, |it, env| it.delete_groups(request, &[group_id], env));
        let is_deleted = response == DeleteGroups(vec![(group_id.into(), Ok(()))]);
        assert_eq!(is_deleted, may_delete, "GP-5: {response:?}");
        if is_deleted {
            assert_eq!(self.groups.get(group_id), None, "GP-5");
            let mut plain = self.plain_offsets.latest();
            plain.retain(|key, _| *key.group_id != *group_id);
            self.change_plain_offsets(request, plain);
        }
    }

    /// Runs the expiration of offsets, of which none is due. A load has no such timer.
    pub(super) fn expire_offsets(&mut self) {
        if self.load.is_some() {
            return self.repeat_reports();
        }
        self.call(|it, env| it.inspect().sweep(env));
        self.deleted_topics.iter_mut().for_each(|topic| topic.awaits_retry = false);
    }

    /// Runs the expiration at a time when the retention of all offsets is over.
    pub(super) fn expire_old_offsets(&mut self) {
        self.expire_offsets();
        if self.load.is_some() {
            return;
        }
        let before = offsets(&mut self.coordinator);
        let empty_groups: Vec<_> = GROUPS.into_iter().filter(|id| self.is_empty(id)).collect();
        self.clock_skew_ms += EIGHT_DAYS_MS;
        self.call(|it, env| it.inspect().sweep(env));
        self.clock_skew_ms -= EIGHT_DAYS_MS;
        let after = offsets(&mut self.coordinator);
        let mut plain = self.plain_offsets.latest();
        for key in before.keys() {
            let is_kept = after.contains_key(key);
            if before.contains_key(&OffsetKey { is_pending: true, ..key.clone() })
                || &*key.topic == "a" && self.consumes_first_topic(&key.group_id)
            {
                assert!(is_kept, "GP-5: {key:?} has expired");
            } else if !is_kept {
                plain.remove(key);
            } else {
                assert!(!empty_groups.contains(&&*key.group_id), "GP-5: {key:?} has not expired");
            }
        }
        self.change_plain_offsets(RequestId(0), plain);
    }

    /// GP-3: `OffsetFetch` returns the plain model's offsets at the high watermark, or its latest
    /// ones if they must be stable. `ConsumerGroupDescribe` returns the committed log's group.
    pub(super) fn read(&mut self, group_id: &str) {
        for require_stable in [false, true] {
            let request = self.admin_request();
            let partitions = None;
            let fetch =
                FetchOffsets { group_id, member_id: None, epoch: -1, require_stable, partitions };
            let response = self.request(request, |it, env| it.fetch_offsets(request, &fetch, env));
            let Offsets(OffsetsAnswer::Fetch(Ok(FetchedOffsets::All(fetched)))) = response else {
                return assert!(self.load.is_some(), "GP-3: {response:?}");
            };
            let log_end = if require_stable { usize::MAX } else { self.high_watermark };
            let mut expected = self.of_existing_topics(self.plain_offsets.at(log_end));
            expected.retain(|key, _| *key.group_id == *group_id);
            let mut found = OffsetMap::new();
            for (topic, partition, fetched) in fetched {
                let key =
                    OffsetKey { group_id: group_id.into(), topic, partition, is_pending: false };
                if let FetchedOffset::Committed { offset, .. } = fetched {
                    found.insert(key, offset);
                } else {
                    expected.remove(&key);
                    expected.remove(&OffsetKey { is_pending: true, ..key });
                }
            }
            // Only a stable fetch must report the pending offsets.
            expected.retain(|key, _| require_stable || !key.is_pending);
            assert_eq!(self.of_existing_topics(found), expected, "GP-3: {fetch:?}");
        }
        let mut committed = self.replayed(0..self.high_watermark);
        let described = self.coordinator.describe_consumer_group(group_id, &self.image).ok();
        assert_eq!(described, committed.inspect().consumer_group(group_id, &self.image), "GP-3");
    }
}
