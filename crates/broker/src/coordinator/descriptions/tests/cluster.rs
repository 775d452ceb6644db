//! Real shards and plugins on logs in memory. A test advances each of them one step at a time.

use crate::coordinator::descriptions::plugin::{
    Request, RequestKind, Response, RoundError, TopicPlugin,
};
use crate::coordinator::descriptions::records::{Fence, PRODUCER_ID};
use crate::coordinator::descriptions::topic::{CONFIGS, Partition, TopicState};
use crate::records::batch_fields::{HEADER_BYTES, RECORD_COUNT, set_length_and_crc};
use crate::records::tests::put_signed;
use kafka_coordination::broker::{GroupShard, LogValidator, PartitionLog};
use kafka_coordination::group::streams::{StreamsConfig, StreamsHeartbeat, TopologyDescription};
use kafka_coordination::group::{GroupConfig, GroupEnv, GroupOutput, GroupResponse};
use kafka_coordination::group_record::{StreamsTopology, Subtopology};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::producer::{Attempt, ProducerConfig, RecordBatch};
use kafka_coordination::topology::{Fencing, Plugin, TopologyConfig};
use kafka_coordination::{
    ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId, TopicPartition,
};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

pub(super) const GROUP: &str = "words";

/// A log whose producer state and validation are the crate's, which match Kafka's.
pub(super) struct Log {
    pub(super) state: PartitionLog,
    pub(super) batches: Vec<Vec<u8>>,
    /// The log end offset when the leader was elected.
    epoch_start_offset: i64,
}

impl Log {
    /// The log of a new leader, whose high watermark starts at 0.
    fn of(batches: Vec<Vec<u8>>, leader_epoch: i32, now: Timestamp) -> Self {
        let mut state = PartitionLog::new(TopicPartition::new("t", 0), ProducerConfig::default());
        for batch in &batches {
            state.replay(&RecordBatch::read(batch).unwrap(), now).unwrap();
        }
        state.set_leader_epoch(Some(leader_epoch));
        Self { epoch_start_offset: state.end_offset(), state, batches }
    }

    fn read(&self) -> impl Iterator<Item = RecordBatch<'_>> {
        self.batches.iter().map(|bytes| RecordBatch::read(bytes).unwrap())
    }

    /// Commits all batches. Returns whether there were any.
    fn commit(&mut self) -> bool {
        let before = self.state.high_watermark();
        self.state.advance_high_watermark(self.state.end_offset());
        self.state.high_watermark() > before
    }

    fn is_committed(&self, batch: &RecordBatch<'_>) -> bool {
        batch.header().base_offset < self.state.high_watermark().max(self.epoch_start_offset)
    }

    /// The batches that the next leader has.
    fn surviving_batches(&self, keeps_uncommitted: bool) -> Vec<Vec<u8>> {
        let kept = self.read().filter(|it| keeps_uncommitted || self.is_committed(it));
        kept.map(|it| it.bytes().to_vec()).collect()
    }

    /// Removes tombstones and superseded records.
    fn compacted_batches(&self) -> Vec<Vec<u8>> {
        let mut last = BTreeMap::new();
        for (index, batch) in self.read().enumerate() {
            let records = batch.records().unwrap().map(Result::unwrap);
            last.extend(records.map(|it| (it.key, (index, it.offset_delta))));
        }
        let compacted = self.read().enumerate().filter_map(|(index, batch)| {
            let records = batch.records().unwrap().map(Result::unwrap);
            let kept = records
                .filter(|it| it.value.is_some() && last[&it.key] == (index, it.offset_delta));
            let (kept, mut bytes): (Vec<_>, _) =
                (kept.collect(), batch.bytes()[..HEADER_BYTES].to_vec());
            for record in &kept {
                put_signed(&mut bytes, record.bytes.len().try_into().unwrap());
                bytes.extend(record.bytes);
            }
            RECORD_COUNT.set(&mut bytes, i32::try_from(kept.len()).unwrap().to_be_bytes());
            set_length_and_crc(&mut bytes);
            (!kept.is_empty()).then_some(bytes)
        });
        compacted.collect()
    }
}

