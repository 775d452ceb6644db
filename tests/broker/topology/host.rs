//! A group coordinator shard with a streams topology description plugin. The test advances the log,
//! the plugin calls and the leadership one step at a time.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use bytes::Bytes;
use kafka_coordination::broker::{GroupShard, PluginCall, Shard};
use kafka_coordination::group::streams::{
    StreamsConfig, StreamsHeartbeat, StreamsHeartbeatResponse, TopologyDescription, TopologyNode,
};
use kafka_coordination::group::{
    GroupConfig, GroupEnv, GroupOutput, GroupProtocol, GroupResponse, GroupWriteKind, JoinGroup,
};
use kafka_coordination::group_record::{
    GroupRecordKey, GroupRecordType, StreamsGroupMetadataValue, StreamsTopology, Subtopology,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::producer::{Content, MarkerKind};
use kafka_coordination::topology::{
    Ending, Fencing, InMemoryPlugin, Plugin, TopologyConfig, TopologyEpoch,
};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker, TransactionResponse};
use kafka_coordination::{Monotonic, RequestId, SeededRandom, TransactionVersion};

use crate::events::without_host_mistakes;
use crate::recorded_groups::{RecordedGroups, check_queries, offset_commit};
use crate::replica::{NOW, Replica};

pub(super) const GROUP: &str = "words";
pub(super) const MEMBER: &str = "member";
/// The epoch of the group's topology.
pub(super) const TOPOLOGY_EPOCH: i32 = 3;
/// The stored topology epoch if no description is stored.
pub(super) const NOT_STORED: i32 = -1;
/// The stored topology epoch while the plugin may or may not hold a description.
pub(super) const UNCERTAIN: i32 = -2;

pub(super) fn description() -> TopologyDescription {
    let source = TopologyNode { name: "in".into(), node_type: 1, ..TopologyNode::default() };
    TopologyDescription { subtopologies: vec![("0".into(), vec![source])], ..<_>::default() }
}

pub(super) struct Host {
    pub(super) replica: Replica,
    pub(super) shard: GroupShard,
    pub(super) plugin: InMemoryPlugin<TopologyDescription>,
    /// Plugin calls of this shard that have not taken effect yet.
    pub(super) calls: VecDeque<PluginCall>,
    /// Plugin calls that have taken effect, and whose results are not reported yet.
    executed_calls: VecDeque<(PluginCall, Ending)>,
    /// Abandoned plugin calls: no shard waits for them, but they may still take effect.
    pub(super) abandoned_calls: Vec<PluginCall>,
    /// The requests that have no response yet.
    pub(super) pending_requests: BTreeSet<RequestId>,
    responses: BTreeMap<RequestId, GroupResponse>,
    next_request: u64,
    leader_epoch: i32,
    now: Monotonic,
    random: SeededRandom,
}

pub(super) fn shard(leader_epoch: i32) -> GroupShard {
    let streams = StreamsConfig::default().with_initial_rebalance_delay_ms(0);
    let config = GroupConfig::default().with_initial_rebalance_delay_ms(0);
    let config = config.with_streams_groups(streams).with_offsets_retention_ms(600_000);
    let topology = TopologyConfig::default().with_plugin(Plugin::Present(Fencing::Tokens));
    GroupShard::with_topology(config, topology, leader_epoch)
}

/// Member epoch 0 joins the group, and -1 leaves it.
pub(super) fn send_heartbeat(
    shard: &mut GroupShard,
    id: RequestId,
    member_epoch: i32,
    version: i16,
    env: &mut GroupEnv<'_>,
) {
    let source_topics = vec!["lines".into()];
    let subtopology = Subtopology { id: "0".into(), source_topics, ..Subtopology::default() };
    let topology = StreamsTopology { epoch: TOPOLOGY_EPOCH, subtopologies: vec![subtopology] };
    let heartbeat = StreamsHeartbeat {
        group_id: GROUP,
        member_id: MEMBER,
        member_epoch,
        rebalance_timeout_ms: 60_000,
        topology: (member_epoch == 0).then_some(&topology),
        active_tasks: Some(&[]),
        standby_tasks: Some(&[]),
        warmup_tasks: Some(&[]),
        version,
        ..StreamsHeartbeat::default()
    };
    shard.streams_heartbeat(id, &heartbeat, env);
}

