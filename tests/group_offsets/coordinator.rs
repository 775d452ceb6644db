//! Offsets inside `GroupCoordinator`, which tracks group membership itself.

use crate::host::{METADATA_MAX, RETENTION_MS};
use crate::operation::{Operation, operations, transaction_end};
use crate::seed::cases;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToCommit,
    OffsetToFetch, Offsets, OffsetsAnswer, OffsetsConfig, OffsetsEffect,
};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupFilter, GroupOutput,
    GroupResponse, GroupWrite,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
use proptest::prelude::*;

const WEEK_MS: i64 = 7 * 24 * 60 * 60 * 1000;
const RETENTION_CHECK_MS: i64 = 600_000;

/// A coordinator with a log that commits every write immediately.
struct Shard {
    coordinator: GroupCoordinator,
    image: ClusterImage,
    random: SeededRandom,
    now_ms: i64,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Shard {
    fn new() -> Self {
        let mut image = ClusterImage::new();
        let mut delta = ImageDelta::new(1);
        delta.create_topic(TopicId::from_u128(1), "x").add_partition(
            TopicId::from_u128(1),
            0,
            &[1],
        );
        image.apply(&delta).unwrap();
        let coordinator = GroupCoordinator::new(GroupConfig::default());
        let mut shard =
            Self { coordinator, image, random: SeededRandom::new(1), now_ms: 0, log: Vec::new() };
        shard.call(|it, env| it.loaded_at(0, 0, env));
        shard
    }

    fn call(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) -> Vec<GroupResponse> {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now_ms),
            time: Timestamp::from_millis(self.now_ms + 1_700_000_000_000),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.coordinator, env);
        let mut responses = Vec::new();
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                GroupOutput::Append(write) => {
                    let base_offset = self.log.len() as i64;
                    let records = write.records();
                    self.log
                        .extend(records.map(|(key, value)| (key.into(), value.map(Into::into))));
                    self.coordinator.appended(write.id(), Ok(base_offset), env);
                    self.coordinator.committed(self.log.len() as i64, env);
                }
                GroupOutput::Respond { response, .. } => responses.push(response),
                GroupOutput::ResolveRegexes { .. } => {}
                other => panic!("{other:?}"),
            }
        }
        responses
    }

    /// Advances the clock, and fires each timer at its deadline.
    fn advance(&mut self, ms: i64) {
        let end_ms = self.now_ms + ms;
        while let Some(due) =
            self.coordinator.next_deadline().filter(|due| due.as_millis() <= end_ms)
        {
            self.now_ms = self.now_ms.max(due.as_millis());
            self.call(GroupCoordinator::handle_timeout);
        }
        self.now_ms = end_ms;
    }

    fn heartbeat(&mut self, member_epoch: i32) -> Vec<GroupResponse> {
        let heartbeat = ConsumerHeartbeat {
            group_id: "g",
            member_id: "m",
            member_epoch,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: 10_000,
            topics: (member_epoch == 0).then_some(&["x"]),
            expression: None,
            assignor: None,
            owned: (member_epoch == 0).then_some(&[]),
            client_id: "c",
            client_host: "h",
            version: 1,
        };
        self.call(|it, env| it.consumer_heartbeat(RequestId(1), &heartbeat, env))
    }

    fn commit(&mut self, member_id: &str, epoch: i32) -> ErrorCode {
        let offset = OffsetToCommit {
            topic: "x",
            topic_id: TopicId::from_u128(1),
            partition: 0,
            offset: 5,
            leader_epoch: None,
            metadata: "",
        };
        let caller = Caller { version: 9, member_id, instance_id: None, epoch };
        let commit =
            CommitOffsets { group_id: "g", caller, retention_ms: None, offsets: &[offset] };
        let responses = self.call(|it, env| it.commit_offsets(RequestId(2), &commit, env));
        match responses.as_slice() {
            [GroupResponse::Offsets(OffsetsAnswer::Commit(Ok(_)))] => ErrorCode::None,
            [GroupResponse::Offsets(OffsetsAnswer::Commit(Err(error)))] => error.code(),
            other => panic!("unexpected {other:?}"),
        }
    }

    fn has_offset(&mut self) -> bool {
        let topic_id = TopicId::ZERO;
        let partitions = Some(&[OffsetToFetch { topic: "x", topic_id, partition: 0 }][..]);
        let (group_id, member_id) = ("g", None);
        let fetch =
            FetchOffsets { group_id, member_id, epoch: -1, require_stable: false, partitions };
        let responses = self.call(|it, env| it.fetch_offsets(RequestId(3), &fetch, env));
        match responses.as_slice() {
            [GroupResponse::Offsets(OffsetsAnswer::Fetch(Ok(FetchedOffsets::Asked(offsets))))] => {
                offsets != &[FetchedOffset::None]
            }
            other => panic!("unexpected {other:?}"),
        }
    }

    fn group_count(&self) -> usize {
        self.coordinator.list(&GroupFilter::default()).unwrap().count()
    }
}