/// The leader of the partition with the descriptions. It accepts requests of any leader epoch.
pub(super) struct Leader {
    partition: Partition,
    pub(super) log: Log,
    pub(super) validator: LogValidator,
}

impl Leader {
    pub(super) fn append(&mut self, batch: &[u8], now: Timestamp) -> Result<(), ErrorCode> {
        let Log { state, batches, .. } = &mut self.log;
        let batch = self.validator.validate(batch, 13, now, &mut |_, _| None)?;
        state.append(&batch, Attempt::WITHOUT_CONNECTION, None, now, |batch| {
            batches.push(batch.parts().concat());
            Ok(())
        })?;
        Ok(())
    }

    /// Handles a request. A fetch returns one batch and a part of the next. A write is acknowledged
    /// before it is committed, which the plugin must not rely on.
    fn handle(&mut self, request: &Request, now: Timestamp) -> Result<Response, ErrorCode> {
        let (mut offset, mut batches) = (self.log.state.high_watermark(), Vec::new());
        match request.kind {
            _ if request.partition.topic_id != self.partition.topic_id => {
                return Err(ErrorCode::UnknownTopicId);
            }
            RequestKind::StartOffset => offset = 0,
            RequestKind::EndOffset if offset < self.log.epoch_start_offset => {
                return Err(ErrorCode::OffsetNotAvailable);
            }
            RequestKind::EndOffset => {}
            RequestKind::Replay(from) | RequestKind::Read(from) => {
                let mut visible = self
                    .log
                    .read()
                    .filter(|it| (from..offset).contains(&it.header().last_offset()));
                batches.extend(visible.next().map_or(&[][..], |it| it.bytes()));
                batches.extend(visible.next().map_or(&[][..], |it| &it.bytes()[..HEADER_BYTES]));
            }
            RequestKind::Write(ref batch) => self.append(batch, now)?,
        }
        Ok(Response { offset, batches: batches.into() })
    }
}

/// The progress of a plugin's request.
enum InFlight {
    Sent(Request),
    Handled(Request, Result<Response, ErrorCode>),
}

/// A group coordinator with its replica of `__consumer_offsets`.
struct Coordinator {
    shard: GroupShard,
    log: Log,
    /// `None` for a coordinator like Kafka's default one.
    plugin: Option<TopicPlugin>,
    in_flight: Option<InFlight>,
    responses: BTreeMap<RequestId, GroupResponse>,
    random: SeededRandom,
}

impl Coordinator {
    fn with_shard(&mut self, now: i64, call: impl FnOnce(&mut GroupShard, &mut GroupEnv<'_>)) {
        let Self { shard, log: Log { state, batches, .. }, plugin, responses, random, .. } = self;
        let (time, image) = (Timestamp::from_millis(now), &ClusterImage::new());
        let env = &mut GroupEnv { now: Monotonic::from_millis(now), time, image, random };
        call(shard, env);
        loop {
            while let Some(output) = shard.poll(state, env, |batch| {
                batches.push(batch.parts().concat());
                Ok(())
            }) {
                let GroupOutput::Respond { request, response } = output else {
                    panic!("{output:?}")
                };
                assert!(responses.insert(request, response).is_none());
            }
            if !plugin.as_mut().is_some_and(|plugin| plugin.exchange(shard, env)) {
                return;
            }
        }
    }

    /// Sends, handles or completes one request of the plugin. Returns `false` if there is none.
    fn step_plugin(&mut self, leader: Option<&mut Leader>, now: i64) -> bool {
        let Some(plugin) = &mut self.plugin else { return false };
        let time = Timestamp::from_millis(now);
        let mut has_stepped = true;
        match self.in_flight.take() {
            None => {
                self.in_flight = plugin.next_request(time).map(InFlight::Sent);
                has_stepped = self.in_flight.is_some();
            }
            Some(InFlight::Sent(request)) => {
                let response = leader.map(|leader| leader.handle(&request, time));
                let response = response.unwrap_or(Err(ErrorCode::UnknownTopicId));
                self.in_flight = Some(InFlight::Handled(request, response));
            }
            Some(InFlight::Handled(request, response)) => {
                plugin.handle_response(&request, response.map_err(RoundError::Code));
            }
        }
        self.with_shard(now, |_, _| {});
        has_stepped
    }
}

pub(super) struct Cluster {
    coordinator: Coordinator,
    /// Replaced coordinators, which are paused and do not know that they were replaced.
    paused: Vec<Coordinator>,
    /// Requests that have timed out, and may still reach the leader.
    delayed: Vec<Request>,
    /// `None` while the topic does not exist.
    pub(super) leader: Option<Leader>,
    pub(super) coordinator_epoch: i32,
    /// Whether the test has caused a difference between the topic and the groups.
    pub(super) may_differ: bool,
    next_id: u64,
    now: i64,
}

impl Cluster {
    /// A cluster with one coordinator, and without the topic.
    pub(super) fn new() -> Self {
        let now = 1_700_000_000_000;
        let coordinator = new_coordinator(Vec::new(), 0, Some(TopicState::default()), now);
        let (paused, delayed) = (Vec::new(), Vec::new());
        Self {
            coordinator,
            paused,
            delayed,
            leader: None,
            coordinator_epoch: 0,
            may_differ: false,
            next_id: 0,
            now,
        }
    }

