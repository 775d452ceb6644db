//! Share groups: their limits, their closing, and their invariants over random operations.
//!
//! 1. The live state equals the replay of the log, whole or compacted.
//! 2. Member epoch ≤ assignment epoch ≤ group epoch.
//! 3. Each member has a session timer.
//! 4. A member gets only partitions that it subscribes to, and that were initialized.
//! 5. No call is emitted before its record is committed. No group has an `Initialize` and a `Delete`
//!    call outstanding at once.
//! 6. Once nothing changes and calls succeed, all partitions have state and are evenly assigned,
//!    and heartbeats write nothing.

use crate::seed;
use crate::share_group_host::{Host, compacted, heartbeat};
use kafka_coordination::broker::{Shard as _, ShareState, ShareStateCall, ShareStateOperation};
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};
use kafka_coordination::group::{DeleteGroupError, GroupConfig, GroupResponse};
use kafka_coordination::metadata::MetadataImage as _;
use kafka_coordination::{ErrorCode, RequestId, TopicIdPartition};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const TOPICS: [&str; 3] = ["a", "b", "c"];
const MEMBERS: [&str; 4] = ["m0", "m1", "m2", "m3"];

fn config() -> GroupConfig {
    GroupConfig::default().with_share_groups(ShareGroupConfig::default())
}

fn join<'a>(member: &'a str, topics: &'a [&'a str]) -> ShareHeartbeat<'a> {
    ShareHeartbeat { topics: Some(topics), ..heartbeat("g", member, 0) }
}

#[test]
fn share_groups_are_disabled_by_default_and_their_ids_stay_reserved() {
    let mut enabled = Host::new(config());
    enabled.heartbeat(&join("m", &["a"])).unwrap();
    let mut host = Host::new(GroupConfig::default());
    host.reload(enabled.records);
    host.run(|_, _| {});
    let error = host.heartbeat(&join("m", &["a"])).unwrap_err();
    assert_eq!(error.code(), ErrorCode::UnsupportedVersion);
    assert!(host.shard.stats().groups_by_state().any(|it| it == ("share", "Stable", 1)));
}

#[test]
fn a_share_group_config_is_validated() {
    let share = ShareGroupConfig::default();
    assert_eq!(config().validate(), Ok(()));
    for invalid in [
        share.with_max_size(0),
        share.with_max_size(1_001),
        share.with_initialize_retry_interval_ms(0),
        share.with_heartbeat_interval_ms(45_000, (1, 60_000)),
    ] {
        let error = GroupConfig::default().with_share_groups(invalid).validate().unwrap_err();
        assert!(error.to_string().starts_with("group.share."), "{error}");
    }
}

#[test]
fn partitions_beyond_a_batch_or_the_memory_limit_are_not_initialized() {
    for config in [config().with_batch_max_bytes(2_000), config().with_bytes_max(20_000)] {
        let mut host = Host::new(config);
        host.add_partitions(1, "a", 1_000);
        let offsets: Vec<_> = (0..1_000).map(|partition| (partition, 0)).collect();
        host.run(|it, env| it.alter_share_offsets(RequestId(1), "g", &[("a", &offsets)], env));
        let error = Err(ErrorCode::UnknownServerError.into());
        assert_eq!(host.responses.pop().unwrap().1, GroupResponse::ShareGroupOffsets(error));
        assert_eq!((host.records.len(), host.shard.stats().all_groups), (0, 0));
        assert_eq!(host.heartbeat(&join("m", &["a"])).unwrap().member_epoch, 2);
        assert_eq!(host.calls, []);
    }
}

#[test]
fn a_closed_shard_fails_the_requests_that_wait_for_calls() {
    let mut host = Host::new(config());
    host.add_partitions(1, "a", 1);
    let alter = |host: &mut Host, id, group| {
        host.run(|it, env| it.alter_share_offsets(RequestId(id), group, &[("a", &[(0, 5)])], env));
    };
    alter(&mut host, 0, "deleted");
    host.complete_calls();
    host.responses.clear();
    host.run(|it, env| it.describe_share_offsets(RequestId(1), "deleted", None, env));
    let mut state = ShareState::default();
    (state.start_offset, state.delivery_complete_count) = (5, 0);
    let summary = host.calls.remove(0).complete([Ok(state)]);
    host.run(|it, env| it.share_state_completed(summary, env));
    host.run(|it, env| it.coordinator().delete_groups(RequestId(2), &["deleted"], env));
    alter(&mut host, 3, "altered");
    assert_eq!((host.lookups.len(), host.calls.len(), host.responses.len()), (1, 2, 0));

    host.log.set_leader_epoch(None);
    host.run(|_, _| {});
    host.complete_calls();
    let code = ErrorCode::NotCoordinator;
    let failed = GroupResponse::ShareGroupOffsets(Err(code.into()));
    let not_deleted = vec![("deleted".into(), Err(DeleteGroupError::Coordinator { code }))];
    host.responses.sort_by_key(|(request, _)| *request);
    let responses: Vec<_> = host.responses.into_iter().map(|(_, response)| response).collect();
    assert_eq!(responses, [failed.clone(), GroupResponse::DeleteGroups(not_deleted), failed]);
}

