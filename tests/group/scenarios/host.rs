//! A test host, which stands in for the broker: it runs a coordinator, and has a log that rejects
//! oversized batches, as Kafka's log does.

use crate::WALL_CLOCK_LEAD_MS;
use bytes::Bytes;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffsets, OffsetToCommit, OffsetsAnswer,
    OffsetsError,
};
use kafka_coordination::group::protocol::{Assignment, Subscription, TopicPartitions};
use kafka_coordination::group::{
    ConsumerGroupDescription, ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv,
    GroupFilter, GroupOutput, GroupProtocol, GroupResponse, GroupWrite, JoinGroup,
    MemberAssignment, SyncGroup,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage, TopicView};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

pub(super) const GROUP: &str = "g";
pub(super) const REQUEST: RequestId = RequestId(1);
pub(super) const SESSION_TIMEOUT_MS: i32 = 10_000;

/// Partitions by topic.
pub(super) type Partitions<'a> = &'a [(&'a str, &'a [i32])];

#[derive(Clone)]
pub(super) struct Host {
    pub(super) config: GroupConfig,
    pub(super) coordinator: GroupCoordinator,
    /// The topics "a" and "b", with two partitions each.
    image: ClusterImage,
    random: SeededRandom,
    now: i64,
    pub(super) wall_clock_lead_ms: i64,
    pub(super) log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The largest batch that the log accepts.
    pub(super) log_max_batch_bytes: usize,
    pub(super) advances_high_watermark: bool,
    /// How many more writes succeed before writes fail with `NOT_ENOUGH_REPLICAS`.
    pub(super) writes_until_failure: usize,
    /// How many writes and regex resolutions the coordinator has requested.
    pub(super) writes: usize,
    pub(super) regex_resolutions: usize,
    /// The rebalance timeout that classic members send.
    pub(super) rebalance_timeout_ms: i32,
}

impl Host {
    pub(super) fn new(config: GroupConfig) -> Self {
        let config = config.with_consumer_assignment_interval_ms(0, (0, 0));
        let mut delta = ImageDelta::new(1);
        for (id, name) in (1..).map(TopicId::from_u128).zip(["a", "b"]) {
            delta.create_topic(id, name).add_partition(id, 0, &[1]).add_partition(id, 1, &[1]);
        }
        let mut host = Self {
            coordinator: GroupCoordinator::new(config.clone()),
            config,
            image: ClusterImage::new(),
            random: SeededRandom::new(1),
            now: 1_000,
            wall_clock_lead_ms: WALL_CLOCK_LEAD_MS,
            log: Vec::new(),
            log_max_batch_bytes: usize::MAX,
            advances_high_watermark: true,
            writes_until_failure: usize::MAX,
            writes: 0,
            regex_resolutions: 0,
            rebalance_timeout_ms: 60_000,
        };
        host.image.apply(&delta).unwrap();
        host.call(|it, env| it.loaded_at(0, 0, env));
        host
    }

