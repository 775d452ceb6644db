//! Share groups: their limits, their closing, and their invariants over random operations.
//!
//! 1. The live state equals the replay of the log, whole, compacted, or as the last value of each
//!    key in any order.
//! 2. Member epoch ≤ assignment epoch ≤ group epoch, and none decreases while the group exists.
//! 3. Each member has a session timer, and the fields that it has sent. A heartbeat follows the
//!    configs of share groups, and not those of consumer groups.
//! 4. A member gets only partitions that it subscribes to, and that were initialized.
//! 5. No call is emitted before its record is committed. No group has an `Initialize` and a `Delete`
//!    call outstanding at once.
//! 6. Once nothing changes and calls succeed, all partitions have state and are evenly assigned,
//!    and heartbeats write nothing.
//!
//! With a share coordinator, at which no call arrives after it has completed:
//!
//! 7. Each initialized partition has state, unless its topic is deleted.
//! 8. After an alteration that overlapped no other initialization has succeeded, the start offset is
//!    the requested one or higher, until the next alteration or deletion.

use crate::client_fields;
use crate::events::{events, without_host_mistakes};
use crate::key_table::table_records;
use crate::outage::{self, outage};
use crate::seed;
use crate::share_group_host::{Host, compacted, heartbeat};
use crate::share_host::ShareHost;
use kafka_coordination::broker::{
    Shard as _, ShareCoordinatorConfig, ShareState, ShareStateCall, ShareStateOperation,
    ShareStateRequest,
};
use kafka_coordination::group::share::{ShareGroupConfig, ShareGroupDescription, ShareHeartbeat};
use kafka_coordination::group::streams::StreamsSettings;
use kafka_coordination::group::{DeleteGroupError, GroupConfig, GroupResponse, GroupSettings};
use kafka_coordination::metadata::{MetadataImage as _, TopicView};
use kafka_coordination::{ErrorCode, RequestId, Timestamp, TopicIdPartition};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// An outage looks for remains of its groups by name, so no topic has such a name.
const TOPICS: [&str; 3] = ["x", "y", "z"];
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
fn a_share_group_that_is_loaded_near_the_maximum_epoch_reaches_it_and_stays_there() {
    const GROUP_METADATA_KEY: [u8; 2] = [0, 11];
    let mut host = Host::new(config());
    host.heartbeat(&join("m0", &["a"])).unwrap();
    for (_, value) in host.records.iter_mut().filter(|it| it.0.starts_with(&GROUP_METADATA_KEY)) {
        // The group epoch follows the version of the value.
        value.as_mut().unwrap()[2..6].copy_from_slice(&(i32::MAX - 1).to_be_bytes());
    }
    let results = [("m1", "b"), ("m2", "c"), ("m1", "b")].map(|(member, topic)| {
        host.reload(host.records.clone());
        host.run(|_, _| {});
        host.now += 2_000;
        host.heartbeat(&join(member, &[topic])).ok().map(|it| it.member_epoch)
    });
    assert_eq!(results, [Some(i32::MAX), None, Some(i32::MAX)]);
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
fn partitions_that_nearly_fill_a_batch_are_initialized() {
    let (mut host, name) = (Host::new(config().with_batch_max_bytes(4_600)), &*"x".repeat(200));
    host.add_partitions(1, name, 1_000);
    host.heartbeat(&ShareHeartbeat { group_id: name, ..join("m", &[name]) }).unwrap();
    assert_eq!(host.calls[0].request().partitions.len(), 1_000);
}

#[test]
fn a_topic_name_too_long_for_a_record_is_rejected() {
    let errors = [32_767, 32_768].map(|len| {
        Host::new(config()).heartbeat(&join("m", &[&"x".repeat(len)])).err().map(|it| it.code())
    });
    assert_eq!(errors, [None, Some(ErrorCode::UnknownServerError)]);
}

#[test]
fn a_rebalance_is_logged_with_the_client_that_caused_it() {
    let request = ShareHeartbeat { client_id: "billing", ..join("m", &["a"]) };
    let logged = events(|| _ = Host::new(config()).heartbeat(&request));
    let words = ["rebalance", "member joined", "billing", "/10.0.0.1"];
    assert!(logged.iter().any(|event| words.iter().all(|it| event.contains(it))), "{logged:?}");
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
    /// A topic, and the first of the two partitions that are altered.
    Alter(usize, i32),
    DeleteOffsets(usize),
    DeleteGroup,
    Wait(i64),
    /// Overrides the configs of share groups or not, and those of consumer groups or not.
    Configure(bool, bool),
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
        1 => any::<(bool, bool)>().prop_map(|(share, consumer)| Operation::Configure(share, consumer)),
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
    settings: GroupSettings,
    /// The group at the last check, and how often it had been deleted.
    previous: Option<(ShareGroupDescription, usize)>,
    /// The high watermark, the image's offset and the initialized partitions at the last check.
    compared: (usize, i64, Vec<TopicIdPartition>),
}

fn altered_offset(partition: i32) -> i64 {
    7 + i64::from(partition)
}

/// The partitions that the committed state of the group has as initialized.
fn initialized(host: &mut Host) -> Vec<TopicIdPartition> {
    let (calls, responses) = (host.calls.len(), host.responses.len());
    host.run(|shard, env| shard.describe_share_offsets(RequestId(0), "g", None, env));
    let mut partitions = Vec::new();
    for call in host.calls.split_off(calls) {
        partitions.extend(call.request().partitions.iter().map(|it| it.0));
        host.run(|shard, env| shard.share_state_completed(call.complete([]), env));
    }
    let [(_, GroupResponse::ShareGroupOffsets(Ok(_)))] = host.responses.split_off(responses)[..]
    else {
        panic!("the offsets are not described");
    };
    partitions
}

impl Model {
    fn new() -> Self {
        let mut model = Self {
            host: Host::new(
                config()
                    .with_consumer_session_timeout_ms(9_000, (8_000, 10_000))
                    .with_consumer_heartbeat_interval_ms(2_000, (1_000, 3_000)),
            ),
            stored: BTreeSet::new(),
            ever_stored: BTreeSet::new(),
            waiting: BTreeMap::new(),
            next_id: 0,
            settings: GroupSettings::default(),
            previous: None,
            compared: Default::default(),
        };
        model.run(&Operation::AddPartitions(0, 2));
        model
    }

    fn request(&mut self, topics: Vec<&'static str>) -> RequestId {
        self.next_id += 1;
        self.waiting.insert(RequestId(self.next_id), topics);
        RequestId(self.next_id)
    }

    fn complete(&mut self, call: ShareStateCall, succeeds: bool) {
        for (partition, state) in call.request().partitions.iter().filter(|_| succeeds) {
            if call.request().operation == ShareStateOperation::Initialize {
                assert!([-1, 0, altered_offset(partition.partition)].contains(&state.start_offset));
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
                let [client_id, client_host, rack_id] = &client_fields(member);
                let it = ShareHeartbeat { client_id, client_host, rack_id: Some(rack_id), ..it };
                self.host.run(|shard, env| shard.share_heartbeat(id, &it, env));
                self.check_heartbeat(id, member);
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
                let offsets = [partition, partition + 1].map(|it| (it, altered_offset(it)));
                let (id, topics) = (self.request(Vec::new()), [(TOPICS[topic], &offsets[..])]);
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
                let overdue = self.sessions_ending_by(self.host.now);
                while self
                    .host
                    .shard
                    .next_deadline()
                    .is_some_and(|it| it.as_millis() <= self.host.now)
                {
                    self.host.run(|shard, env| shard.handle_timeout(env));
                }
                if self.host.refuses {
                    let retried = self.sessions_ending_by(self.host.now + 500);
                    assert!(retried >= overdue, "a rejected removal is retried late");
                }
            }
            Operation::Reload => {
                self.host.calls.clear();
                self.waiting.clear();
                self.host.reload(self.host.records.clone());
            }
            Operation::Configure(share, consumer) => {
                self.settings.share_session_timeout_ms = share.then_some(45_500);
                self.settings.share_heartbeat_interval_ms = share.then_some(6_000);
                self.settings.consumer_session_timeout_ms = consumer.then_some(50_000);
                self.settings.consumer_heartbeat_interval_ms = consumer.then_some(7_000);
            }
        }
        self.host.shard.configure("g", self.settings, StreamsSettings::default());
        self.host.run(|_, _| {});
    }

    fn sessions_ending_by(&mut self, ms: i64) -> usize {
        let inspect = self.host.shard.coordinator().inspect();
        inspect.share_sessions().filter(|it| it.2.unwrap().as_millis() <= ms).count()
    }

    /// Checks invariant 3 for the last request, if it has joined the member and is committed.
    fn check_heartbeat(&mut self, request: RequestId, member_id: &str) {
        let response = self.host.responses.iter().find(|it| it.0 == request);
        let Some((_, GroupResponse::ShareGroupHeartbeat(Ok(response)))) = response else { return };
        if response.member_epoch > 0 {
            let interval_ms = self.settings.share_heartbeat_interval_ms.unwrap_or(5_000);
            assert_eq!(response.heartbeat_interval_ms, interval_ms, "invariant 3");
            let timeout_ms = self.settings.share_session_timeout_ms.unwrap_or(45_000);
            let inspect = self.host.shard.coordinator().inspect();
            let session = inspect.share_sessions().find(|it| it.1 == member_id).unwrap().2;
            assert_eq!(session.unwrap().as_millis(), self.host.now + i64::from(timeout_ms));
        }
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
            for it in &group.members {
                let fields = [&*it.client_id, &it.client_host, it.rack_id.as_ref().unwrap()];
                assert_eq!(client_fields(&it.member_id), fields, "invariant 3");
            }
            assert!(group.assignment_epoch <= group.epoch, "invariant 2");
            assert!(
                group.members.iter().all(|it| it.epoch <= group.assignment_epoch),
                "invariant 2"
            );
        }
        let partitions = initialized(&mut self.host);
        let committed =
            &self.host.records[..usize::try_from(self.host.log.high_watermark()).unwrap()];
        let compared = (committed.len(), self.host.image.offset(), partitions.clone());
        if std::mem::replace(&mut self.compared, compared) == self.compared
            && live.as_ref().ok() == self.previous.as_ref().map(|(group, _)| group)
        {
            // Neither side has changed since the last comparison.
            return;
        }
        let table = table_records(committed, self.next_id).into_iter().cloned().collect();
        for log in [committed.to_vec(), compacted(committed), table] {
            let mut loaded = Host::new(config());
            loaded.reload(log);
            loaded.run(|_, _| {});
            assert_eq!(
                loaded.shard.describe_share_group("g", &self.host.image),
                live,
                "invariant 1"
            );
            loaded.image = self.host.image.clone();
            assert_eq!(initialized(&mut loaded), partitions, "invariant 1");
        }
        // The tombstones of `ShareGroupMetadata`.
        let deletions = committed.iter().filter(|it| it.0[1] == 11 && it.1.is_none()).count();
        if let Some((before, _)) = self.previous.take().filter(|it| it.1 == deletions) {
            let group = live.as_ref().expect("only its deletion ends a group");
            assert!(before.epoch <= group.epoch, "invariant 2");
            assert!(before.assignment_epoch <= group.assignment_epoch, "invariant 2");
            for member in &group.members {
                let before = before.members.iter().find(|it| it.member_id == member.member_id);
                assert!(before.is_none_or(|it| it.epoch <= member.epoch), "invariant 2");
            }
        }
        self.previous = live.ok().map(|group| (group, deletions));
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

/// A [`Model`] whose calls go to a real share coordinator.
struct Cluster {
    model: Model,
    shares: ShareHost,
    /// The alterations without a response that invariant 8 covers. Each has an offset of its own.
    altering: BTreeMap<RequestId, (TopicIdPartition, i64)>,
    /// The offsets of those that have succeeded.
    altered: BTreeMap<TopicIdPartition, i64>,
}

impl Cluster {
    /// Lets the share coordinator handle one partition of a request.
    fn send(
        &mut self,
        operation: ShareStateOperation,
        partition: (TopicIdPartition, ShareState),
    ) -> Result<ShareState, ErrorCode> {
        let request =
            ShareStateRequest { operation, group_id: "g".into(), partitions: vec![partition] };
        self.shares.handle(RequestId(0), &request);
        self.shares.responses.pop().unwrap().1.partitions.remove(0).1
    }

    /// Makes an attempt of a call. Unless it `is_whole`, `bits` say which partitions arrive, whether
    /// the response is lost, and whether the call stays outstanding.
    fn attempt(&mut self, index: usize, is_whole: bool, bits: u8) {
        let bits = if is_whole { 0b1111 } else { bits };
        let ShareStateRequest { operation, partitions, .. } =
            self.model.host.calls[index].request().clone();
        let (is_lost, is_retried) = (bits & 0x30 == 0x30, bits & 0x40 != 0);
        let results = partitions.into_iter().enumerate().map(|(at, partition)| {
            let result = (bits >> (at % 4) & 1 == 1).then(|| self.send(operation, partition));
            result.filter(|_| !is_lost).unwrap_or(Err(ErrorCode::RequestTimedOut))
        });
        let results: Vec<_> = results.collect();
        if !is_retried {
            let result = self.model.host.calls.remove(index).complete(results);
            self.model.host.run(|shard, env| shard.share_state_completed(result, env));
        }
    }

    /// Ends what invariant 8 promises for the `named` partitions, unless the last request was refused.
    fn supersede(&mut self, named: impl Fn(TopicIdPartition) -> bool) {
        let request = RequestId(self.model.next_id);
        let is_refused = self.model.host.responses.iter().any(|(id, response)| match response {
            _ if *id != request => false,
            GroupResponse::ShareGroupOffsets(result) => result.is_err(),
            GroupResponse::DeleteGroups(results) => results[0].1.is_err(),
            other => panic!("{other:?}"),
        });
        if !is_refused {
            self.altering.retain(|_, it| !named(it.0));
            self.altered.retain(|partition, _| !named(*partition));
        }
    }

    fn run(&mut self, operation: &Operation, bits: u8) {
        let image = self.model.host.image.clone();
        let id_of = |topic: usize| image.topic_by_name(TOPICS[topic]).map(TopicView::id);
        match *operation {
            // With one member, the group is often empty.
            Operation::Heartbeat(_, topics) => self.model.run(&Operation::Heartbeat(0, topics)),
            Operation::Complete(index, succeeds) => {
                if let Some(index) = index.checked_rem(self.model.host.calls.len()) {
                    self.attempt(index, succeeds, bits);
                }
            }
            Operation::Alter(topic, index) => {
                let id = self.model.request(Vec::new());
                let offset = 100 + id.0.cast_signed();
                let topics = [(TOPICS[topic], &[(index, offset)][..])];
                self.model.host.run(|shard, env| shard.alter_share_offsets(id, "g", &topics, env));
                if let Some(partition) = id_of(topic).map(|it| TopicIdPartition::new(it, index)) {
                    self.supersede(|it| it == partition);
                    self.altering.insert(id, (partition, offset));
                }
            }
            Operation::DeleteOffsets(topic) => {
                self.model.run(operation);
                self.supersede(|it| Some(it.topic_id) == id_of(topic));
            }
            Operation::DeleteGroup => {
                self.model.run(operation);
                self.supersede(|_| true);
            }
            Operation::DeleteTopic(topic) => {
                self.model.run(operation);
                if let Some(id) = id_of(topic) {
                    self.shares.change_image(bits & 1 == 1, |delta| _ = delta.delete_topic(id));
                }
            }
            // Both coordinators move. The new group coordinator may lack what was not committed.
            Operation::Reload => {
                let host = &mut self.model.host;
                if bits & 1 == 1 {
                    host.records.truncate(host.log.high_watermark().try_into().unwrap());
                }
                self.model.run(operation);
                self.shares.load(self.shares.redundant_offset());
            }
            Operation::Wait(_) => {
                self.model.run(operation);
                self.shares.time_out();
            }
            Operation::AddPartitions(..) | Operation::Configure(..) => self.model.run(operation),
        }
        self.model.host.run(|_, _| {});
        self.shares.image = self.model.host.image.clone();
    }

    fn check(&mut self) {
        let calls = self.model.host.calls.iter().map(ShareStateCall::request);
        for request in calls.filter(|it| it.operation == ShareStateOperation::Initialize) {
            for (named, state) in &request.partitions {
                self.altering.retain(|_, it| it.0 != *named || it.1 == state.start_offset);
            }
        }
        for (request, response) in self.model.host.responses.drain(..) {
            if let Some(altered) = self.altering.remove(&request)
                && let GroupResponse::ShareGroupOffsets(Ok(topics)) = response
                && topics[0].partitions[0].error.is_none()
            {
                self.altered.extend([altered]);
            }
        }
        for partition in initialized(&mut self.model.host) {
            let state = self.send(ShareStateOperation::ReadSummary, (partition, <_>::default()));
            // The state epoch is 0 without state, and no group has that epoch.
            assert!(state.unwrap().state_epoch > 0, "invariant 7: {partition}");
        }
        self.altered.retain(|it, _| self.shares.image.topic_by_id(it.topic_id).is_some());
        for (partition, offset) in self.altered.clone() {
            let state = self.send(ShareStateOperation::ReadSummary, (partition, <_>::default()));
            assert!(state.unwrap().start_offset >= offset, "invariant 8: {partition}");
        }
    }
}

/// Like [`operation`], with more alterations, attempts and moves.
fn cluster_operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        12 => operation(),
        2 => (0..2).prop_map(|it| Operation::Alter(0, it)),
        3 => (0..3_usize, any::<bool>()).prop_map(|(it, ok)| Operation::Complete(it, ok)),
        1 => Just(Operation::DeleteOffsets(0)),
        1 => Just(Operation::Reload),
    ]
}