/// Keeps the member alive for `ms`, with heartbeats that change nothing.
fn keep_alive(shard: &mut Shard, ms: i64) {
    for _ in 0..ms / 40_000 {
        shard.advance(40_000);
        assert!(matches!(
            shard.heartbeat(2).as_slice(),
            [GroupResponse::ConsumerGroupHeartbeat(Ok(response))] if response.member_epoch == 2
        ));
    }
}

#[test]
fn offsets_expire_a_week_after_the_group_becomes_empty() {
    let mut shard = Shard::new();
    shard.heartbeat(0);
    assert_eq!(shard.commit("m", 2), ErrorCode::None);
    assert_eq!(shard.commit("m", 3), ErrorCode::StaleMemberEpoch);
    assert_eq!(shard.commit("", -1), ErrorCode::UnknownMemberId);
    // More than a week passes without a commit.
    keep_alive(&mut shard, WEEK_MS + 2 * RETENTION_CHECK_MS);
    assert!(shard.has_offset());
    shard.heartbeat(-1);
    shard.advance(WEEK_MS - RETENTION_CHECK_MS);
    assert!(shard.has_offset());
    shard.advance(2 * RETENTION_CHECK_MS);
    assert!(!shard.has_offset());
    assert_eq!(shard.group_count(), 0);
    assert_eq!(shard.log.last().map(|(key, value)| (key[1], value.is_some())), Some((3, false)));
}

#[test]
fn a_simple_group_exists_until_its_offsets_expire() {
    let mut shard = Shard::new();
    assert_eq!(shard.commit("", -1), ErrorCode::None);
    shard.advance(WEEK_MS - RETENTION_CHECK_MS);
    assert_eq!((shard.group_count(), shard.has_offset()), (1, true));
    shard.advance(3 * RETENTION_CHECK_MS);
    assert_eq!((shard.group_count(), shard.has_offset()), (0, false));
}

#[test]
fn a_simple_group_is_loaded_from_its_offsets_and_can_be_deleted() {
    let mut shard = Shard::new();
    assert_eq!(shard.commit("", -1), ErrorCode::None);
    assert_eq!(shard.group_count(), 1);
    // Another broker takes over.
    let log = std::mem::take(&mut shard.log);
    shard.coordinator = GroupCoordinator::new(GroupConfig::default());
    for (key, value) in &log {
        shard.coordinator.replay(key, value.as_deref()).unwrap();
    }
    shard.log = log;
    shard.call(|it, env| it.loaded_at(0, 0, env));
    assert_eq!((shard.group_count(), shard.has_offset()), (1, true));
    let deleted = shard.call(|it, env| it.delete_groups(RequestId(4), &["g"], env));
    assert!(matches!(&deleted[..], [GroupResponse::DeleteGroups(groups)] if groups[0].1.is_ok()));
    assert_eq!((shard.group_count(), shard.has_offset()), (0, false));
}

#[test]
fn the_offsets_of_a_deleted_topic_are_deleted() {
    let mut shard = Shard::new();
    shard.commit("", -1);
    let mut delta = ImageDelta::new(2);
    delta.delete_topic(TopicId::from_u128(1));
    let changes = shard.image.apply(&delta).unwrap();
    shard.call(|it, env| it.image_changed(&changes, env));
    assert!(!shard.has_offset());
}