    /// Calls the coordinator and executes its effects. Returns the responses.
    pub(super) fn call(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) -> Vec<GroupResponse> {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now + self.wall_clock_lead_ms),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.coordinator, env);
        let mut responses = Vec::new();
        while let Some(effect) = self.coordinator.poll() {
            self.writes += usize::from(matches!(effect, GroupOutput::Append(_)));
            match effect {
                GroupOutput::Append(write) if self.writes_until_failure == 0 => {
                    self.coordinator.appended(write.id(), Err(ErrorCode::NotEnoughReplicas), env);
                }
                GroupOutput::Append(write) if batch_bytes(&write) > self.log_max_batch_bytes => {
                    self.coordinator.appended(write.id(), Err(ErrorCode::MessageTooLarge), env);
                }
                GroupOutput::Append(write) => {
                    self.writes_until_failure -= 1;
                    self.coordinator.appended(write.id(), Ok(self.log.len() as i64), env);
                    for (key, value) in write.records() {
                        self.log.push((key.into(), value.map(Into::into)));
                    }
                    if self.advances_high_watermark {
                        self.coordinator.committed(self.log.len() as i64, env);
                    }
                }
                GroupOutput::Respond { response, .. } => responses.push(response),
                GroupOutput::ResolveRegexes { .. } => self.regex_resolutions += 1,
                other => panic!("{other:?}"),
            }
        }
        responses
    }

    /// Advances the clock, and fires each timer at its deadline.
    pub(super) fn advance(&mut self, ms: i32) {
        let end_ms = self.now + i64::from(ms);
        while let Some(due) =
            self.coordinator.next_deadline().filter(|due| due.as_millis() <= end_ms)
        {
            self.now = self.now.max(due.as_millis());
            self.call(GroupCoordinator::handle_timeout);
        }
        self.now = end_ms;
    }

    pub(super) fn apply(&mut self, delta: &ImageDelta) {
        let changes = self.image.apply(delta).unwrap();
        self.call(|it, env| it.image_changed(&changes, env));
    }

    /// Adds a third partition to the topic "a".
    pub(super) fn add_partition(&mut self) {
        let mut delta = ImageDelta::new(2);
        delta.add_partition(TopicId::from_u128(1), 2, &[1]);
        self.apply(&delta);
    }

    /// Creates a topic, after deleting any existing topic of that name.
    pub(super) fn create_topic(&mut self, name: &str, partitions: i32) -> TopicId {
        self.delete_topic(name);
        let offset = self.image.offset() + 1;
        let id = TopicId::from_u128(1_000 + u128::from(offset.unsigned_abs()));
        let mut delta = ImageDelta::new(offset);
        delta.create_topic(id, name);
        for partition in 0..partitions {
            delta.add_partition(id, partition, &[1]);
        }
        self.apply(&delta);
        id
    }

    pub(super) fn delete_topic(&mut self, name: &str) {
        let Some(id) = self.image.topic_by_name(name).map(TopicView::id) else { return };
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        delta.delete_topic(id);
        self.apply(&delta);
    }

    /// Replays the log into a new coordinator, without finishing the load.
    pub(super) fn replay(&mut self, config: GroupConfig) {
        self.coordinator = GroupCoordinator::new(config);
        for (key, value) in &self.log {
            self.coordinator.replay(key, value.as_deref()).unwrap();
        }
    }

    /// Loads the log into a new coordinator. Returns the number of rejected records.
    pub(super) fn reload(&mut self) -> usize {
        self.coordinator = GroupCoordinator::new(self.config.clone());
        let results =
            self.log.iter().map(|(key, value)| self.coordinator.replay(key, value.as_deref()));
        let rejected = results.filter(Result::is_err).count();
        self.call(|it, env| it.loaded_at(0, 0, env));
        rejected
    }

    pub(super) fn group_count(&self) -> usize {
        self.coordinator.list(&GroupFilter::default()).unwrap().count()
    }

    /// Describes the consumer group, including uncommitted state.
    pub(super) fn group(&mut self) -> ConsumerGroupDescription {
        self.coordinator.inspect().consumer_group(GROUP, &self.image).unwrap()
    }

    pub(super) fn consumer_heartbeat(
        &mut self,
        heartbeat: &ConsumerHeartbeat<'_>,
    ) -> Vec<GroupResponse> {
        self.call(|it, env| it.consumer_heartbeat(REQUEST, heartbeat, env))
    }

    /// Fetches all offsets of a group that are below the high watermark, optionally with a member
    /// id and epoch. Returns their partitions.
    pub(super) fn fetch_offsets(
        &mut self,
        group_id: &str,
        member: Option<(&str, i32)>,
    ) -> Result<Vec<i32>, OffsetsError> {
        let (member_id, epoch) = member.map_or((None, -1), |(id, epoch)| (Some(id), epoch));
        let fetch =
            FetchOffsets { group_id, member_id, epoch, require_stable: false, partitions: None };
        let response = self.call(|it, env| it.fetch_offsets(REQUEST, &fetch, env)).pop();
        let Some(GroupResponse::Offsets(OffsetsAnswer::Fetch(fetched))) = response else {
            panic!("{response:?}")
        };
        let FetchedOffsets::All(all) = fetched? else { panic!("all were requested") };
        Ok(all.iter().map(|&(_, partition, _)| partition).collect())
    }

    /// The id of a static member, and its generation or epoch.
    fn static_member(&mut self, instance_id: &str) -> Option<(String, i32)> {
        let inspect = self.coordinator.inspect();
        if let Some(group) = inspect.classic().next() {
            let member = group.members.iter().find(|it| it.instance_id == Some(instance_id))?;
            return Some((member.member_id.into(), group.generation));
        }
        let mut members = inspect.consumer_members(GROUP).into_iter();
        let member = members.find(|it| it.instance_id.as_deref() == Some(instance_id))?;
        Some((member.member_id.into(), member.assignment.epoch))
    }

    /// A static member of the classic protocol joins, with its member id if it has one.
    pub(super) fn join(&mut self, instance_id: &str, topics: &[&str], owned: Partitions<'_>) {
        let metadata = subscription(topics, owned);
        let (member_id, _) = self.static_member(instance_id).unwrap_or_default();
        let join = JoinGroup {
            version: 9,
            group_id: GROUP,
            member_id: &member_id,
            instance_id: Some(instance_id),
            client_id: "c",
            client_host: "h",
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            protocol_type: "consumer",
            protocols: &[GroupProtocol { name: "sticky", metadata: &metadata }],
        };
        self.call(|it, env| it.join(REQUEST, &join, env));
    }

    /// Sends a static member's `SyncGroup`. As the leader, it assigns these partitions to itself.
    pub(super) fn sync(&mut self, instance_id: &str, partitions: Partitions<'_>) {
        let (member_id, generation) = self.static_member(instance_id).unwrap();
        let member_id = &*member_id;
        let sync = SyncGroup {
            group_id: GROUP,
            member_id,
            instance_id: Some(instance_id),
            generation,
            protocol_type: None,
            protocol: None,
            assignments: &[MemberAssignment { member_id, assignment: &assignment(partitions) }],
        };
        let responses = self.call(|it, env| it.sync(REQUEST, &sync, env));
        assert!(matches!(*responses, [GroupResponse::SyncGroup(Ok(_))]), "{responses:?}");
    }
}