proptest! {
    #![proptest_config(seed::cases(150))]

    /// In one step of five the log commits nothing, and in one of ten it refuses writes.
    #[test]
    fn share_groups_keep_their_invariants(
        steps in prop::collection::vec((operation(), 0..10_u8), 0..60),
        outage in outage(),
    ) {
        let mut model = Model::new();
        for (operation, fault) in steps {
            (model.host.holds, model.host.refuses) = (fault < 2, fault == 2);
            let calls = model.host.calls.len();
            without_host_mistakes(|| model.run(&operation));
            prop_assert!(!model.host.holds || model.host.calls.len() <= calls, "invariant 5");
            model.check();
        }
        let Host { shard, image, now, records, .. } = &mut model.host;
        let (clocks, log) = ((*now, Timestamp::from_millis(*now)), records.iter().map(Some));
        outage::Host::new(shard.coordinator(), image, clocks, None, log).survive(&outage);
        model.converge();
    }

    /// In one step of three the group coordinator's log commits nothing, and in one of ten it refuses
    /// writes.
    #[test]
    fn share_groups_and_their_share_coordinator_agree(
        steps in prop::collection::vec((cluster_operation(), 0..10_u8, any::<u8>()), 0..150),
    ) {
        let (model, mut shares) = (Model::new(), ShareHost::new(ShareCoordinatorConfig::default()));
        shares.image = model.host.image.clone();
        let mut cluster = Cluster { model, shares, altering: BTreeMap::new(), altered: BTreeMap::new() };
        for (operation, fault, bits) in steps {
            (cluster.model.host.holds, cluster.model.host.refuses) = (fault < 3, fault == 3);
            without_host_mistakes(|| cluster.run(&operation, bits));
            cluster.check();
        }
    }
}