const fn marker(producer_id: i64, commit: bool) -> TransactionMarker {
    TransactionMarker::new(ProducerKey::new(producer_id, 0), commit, 0, TransactionVersion::V1)
}

impl Host {
    pub(super) fn new() -> Self {
        let mut host = Self {
            replica: Replica::new(GroupShard::TOPIC),
            shard: shard(0),
            plugin: InMemoryPlugin::new(0),
            calls: VecDeque::new(),
            executed_calls: VecDeque::new(),
            abandoned_calls: Vec::new(),
            pending_requests: BTreeSet::new(),
            responses: BTreeMap::new(),
            next_request: 0,
            leader_epoch: 0,
            now: Monotonic::from_millis(0),
            random: SeededRandom::new(0),
        };
        host.with_shard(|_, _| {});
        host
    }

    /// Calls the shard, polls it, and checks the invariants. The shard is the host of its topology
    /// manager, and must make no mistake.
    pub(super) fn with_shard(&mut self, call: impl FnOnce(&mut GroupShard, &mut GroupEnv<'_>)) {
        without_host_mistakes(|| self.call_and_poll(call));
    }

    fn call_and_poll(&mut self, call: impl FnOnce(&mut GroupShard, &mut GroupEnv<'_>)) {
        let (image, Replica { log, disk }) = (&ClusterImage::new(), &mut self.replica);
        let time = NOW.saturating_add(self.now.as_millis());
        let env = &mut GroupEnv { now: self.now, time, image, random: &mut self.random };
        call(&mut self.shard, env);
        while let Some(output) = self.shard.poll(log, env, |batch| disk.store(batch)) {
            let GroupOutput::Respond { request, response } = output else { panic!("{output:?}") };
            assert!(self.pending_requests.remove(&request), "a second response: {response:?}");
            self.responses.insert(request, response);
        }
        while let Some(call) = self.shard.poll_plugin_call() {
            if !matches!(call, PluginCall::Get(_)) {
                assert_eq!(
                    self.stored_epochs()[0],
                    Some(UNCERTAIN),
                    "{call:?} before the uncertain epoch is committed"
                );
            }
            self.calls.push_back(call);
        }
        self.check_invariants();
    }

    /// Returns each stored topology epoch that a new leader may load: the one in the committed log,
    /// and the one after each later batch. `None` if the log has no such streams group.
    pub(super) fn stored_epochs(&self) -> Vec<Option<i32>> {
        let (mut stored, mut epochs) = (None, vec![None]);
        for batch in self.replica.disk.read() {
            for record in batch.records().unwrap().map(Result::unwrap) {
                let key = GroupRecordKey::decode(record.key.unwrap()).ok();
                if key.is_some_and(|key| key.record_type == GroupRecordType::StreamsGroupMetadata) {
                    let value =
                        record.value.map(|it| StreamsGroupMetadataValue::decode(it).unwrap());
                    stored = value.map(|value| value.stored_description_topology_epoch);
                }
            }
            if batch.header().last_offset() < self.replica.log.high_watermark() {
                epochs.clear();
            }
            epochs.push(stored);
        }
        epochs
    }

    /// Asserts that no description is lost or leaked, whichever log prefix survives a failover.
    pub(super) fn check_invariants(&self) {
        let plugin_epoch = self.plugin.epoch(GROUP).map(TopologyEpoch::get);
        for stored in self.stored_epochs() {
            match stored {
                Some(UNCERTAIN) => {}
                None | Some(NOT_STORED) => {
                    assert_eq!(plugin_epoch, None, "a description is leaked");
                }
                Some(_) => assert_eq!(plugin_epoch, stored, "a description is lost"),
            }
        }
    }

    /// Asserts that the coordinator answers the queries of the topology manager as the log does.
    pub(super) fn check_queries(&self) {
        let mut states = vec![RecordedGroups::default()];
        for batch in self.replica.disk.read() {
            let (producer_id, producer_epoch) = (batch.header().producer_id, 0);
            let kind = match batch.producer_batch().unwrap().content {
                Content::Marker(it) => marker(producer_id, it.kind == MarkerKind::Commit).into(),
                _ if producer_id >= 0 => {
                    GroupWriteKind::Transactional { producer_id, producer_epoch }
                }
                _ => GroupWriteKind::Plain,
            };
            let records = batch.records().unwrap().map(Result::unwrap);
            let state =
                states.last().unwrap().after(kind, records.map(|it| (it.key.unwrap(), it.value)));
            if batch.header().last_offset() < self.replica.log.high_watermark() {
                states.clear();
            }
            states.push(state);
        }
        check_queries(self.shard.as_ref(), (GROUP, &[MEMBER, "unknown"]), &states, true);
    }

    /// Sends `TxnOffsetCommit`, which the transaction coordinator verifies at once.
    pub(super) fn stage_offset(&mut self, producer_id: i64) {
        let (log, producer) = (&mut self.replica.log, ProducerKey::new(producer_id, 0));
        let verified = TransactionResponse::AddPartitions(Ok(())).into();
        let admission = log.offset_commit_admission(producer, 3, NOW).unwrap();
        let admitted = admission.map(|it| log.finish_admission(it, verified).unwrap());
        let commit = offset_commit(GROUP);
        self.request(|shard, id, env| shard.stage_offsets(id, producer, &commit, admitted, env));
    }

    pub(super) fn end_transaction(&mut self, producer_id: i64, commit: bool) {
        self.request(|shard, id, env| shard.write_marker(id, &marker(producer_id, commit), env));
    }

    /// Commits one batch, if there is one.
    pub(super) fn commit_next_batch(&mut self) -> bool {
        let Replica { log, disk } = &mut self.replica;
        let mut end_offsets = disk.read().map(|batch| batch.header().last_offset() + 1);
        let Some(end) = end_offsets.find(|&end| end > log.high_watermark()) else { return false };
        drop(end_offsets);
        log.advance_high_watermark(end);
        self.with_shard(|_, _| {});
        true
    }

    fn execute(&mut self, call: &PluginCall) -> Ending {
        let is_done = match call {
            PluginCall::Set(call, description) => self.plugin.set(call, description.clone()),
            PluginCall::Delete(call) => self.plugin.delete(call),
            PluginCall::Get(_) => true,
        };
        self.check_invariants();
        if is_done { Ending::Done } else { Ending::Failed(None) }
    }

    /// Executes the next plugin call, if there is one.
    pub(super) fn execute_next_call(&mut self) -> bool {
        let Some(call) = self.calls.pop_front() else { return false };
        let outcome = self.execute(&call);
        self.executed_calls.push_back((call, outcome));
        true
    }

    /// Reports the result of the next executed plugin call to the shard, if there is one.
    pub(super) fn report_next_result(&mut self) -> bool {
        let Some((call, outcome)) = self.executed_calls.pop_front() else { return false };
        self.complete_call(call, outcome);
        true
    }

    /// Reports the next plugin call as failed. It may still take effect later.
    pub(super) fn fail_next_call(&mut self, outcome: Ending) {
        if let Some(call) = self.calls.pop_front() {
            self.abandoned_calls.extend(match &call {
                PluginCall::Set(call, it) => Some(PluginCall::Set(call.clone(), it.clone())),
                PluginCall::Delete(call) => Some(PluginCall::Delete(call.clone())),
                PluginCall::Get(_) => None,
            });
            self.complete_call(call, outcome);
        }
    }

    fn complete_call(&mut self, call: PluginCall, outcome: Ending) {
        match call {
            PluginCall::Set(call, _) => {
                self.with_shard(|it, env| it.set_ended(&call, outcome, env));
            }
            PluginCall::Delete(call) => {
                self.with_shard(|it, env| it.delete_ended(&call, outcome, env));
            }
            PluginCall::Get(call) => {
                let found = self.plugin.get(call.group_id(), call.epoch()).cloned();
                let result = if outcome.is_done() { Ok(found) } else { Err("failed".into()) };
                self.with_shard(|shard, env| shard.get_ended(call, result, env));
            }
        }
    }

    /// Lets the abandoned plugin calls take effect, and reports their results to the current shard.
    pub(super) fn apply_abandoned_calls(&mut self) {
        for call in core::mem::take(&mut self.abandoned_calls) {
            let outcome = self.execute(&call);
            self.complete_call(call, outcome);
        }
    }

    /// Runs the next commit, result report or plugin call. Returns `false` if there is none.
    pub(super) fn step(&mut self) -> bool {
        self.commit_next_batch() || self.report_next_result() || self.execute_next_call()
    }

    pub(super) fn run_until_idle(&mut self) {
        while self.step() {}
    }

    /// Advances the clock, and handles the timeouts that expire.
    pub(super) fn advance_clock(&mut self, ms: i64) {
        self.now = self.now.saturating_add(ms);
        while self.shard.next_deadline().is_some_and(|deadline| deadline <= self.now) {
            self.with_shard(Shard::handle_timeout);
        }
    }

    /// Revokes the shard's leadership. The shard then responds to all pending requests.
    pub(super) fn resign(&mut self) {
        self.replica.log.set_leader_epoch(None);
        self.with_shard(|_, _| {});
        assert_eq!(self.pending_requests, BTreeSet::new());
    }

    /// Crashes the broker. The next leader has the committed batches, or all batches if
    /// `keeps_uncommitted`. It gets the unreported results of the previous shard's plugin calls,
    /// and its request ids start again at 0.
    pub(super) fn crash(&mut self, keeps_uncommitted: bool) {
        let log = &self.replica.log;
        let end = if keeps_uncommitted { log.end_offset() } else { log.high_watermark() };
        self.leader_epoch += 1;
        self.replica.fail_over(end, self.leader_epoch);
        self.abandoned_calls.extend(self.calls.drain(..));
        self.pending_requests.clear();
        self.responses.clear();
        self.next_request = 0;
        self.shard = shard(self.leader_epoch);
        // The stored topology epochs must survive both kinds of load.
        if self.replica.disk.batches.len().is_multiple_of(2) {
            self.replica.recover_from_checkpoint();
            self.shard.load_from(&self.replica.log).unwrap();
        } else {
            for batch in self.replica.disk.read() {
                self.shard.replay(&batch, &mut |_, _| None).unwrap();
            }
        }
        self.with_shard(|_, _| {});
    }

    pub(super) fn request(
        &mut self,
        call: impl FnOnce(&mut GroupShard, RequestId, &mut GroupEnv<'_>),
    ) -> RequestId {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        self.pending_requests.insert(request);
        self.with_shard(|shard, env| call(shard, request, env));
        request
    }

    /// Runs until nothing is in progress, and returns the response.
    pub(super) fn response(&mut self, request: RequestId) -> GroupResponse {
        self.run_until_idle();
        self.responses.remove(&request).unwrap()
    }

    pub(super) fn heartbeat(&mut self, member_epoch: i32, version: i16) -> RequestId {
        self.request(|shard, id, env| send_heartbeat(shard, id, member_epoch, version, env))
    }

    pub(super) fn heartbeat_response(
        &mut self,
        epoch: i32,
        version: i16,
    ) -> StreamsHeartbeatResponse {
        let request = self.heartbeat(epoch, version);
        match self.response(request) {
            GroupResponse::StreamsGroupHeartbeat(Ok(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Sends `StreamsGroupTopologyDescriptionUpdate`.
    pub(super) fn push_description(&mut self, description: TopologyDescription) -> RequestId {
        self.request(|shard, id, env| {
            shard.push_topology_description(id, GROUP, MEMBER, TOPOLOGY_EPOCH, description, env);
        })
    }

    pub(super) fn describe(&mut self) -> RequestId {
        self.request(|shard, id, _| shard.describe_streams_group(id, GROUP, true))
    }

    pub(super) fn delete(&mut self, group_ids: &[&str]) -> RequestId {
        self.request(|shard, id, env| shard.coordinator().delete_groups(id, group_ids, env))
    }

    /// Sends a classic `JoinGroup` of version 3, which needs no `MEMBER_ID_REQUIRED` round trip.
    pub(super) fn classic_join(&mut self, member_id: &str) -> RequestId {
        let join = JoinGroup {
            version: 3,
            group_id: GROUP,
            member_id,
            instance_id: None,
            client_id: "classic",
            client_host: "/10.0.0.1",
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "connect",
            protocols: &[GroupProtocol { name: "default", metadata: &Bytes::from_static(b"m") }],
        };
        self.request(|shard, id, env| shard.join(id, &join, env))
    }
}