/// Encodes the `ConsumerProtocolSubscription` of a `JoinGroup` request.
pub(super) fn subscription(topics: &[&str], owned: Partitions<'_>) -> Bytes {
    let topics: Vec<_> = topics.iter().map(|&topic| topic.into()).collect();
    let (owned, mut bytes) = (by_topic(owned), Vec::new());
    let subscription = Subscription {
        version: 3,
        topics: (&*topics).into(),
        user_data: None,
        owned: (&*owned).into(),
        generation: -1,
        rack_id: None,
    };
    subscription.encode(&mut bytes).unwrap();
    bytes.into()
}

/// Encodes one member's `ConsumerProtocolAssignment` for the leader's `SyncGroup` request.
pub(super) fn assignment(partitions: Partitions<'_>) -> Bytes {
    let (partitions, mut bytes) = (by_topic(partitions), Vec::new());
    let partitions = (&*partitions).into();
    Assignment { version: 3, partitions, user_data: None }.encode(&mut bytes).unwrap();
    bytes.into()
}

fn by_topic(partitions: Partitions<'_>) -> Vec<TopicPartitions<'_>> {
    let topics = partitions.iter().map(|&(topic, partitions)| TopicPartitions {
        topic: topic.into(),
        partitions: partitions.into(),
    });
    topics.collect()
}

/// The size of a write as an uncompressed record batch.
fn batch_bytes(write: &GroupWrite) -> usize {
    let varint = |number: usize| (2 * number + 1).ilog2() as usize / 7 + 1;
    let with_length = |bytes: usize| varint(bytes) + bytes;
    let records = write.records().enumerate().map(|(delta, (key, value))| {
        let value = value.unwrap_or_default();
        // Attributes, timestamp and the number of headers take a byte each.
        with_length(3 + varint(delta) + with_length(key.len()) + with_length(value.len()))
    });
    61 + records.sum::<usize>()
}

/// The heartbeat with which a consumer joins.
pub(super) const fn join_heartbeat<'a>(
    member_id: &'a str,
    topics: &'a [&'a str],
) -> ConsumerHeartbeat<'a> {
    ConsumerHeartbeat {
        group_id: GROUP,
        member_id,
        member_epoch: 0,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: 60_000,
        topics: Some(topics),
        expression: None,
        assignor: None,
        owned: Some(&[]),
        client_id: "c",
        client_host: "h",
        version: 1,
    }
}

/// Returns a call that commits offsets of the topic "a" without a member id.
pub(super) fn commit(
    group_id: &str,
    partitions: impl IntoIterator<Item = i32>,
) -> impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>) {
    let offsets = partitions.into_iter().map(|partition| OffsetToCommit {
        topic: "a",
        topic_id: TopicId::ZERO,
        partition,
        offset: 1,
        leader_epoch: None,
        metadata: "",
    });
    let offsets: Vec<_> = offsets.collect();
    move |groups, env| {
        let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
        let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets: &offsets };
        groups.commit_offsets(REQUEST, &commit, env);
    }
}