#[test]
fn the_result_of_an_earlier_shards_call_is_ignored() {
    let mut host = Host::new(config());
    host.add_partitions(1, "a", 1);
    host.heartbeat(&join("m", &["a"])).unwrap();
    let stale = host.calls.remove(0).complete([Ok(ShareState::default())]);
    host.reload(Vec::new());
    host.run(|_, _| {});
    host.heartbeat(&join("m", &["a"])).unwrap();
    let written = host.records.len();
    host.run(|shard, env| shard.share_state_completed(stale, env));
    assert_eq!(host.records.len(), written);
    host.complete_calls();
    assert_eq!(host.records.len(), written + 1);
}

#[derive(Clone, Debug)]
enum Operation {
    /// A member, and the bits of its topics. Without topics it leaves.
    Heartbeat(usize, u8),
    AddPartitions(usize, i32),
    DeleteTopic(usize),
    /// Completes one of the emitted calls, successfully or not.
    Complete(usize, bool),
    Alter(usize, i32),
    DeleteOffsets(usize),
    DeleteGroup,
    Wait(i64),
    Reload,
}

fn operation() -> impl Strategy<Value = Operation> {
    let (member, topic) = (|| 0..MEMBERS.len(), || 0..TOPICS.len());
    prop_oneof![
        6 => (member(), 0..8_u8).prop_map(|(it, topics)| Operation::Heartbeat(it, topics)),
        3 => member().prop_map(|it| Operation::Heartbeat(it, 0)),
        2 => (topic(), 1..4).prop_map(|(it, count)| Operation::AddPartitions(it, count)),
        1 => topic().prop_map(Operation::DeleteTopic),
        5 => (0..3_usize, prop::bool::weighted(0.8)).prop_map(|(it, ok)| Operation::Complete(it, ok)),
        2 => (topic(), -1..3).prop_map(|(it, partition)| Operation::Alter(it, partition)),
        2 => topic().prop_map(Operation::DeleteOffsets),
        1 => Just(Operation::DeleteGroup),
        3 => prop::sample::select(&[500, 2_000, 31_000, 46_000][..]).prop_map(Operation::Wait),
        1 => Just(Operation::Reload),
    ]
}

/// A coordinator with the group `g`, and a share coordinator that runs each call when it completes.
struct Model {
    host: Host,
    /// The partitions that have state, and those that ever had.
    stored: BTreeSet<TopicIdPartition>,
    ever_stored: BTreeSet<TopicIdPartition>,
    /// The requests without a response, each with the topics of a heartbeat.
    waiting: BTreeMap<RequestId, Vec<&'static str>>,
    next_id: u64,
}

impl Model {
    fn request(&mut self, topics: Vec<&'static str>) -> RequestId {
        self.next_id += 1;
        self.waiting.insert(RequestId(self.next_id), topics);
        RequestId(self.next_id)
    }

    fn complete(&mut self, call: ShareStateCall, succeeds: bool) {
        for (partition, _) in call.request().partitions.iter().filter(|_| succeeds) {
            if call.request().operation == ShareStateOperation::Initialize {
                self.stored.insert(*partition);
                self.ever_stored.insert(*partition);
            } else {
                self.stored.remove(partition);
            }
        }
        let result = call.complete(std::iter::repeat_n(
            Ok(ShareState::default()),
            1_000 * usize::from(succeeds),
        ));
        self.host.run(|shard, env| shard.share_state_completed(result, env));
    }

    fn run(&mut self, operation: &Operation) {
        match *operation {
            Operation::Heartbeat(member, bits) => {
                let topics = (0..).zip(TOPICS).filter(|(bit, _)| bits >> bit & 1 == 1);
                let topics: Vec<_> = topics.map(|(_, topic)| topic).collect();
                let (id, member) = (self.request(topics.clone()), MEMBERS[member]);
                let it = if bits == 0 { heartbeat("g", member, -1) } else { join(member, &topics) };
                self.host.run(|shard, env| shard.share_heartbeat(id, &it, env));
            }
            Operation::AddPartitions(topic, count) => {
                self.next_id += 1;
                self.host.add_partitions(self.next_id.into(), TOPICS[topic], count);
            }
            Operation::DeleteTopic(topic) => {
                if let Some(topic) = self.host.image.topic_by_name(TOPICS[topic]) {
                    let mut delta = self.host.delta();
                    delta.delete_topic(topic.id());
                    self.host.apply(&delta);
                }
            }
            Operation::Complete(index, succeeds) if index < self.host.calls.len() => {
                let call = self.host.calls.remove(index);
                self.complete(call, succeeds);
            }
            Operation::Complete(..) => {}
            Operation::Alter(topic, partition) => {
                let (id, topics) =
                    (self.request(Vec::new()), [(TOPICS[topic], &[(partition, 7)][..])]);
                self.host.run(|shard, env| shard.alter_share_offsets(id, "g", &topics, env));
            }
            Operation::DeleteOffsets(topic) => {
                let id = self.request(Vec::new());
                self.host.run(|it, env| it.delete_share_offsets(id, "g", &[TOPICS[topic]], env));
            }
            Operation::DeleteGroup => {
                let id = self.request(Vec::new());
                self.host.run(|shard, env| shard.coordinator().delete_groups(id, &["g"], env));
            }
            Operation::Wait(ms) => {
                self.host.now += ms;
                while self
                    .host
                    .shard
                    .next_deadline()
                    .is_some_and(|it| it.as_millis() <= self.host.now)
                {
                    self.host.run(|shard, env| shard.handle_timeout(env));
                }
            }
            Operation::Reload => {
                self.host.calls.clear();
                self.waiting.clear();
                self.host.reload(self.host.records.clone());
            }
        }
        self.host.run(|_, _| {});
    }