    pub(super) const fn time(&self) -> Timestamp {
        Timestamp::from_millis(self.now)
    }

    pub(super) const fn leader(&mut self) -> &mut Leader {
        self.leader.as_mut().unwrap()
    }

    fn topic_state(&self) -> TopicState {
        TopicState { partition: self.leader.as_ref().map(|it| it.partition), defect: None }
    }

    fn set_leader(&mut self, leader: Option<Leader>) {
        self.leader = leader;
        let topic = self.topic_state();
        if let Some(plugin) = &mut self.coordinator.plugin {
            plugin.set_topic(topic);
        }
        self.coordinator.with_shard(self.now, |_, _| {});
    }

    pub(super) fn create_topic(&mut self) {
        self.next_id += 1;
        let topic_id = TopicId::from_u128(self.next_id.into());
        let config = |name| CONFIGS.iter().find(|it| it.0 == name).unwrap().1;
        let mut validator = LogValidator::default();
        validator.max_message_bytes = config("max.message.bytes").parse().unwrap();
        validator.timestamp_before_max_ms =
            config("message.timestamp.before.max.ms").parse().unwrap();
        let partition = Partition { topic_id, index: 0, leader: Some(0), leader_epoch: 0 };
        self.set_leader(Some(Leader {
            partition,
            log: Log::of(Vec::new(), 0, self.time()),
            validator,
        }));
    }

    pub(super) fn delete_topic(&mut self) {
        self.may_differ = true;
        self.set_leader(None);
    }

    /// Elects another leader for the descriptions, which has these batches.
    pub(super) fn replace_leader(&mut self, batches: Vec<Vec<u8>>) {
        let mut leader = self.leader.take().unwrap();
        leader.partition.leader_epoch += 1;
        leader.log = Log::of(batches, leader.partition.leader_epoch, self.time());
        self.set_leader(Some(leader));
    }

    pub(super) fn kill_leader(&mut self, keeps_uncommitted: bool) {
        let batches = self.leader().log.surviving_batches(keeps_uncommitted);
        self.replace_leader(batches);
    }

    /// Commits and compacts the whole partition.
    pub(super) fn compact(&mut self) {
        let log = &mut self.leader().log;
        log.commit();
        log.batches = log.compacted_batches();
    }

    /// Pauses the coordinator, and elects another.
    pub(super) fn replace_coordinator(&mut self, keeps_uncommitted: bool, has_plugin: bool) {
        self.coordinator_epoch += 1;
        self.may_differ |= !has_plugin;
        let batches = self.coordinator.log.surviving_batches(keeps_uncommitted);
        let topic = has_plugin.then(|| self.topic_state());
        let next = new_coordinator(batches, self.coordinator_epoch, topic, self.now);
        self.paused.push(mem::replace(&mut self.coordinator, next));
        self.check_invariants();
    }