proptest! {
    #![proptest_config(cases(64))]

    /// [`Offsets`] and the coordinator behave alike for groups without members. Each config value is
    /// small enough to have an effect. The batch size is not: the coordinator expires all groups in
    /// one operation, so it splits their tombstones elsewhere.
    #[test]
    fn the_coordinator_agrees_with_standalone_offsets(
        operations in operations(),
        (retention_ms, commit_timeout_ms) in (1..RETENTION_MS, 1..200),
        (metadata_max, offsets_max) in (0..METADATA_MAX, 4..30_usize),
    ) {
        let config = OffsetsConfig::default()
            .with_retention_ms(retention_ms)
            .with_commit_timeout_ms(commit_timeout_ms)
            .with_metadata_max(metadata_max)
            .with_offsets_max(offsets_max);
        let mut standalone = Offsets::new(config);
        standalone.loaded_at(0, 0);
        let config = GroupConfig::default()
            .with_offsets_retention_ms(retention_ms)
            .with_commit_timeout_ms(commit_timeout_ms)
            .with_offset_metadata_max(metadata_max)
            .with_offsets_max(offsets_max);
        let mut coordinator = GroupCoordinator::new(config);
        let image = ClusterImage::new();
        let mut random = SeededRandom::new(1);
        let mut ms = 0;
        let mut in_flight: [Option<GroupWrite>; 2] = [None, None];
        for (request, operation) in (0..).zip(&operations) {
            let request = RequestId(request);
            if let Operation::AdvanceClock { ms: elapsed_ms } = operation {
                ms += elapsed_ms;
            }
            let (now, time) = (Monotonic::from_millis(ms), Timestamp::from_millis(ms + 1_000_000));
            let env = &mut GroupEnv { now, time, image: &image, random: &mut random };
            coordinator.loaded_at(0, 0, env);
            match operation {
                Operation::Commit { group, producer_id, retention_ms, partitions: offsets, .. } => {
                    let offsets = &offsets.iter().map(|it| it.to_commit()).collect::<Vec<_>>();
                    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
                    let (group_id, retention_ms) = (["g", "h"][*group], *retention_ms);
                    let commit = CommitOffsets { group_id, caller, retention_ms, offsets };
                    if let Some(id) = *producer_id {
                        let producer = transaction_end(id, true).producer;
                        standalone.stage(request, producer, &commit, None, now, time);
                        coordinator.stage_offsets(request, producer, &commit, env);
                    } else {
                        standalone.commit(request, &commit, None, now, time);
                        coordinator.commit_offsets(request, &commit, env);
                    }
                }
                &Operation::EndTransaction { producer_id, is_committed } => {
                    let end = transaction_end(producer_id, is_committed);
                    standalone.end_transaction(request, &end, now, time);
                    coordinator.end_transaction(request, &end, env);
                }
                Operation::DeleteOffsets { group, partitions } => {
                    let partitions: Vec<_> =
                        partitions.iter().map(|partition_offset| (["x", "y"][partition_offset.topic], partition_offset.partition)).collect();
                    standalone.delete(request, ["g", "h"][*group], &partitions, None, now, time);
                    coordinator.delete_offsets(request, ["g", "h"][*group], &partitions, env);
                }
                Operation::ExpireOffsets => {
                    let mut due: Vec<String> =
                        standalone.due_groups(time).map(|id| id.to_string()).collect();
                    due.sort();
                    for group_id in due {
                        _ = standalone.expire(&group_id, None, now, time);
                    }
                    coordinator.inspect().sweep(env);
                }
                Operation::AdvanceClock { .. } => {
                    standalone.handle_timeout(now);
                    coordinator.handle_timeout(env);
                }
                _ => {}
            }
            let mut responses = [Vec::new(), Vec::new()];
            while let Some(effect) = standalone.poll_effect() {
                match effect {
                    OffsetsEffect::Append(write) => in_flight[0] = Some(write),
                    OffsetsEffect::Answer { request, answer: response } => responses[0].push((request, response)),
                    other => panic!("unexpected {other:?}"),
                }
            }
            while let Some(effect) = coordinator.poll() {
                match effect {
                    GroupOutput::Append(write) => in_flight[1] = Some(write),
                    GroupOutput::Respond { request, response: GroupResponse::Offsets(response) } => {
                        responses[1].push((request, response));
                    }
                    other => panic!("unexpected {other:?}"),
                }
            }
            prop_assert_eq!(&responses[0], &responses[1]);
            prop_assert_eq!(&in_flight[0], &in_flight[1]);
            if let Operation::CompleteWrite { succeeds } = operation
                && let [Some(one), Some(other)] = std::mem::take(&mut in_flight)
            {
                let result = if *succeeds { Ok(0) } else { Err(ErrorCode::NotEnoughReplicas) };
                standalone.appended(one.id(), result);
                standalone.committed(100);
                coordinator.appended(other.id(), result, env);
                coordinator.committed(100, env);
            }
            let (one, other) = (standalone.inspect(), coordinator.inspect().offsets());
            prop_assert_eq!((one.committed, one.staged), (other.committed, other.staged));
        }
    }
}