    fn check(&mut self) {
        for (request, response) in std::mem::take(&mut self.host.responses) {
            let topics = self.waiting.remove(&request).expect("a request has one response");
            let GroupResponse::ShareGroupHeartbeat(Ok(response)) = response else { continue };
            for partition in response.assignment.iter().flatten() {
                let topic = self.host.image.topic_by_id(partition.topic_id);
                assert!(topic.is_none_or(|it| topics.contains(&it.name())), "invariant 4");
                assert!(self.ever_stored.contains(partition), "invariant 4");
            }
        }
        let operations: BTreeSet<_> =
            self.host.calls.iter().map(|it| it.request().operation).collect();
        assert!(operations.len() <= 1, "invariant 5");
        let inspect = self.host.shard.coordinator().inspect();
        assert!(inspect.share_sessions().all(|it| it.2.is_some()), "invariant 3");
        let live = self.host.shard.describe_share_group("g", &self.host.image);
        if let Ok(group) = &live {
            assert!(group.assignment_epoch <= group.epoch, "invariant 2");
            assert!(
                group.members.iter().all(|it| it.epoch <= group.assignment_epoch),
                "invariant 2"
            );
        }
        let committed =
            &self.host.records[..usize::try_from(self.host.log.high_watermark()).unwrap()];
        for log in [committed.to_vec(), compacted(committed)] {
            let mut loaded = Host::new(config());
            loaded.reload(log);
            loaded.run(|_, _| {});
            assert_eq!(
                loaded.shard.describe_share_group("g", &self.host.image),
                live,
                "invariant 1"
            );
        }
    }

    /// Lets all members subscribe to all topics, and checks invariant 6.
    fn converge(&mut self) {
        (self.host.holds, self.host.refuses) = (false, false);
        let mut written = 0;
        for _ in 0..5 {
            self.run(&Operation::Wait(31_000));
            written = self.host.records.len();
            (0..MEMBERS.len()).for_each(|member| self.run(&Operation::Heartbeat(member, 7)));
            while let Some(call) = self.host.calls.pop() {
                self.complete(call, true);
            }
        }
        self.check();
        assert_eq!((self.host.records.len(), self.waiting.len()), (written, 0), "invariant 6");
        let group = self.host.shard.describe_share_group("g", &self.host.image).unwrap();
        let assigned: Vec<_> = group.members.iter().flat_map(|it| &it.assignment).collect();
        let topics = TOPICS.iter().filter_map(|name| self.host.image.topic_by_name(name));
        let all = topics.flat_map(|it| {
            (0..it.partition_count()).map(move |index| TopicIdPartition::new(it.id(), index))
        });
        let all: Vec<_> = all.collect();
        for partition in &all {
            assert!(self.stored.contains(partition), "invariant 6: {partition} has no state");
            let members = assigned.iter().filter(|it| **it == partition).count();
            assert_eq!(members, MEMBERS.len().div_ceil(all.len()), "invariant 6");
        }
        let base = assigned.len() / MEMBERS.len();
        assert!(group.members.iter().all(|it| (base..=base + 1).contains(&it.assignment.len())));
    }
}

proptest! {
    #![proptest_config(seed::cases(150))]

    /// In one step of five the log commits nothing, and in one of ten it refuses writes.
    #[test]
    fn share_groups_keep_their_invariants(
        steps in prop::collection::vec((operation(), 0..10_u8), 0..60),
    ) {
        let mut model = Model {
            host: Host::new(config()),
            stored: BTreeSet::new(),
            ever_stored: BTreeSet::new(),
            waiting: BTreeMap::new(),
            next_id: 0,
        };
        model.run(&Operation::AddPartitions(0, 2));
        for (operation, fault) in steps {
            (model.host.holds, model.host.refuses) = (fault < 2, fault == 2);
            let calls = model.host.calls.len();
            model.run(&operation);
            prop_assert!(!model.host.holds || model.host.calls.len() <= calls, "invariant 5");
            model.check();
        }
        model.converge();
    }
}