    /// Fails the plugin's request with a timeout. The leader may still get it.
    pub(super) fn time_out_request(&mut self) {
        let Coordinator { plugin: Some(plugin), in_flight, .. } = &mut self.coordinator else {
            return;
        };
        if let Some(InFlight::Sent(request) | InFlight::Handled(request, _)) = in_flight.take() {
            plugin.handle_response(&request, Err(RoundError::Code(ErrorCode::RequestTimedOut)));
            self.delayed.push(request);
        }
    }

    /// Delivers the delayed requests, and runs the paused coordinators' plugins for some steps.
    /// Their calls do not time out: the monotonic clock of a suspended machine stands still.
    pub(super) fn resume_late_calls(&mut self, steps: usize) {
        for request in mem::take(&mut self.delayed) {
            let time = self.time();
            self.leader.as_mut().map(|leader| leader.handle(&request, time));
            self.check_invariants();
        }
        for index in 0..self.paused.len() {
            for _ in 0..steps {
                if !self.paused[index].step_plugin(self.leader.as_mut(), self.now) {
                    break;
                }
                self.check_invariants();
            }
        }
    }

    /// Advances the clocks, and expires the leader's producer state. No timer of a shard runs.
    pub(super) fn advance_clock(&mut self, ms: i64) {
        self.now += ms;
        let time = self.time();
        self.leader.as_mut().map(|leader| leader.log.state.expire_producers(time));
    }

    pub(super) fn commit_groups(&mut self) -> bool {
        let has_committed = self.coordinator.log.commit();
        self.coordinator.with_shard(self.now, |_, _| {});
        self.check_invariants();
        has_committed
    }

    pub(super) fn commit_descriptions(&mut self) -> bool {
        self.leader.as_mut().is_some_and(|leader| leader.log.commit())
    }

    pub(super) fn step_plugin(&mut self) -> bool {
        if let Some(plugin) = &mut self.coordinator.plugin {
            plugin.expire(Monotonic::from_millis(self.now));
        }
        let has_stepped = self.coordinator.step_plugin(self.leader.as_mut(), self.now);
        self.check_invariants();
        has_stepped
    }

    /// Runs the next step. Returns `false` if there is none.
    pub(super) fn step(&mut self) -> bool {
        self.commit_groups()
            || self.commit_descriptions()
            || self.step_plugin()
            || self.commit_groups()
    }

    /// Runs all steps, and returns their count.
    pub(super) fn run_until_idle(&mut self) -> usize {
        (0..100_000).find(|_| !self.step()).expect("the plugin becomes idle")
    }

    /// The groups that have a description in these batches of the topic.
    fn stored_in(batches: &[RecordBatch<'_>]) -> Vec<String> {
        let mut has_value = BTreeMap::new();
        for batch in batches.iter().filter(|it| it.header().producer_id == PRODUCER_ID) {
            for record in batch.records().unwrap().map(Result::unwrap) {
                let key = str::from_utf8(record.key.unwrap()).unwrap();
                has_value.extend(key.strip_prefix("group:").map(|id| (id, record.value.is_some())));
            }
        }
        has_value.into_iter().filter(|it| it.1).map(|it| it.0.to_owned()).collect()
    }

    /// The groups that have a description in the leader's log.
    pub(super) fn stored(&self) -> Vec<String> {
        Self::stored_in(&self.leader.iter().flat_map(|it| it.log.read()).collect::<Vec<_>>())
    }

    /// The stored topology epoch in the record of [`GROUP`], or `None` if the group is gone.
    pub(super) fn stored_epoch(&mut self) -> Option<i32> {
        let epochs = self.coordinator.shard.as_ref().topology_epochs(GROUP);
        epochs.map(|it| it.description.stored)
    }

    /// Asserts that the description of [`GROUP`] is neither lost nor leaked, whether or not the
    /// topic's uncommitted batches survive.
    pub(super) fn check_invariants(&mut self) {
        let stored_epoch = self.stored_epoch();
        let Some(leader) = self.leader.as_ref().filter(|_| !self.may_differ) else { return };
        let batches: Vec<_> = leader.log.read().collect();
        let committed = batches.partition_point(|it| leader.log.is_committed(it));
        for count in BTreeSet::from([committed, batches.len()]) {
            let is_stored = Self::stored_in(&batches[..count]).contains(&GROUP.into());
            match stored_epoch {
                None | Some(-1) => assert!(!is_stored, "a description is leaked"),
                Some(0..) => assert!(is_stored, "a description is lost"),
                Some(_) => {}
            }
        }
    }

    fn request(
        &mut self,
        call: impl FnOnce(&mut GroupShard, RequestId, &mut GroupEnv<'_>),
    ) -> RequestId {
        self.next_id += 1;
        let request = RequestId(self.next_id);
        self.coordinator.with_shard(self.now, |shard, env| call(shard, request, env));
        self.check_invariants();
        request
    }

    pub(super) fn take_response(&mut self, request: RequestId) -> Option<GroupResponse> {
        self.coordinator.responses.remove(&request)
    }

    /// Sends a heartbeat. Member epoch 0 joins the group, and -1 leaves it.
    pub(super) fn heartbeat(&mut self, group_id: &str, member_epoch: i32) -> RequestId {
        let source_topics = vec!["lines".into()];
        let subtopology = Subtopology { id: "0".into(), source_topics, ..Subtopology::default() };
        let topology = StreamsTopology { epoch: 0, subtopologies: vec![subtopology] };
        let heartbeat = StreamsHeartbeat {
            group_id,
            member_id: "member",
            member_epoch,
            rebalance_timeout_ms: 60_000,
            topology: (member_epoch == 0).then_some(&topology),
            active_tasks: Some(&[]),
            standby_tasks: Some(&[]),
            warmup_tasks: Some(&[]),
            version: 1,
            ..StreamsHeartbeat::default()
        };
        self.request(|shard, id, env| shard.streams_heartbeat(id, &heartbeat, env))
    }

    pub(super) fn push(&mut self, group_id: &str, description: TopologyDescription) -> RequestId {
        self.request(|shard, id, env| {
            shard.push_topology_description(id, group_id, "member", 0, description, env);
        })
    }

    pub(super) fn describe(&mut self, group_id: &str) -> RequestId {
        self.request(|shard, id, _| shard.describe_streams_group(id, group_id, true))
    }

    pub(super) fn delete(&mut self, group_id: &str) -> RequestId {
        self.request(|shard, id, env| shard.coordinator().delete_groups(id, &[group_id], env))
    }
}

/// Loads a coordinator. It has a plugin if the state of the topic is given.
fn new_coordinator(
    batches: Vec<Vec<u8>>,
    leader_epoch: i32,
    topic: Option<TopicState>,
    now: i64,
) -> Coordinator {
    let streams = StreamsConfig::default().with_initial_rebalance_delay_ms(0);
    let config = GroupConfig::default().with_streams_groups(streams);
    let plugin = topic.map_or(Plugin::Absent, |_| Plugin::Present(Fencing::Tokens));
    let topology = TopologyConfig::default().with_plugin(plugin);
    let mut shard = GroupShard::with_topology(config, topology, leader_epoch);
    let log = Log::of(batches, leader_epoch, Timestamp::from_millis(now));
    for batch in log.read() {
        shard.replay(&batch, &mut |_, _| None).unwrap();
    }
    let fence = Fence { offsets_topic_id: TopicId::from_u128(1), leader_epoch, write_id: 0 };
    let plugin = topic.map(|topic| TopicPlugin::new(fence, topic, None));
    let (responses, random) = (BTreeMap::new(), SeededRandom::new(0));
    let mut coordinator = Coordinator { shard, log, plugin, in_flight: None, responses, random };
    coordinator.with_shard(now, |_, _| {});
    coordinator
}
