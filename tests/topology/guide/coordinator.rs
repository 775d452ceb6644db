//! Runs a `TopologyManager` on a `GroupCoordinator`, with the slow log, the slow plugin and the
//! crashes of the guide's tests. It checks the coordinator's queries, barriers and warnings.

mod aging;

include!("coordinator/shard.rs");

use super::plugin::{FENCINGS, SlowPlugin, below};
use super::{CLEANUP_MS, GROUPS, STEPS};
use crate::events::host_mistakes;
use crate::fixtures::{PUSH_REQUEST, at_ms};
use crate::recorded_groups::{
    PLAIN_REQUESTS, PRODUCER_IDS, RecordedGroups, check_queries, offset_commit, send_plain_request,
};
use crate::seed::seeds;
use crate::streams_host::{Record, config_without_delays, join, minimal_heartbeat, topology};
use bytes::Bytes;
use kafka_coordination::group::offsets::{Producer, TransactionEnd};
use kafka_coordination::group::{
    GroupOutput, GroupProtocol, GroupResponse, GroupWrite, GroupWriteKind, JoinGroup,
};
use kafka_coordination::group_record::{
    GroupRecordKey, GroupRecordType, StreamsGroupMetadataValue, StreamsTopology,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{Monotonic, SeededRandom, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

const MEMBER: &str = PUSH_REQUEST.member_id;
/// The instance id and the member id of a static member.
const INSTANCE: &str = "static";

/// The requests that have no response, and the plugin calls that are about to start.
#[derive(Default)]
struct Connections {
    last_request: u64,
    /// The group of each request, and the member epoch of a heartbeat.
    at_coordinator: BTreeMap<RequestId, (&'static str, i32)>,
    at_manager: BTreeSet<OperationId>,
    calls: Vec<TopologyEffect>,
    /// Whether a push has succeeded.
    has_stored: bool,
}

impl Connections {
    fn open(&mut self, group_id: &'static str, member_epoch: i32) -> RequestId {
        self.last_request += 1;
        self.at_coordinator.insert(RequestId(self.last_request), (group_id, member_epoch));
        RequestId(self.last_request)
    }
}

impl Host for Connections {
    fn send(&mut self, effect: TopologyEffect) {
        match effect {
            TopologyEffect::AnswerPush { operation, result } => {
                assert!(self.at_manager.remove(&operation), "one response to each request");
                self.has_stored |= result.is_ok();
            }
            TopologyEffect::RefuseDeleteGroups { operation, .. } => {
                assert!(self.at_manager.remove(&operation), "one response to each request");
            }
            call => self.calls.push(call),
        }
    }

    fn request(&mut self, operation: OperationId) -> RequestId {
        assert!(self.at_manager.remove(&operation), "one response to each request");
        self.open("", 0)
    }
}

struct Broker {
    config: GroupConfig,
    fencing: Fencing,
    declares_plugin: bool,
    /// `None` while the broker is down.
    shard: Option<Shard>,
    leader_epoch: i32,
    connections: Connections,
    batches: Vec<(GroupWriteKind, Vec<Record>)>,
    /// The groups in an empty log, and after each batch.
    states: Vec<RecordedGroups>,
    /// How many batches no crash can remove.
    committed: usize,
    in_flight: Option<GroupWrite>,
    is_failing: bool,
    plugin: SlowPlugin,
    /// The groups whose member was asked for its description, and has not sent it.
    asked: BTreeSet<&'static str>,
    random: SeededRandom,
    now: Monotonic,
}

impl Broker {
    fn new(seed: u64, fencing: Fencing, declares_plugin: bool) -> Self {
        Self {
            config: GroupConfig::default().with_offsets_retention_ms(CLEANUP_MS),
            fencing,
            declares_plugin,
            shard: None,
            leader_epoch: 0,
            connections: Connections::default(),
            batches: Vec::new(),
            states: vec![RecordedGroups::default()],
            committed: 0,
            in_flight: None,
            is_failing: false,
            plugin: SlowPlugin::new(fencing, false),
            asked: BTreeSet::new(),
            random: SeededRandom::new(seed),
            now: at_ms(0),
        }
    }

    fn end_offset(&self, batches: usize) -> i64 {
        // A marker takes one offset.
        let offsets = self.batches[..batches].iter().map(|it| it.1.len().max(1));
        offsets.sum::<usize>().try_into().unwrap()
    }

    /// Makes a call if the broker is up, and then runs the shard.
    fn call(&mut self, call: impl FnOnce(&mut Shard, &mut Connections, &mut GroupEnv<'_>)) {
        let Self { shard: Some(shard), connections, random, now, .. } = self else { return };
        let (image, time) = (&ClusterImage::new(), Timestamp::from_millis(now.as_millis()));
        let env = &mut GroupEnv { now: *now, time, image, random };
        call(shard, connections, env);
        loop {
            shard.run(connections, env);
            match shard.groups.poll() {
                Some(GroupOutput::Append(write)) => self.in_flight = Some(write),
                Some(GroupOutput::Respond { request, response }) => {
                    let (group_id, epoch) = connections.at_coordinator.remove(&request).unwrap();
                    match response {
                        GroupResponse::StreamsGroupHeartbeat(Ok(mut response)) => {
                            let request = heartbeat(group_id, epoch);
                            shard.on_heartbeat_response(&request, &mut response, env);
                            self.asked.extend(response.is_description_required.then_some(group_id));
                        }
                        GroupResponse::JoinGroup(it) => shard.on_join_response(group_id, &it, env),
                        _ => {}
                    }
                }
                Some(other) => panic!("{other:?}"),
                None if shard.groups.next_deadline().is_some_and(|due| due <= env.now) => {
                    shard.groups.handle_timeout(env);
                }
                None => break,
            }
        }
        connections.calls.drain(..).for_each(|call| self.plugin.start(call, *now));
    }

    fn step(&mut self) {
        let group_id = GROUPS[below(&mut self.random, GROUPS.len())];
        let choice = below(&mut self.random, 60);
        let kept =
            self.committed + below(&mut self.random, self.batches.len() - self.committed + 1);
        match choice {
            0..14 => self.append(),
            14..24 => self.commit(kept),
            24..28 => self.commit(self.batches.len()),
            28..36 if self.plugin.has_calls() => self.end_call(true),
            36 => self.is_failing = below(&mut self.random, 3) == 0,
            37 => self.wait(CLEANUP_MS),
            38 => self.crash(kept),
            39..44 => self.load(),
            44..48 => self.send_heartbeat(group_id, 0),
            48..51 => self.send_heartbeat(group_id, -1),
            51 => self.delete_groups(),
            52 => self.join_as_classic_member(GROUPS[0]),
            // A member may also push because of an earlier response.
            _ if self.asked.contains(group_id) || choice > 56 => self.push(group_id),
            _ => {}
        }
        self.wait(300);
    }

    /// Sends a request that the descriptions depend on only through the queries of the manager.
    fn send_other_request(&mut self) {
        let group_id = GROUPS[below(&mut self.random, GROUPS.len())];
        let producer = Producer { id: PRODUCER_IDS[below(&mut self.random, 2)], epoch: 0 };
        match below(&mut self.random, 6 + PLAIN_REQUESTS) {
            0 => self.call(|Shard { groups, .. }, it, env| {
                groups.stage_offsets(it.open(group_id, 0), producer, &offset_commit(group_id), env);
            }),
            choice @ 1..3 => self.end_transaction(producer.id, choice == 1),
            // A static member joins, leaves, or leaves only for a restart.
            choice @ 3..6 => self.heartbeat_as(Some(INSTANCE), group_id, [0, -1, -2][choice - 3]),
            choice => self.call(|Shard { groups, .. }, it, env| {
                send_plain_request(groups, it.open("", 0), (group_id, MEMBER), choice - 6, env);
            }),
        }
    }

    fn end_transaction(&mut self, id: i64, is_committed: bool) {
        let producer = Producer { id, epoch: 0 };
        let end = TransactionEnd { producer, is_committed, coordinator_epoch: 0 };
        self.call(|shard, it, env| shard.groups.end_transaction(it.open("", 0), &end, env));
    }

    fn wait(&mut self, ms: i64) {
        self.now = self.now.saturating_add(ms);
        self.call(|_, _, _| {});
    }

    fn append(&mut self) {
        let Some(write) = self.in_flight.take() else { return };
        let mut result = Err(ErrorCode::NotEnoughReplicas);
        if !self.is_failing {
            result = Ok(self.end_offset(self.batches.len()));
            let records = write.records().map(|(key, value)| (key.into(), value.map(Into::into)));
            self.batches.push((write.kind(), records.collect()));
            self.states.push(self.states.last().unwrap().after(write.kind(), write.records()));
        }
        self.call(|shard, _, env| shard.groups.appended(write.id(), result, env));
    }

    fn commit(&mut self, batches: usize) {
        self.committed = batches;
        let high_watermark = self.end_offset(batches);
        self.call(|shard, _, env| shard.groups.committed(high_watermark, env));
    }

    fn end_call(&mut self, has_faults: bool) {
        let Self { shard, plugin, random, now, .. } = self;
        let (manager, groups) = shard.as_mut().map(|it| (&mut it.manager, &it.groups)).unzip();
        plugin.end_call(has_faults, manager.zip(groups.as_ref()), random, *now);
        self.wait(0);
    }

    /// The log keeps this many batches. The broker resigns if it loses none, and else crashes.
    fn crash(&mut self, batches: usize) {
        if batches == self.batches.len() {
            self.call(|shard, _, env| {
                shard.groups.close(env);
                shard.manager.unloaded();
            });
            assert_eq!(self.connections.at_coordinator, BTreeMap::new());
            while self.plugin.has_calls() && !self.connections.at_manager.is_empty() {
                self.end_call(true);
            }
            assert_eq!(self.connections.at_manager, BTreeSet::new());
        }
        self.shard = None;
        self.in_flight = None;
        self.batches.truncate(batches);
        self.states.truncate(batches + 1);
        self.connections.at_coordinator.clear();
        self.connections.at_manager.clear();
    }

    fn load(&mut self) {
        if self.shard.is_some() {
            return;
        }
        let (config, streams) = (self.config.clone(), config_without_delays());
        let mut shard = Shard::new(config.clone(), streams.clone(), self.fencing);
        if !self.declares_plugin {
            shard.groups = GroupCoordinator::new(config.with_streams_groups(streams));
        }
        for (kind, records) in &self.batches {
            if let GroupWriteKind::Marker { producer_id, commit, .. } = *kind {
                shard.groups.replay_end(producer_id, commit);
            }
            for (key, value) in records {
                if let GroupWriteKind::Transactional { producer_id, .. } = *kind {
                    shard.groups.replay_staged(producer_id, key, value.as_deref()).unwrap();
                } else {
                    shard.groups.replay(key, value.as_deref()).unwrap();
                }
            }
        }
        self.shard = Some(shard);
        self.leader_epoch += 1;
        let (end, epoch) = (self.end_offset(self.batches.len()), self.leader_epoch);
        let high_watermark = self.end_offset(self.committed);
        self.call(|shard, _, env| shard.loaded(epoch, end, high_watermark, env).unwrap());
    }

    /// The member joins with the epoch 0, and leaves with -1. Each new group has another topology.
    fn send_heartbeat(&mut self, group_id: &'static str, member_epoch: i32) {
        self.heartbeat_as(None, group_id, member_epoch);
    }

    fn heartbeat_as(
        &mut self,
        instance_id: Option<&str>,
        group_id: &'static str,
        member_epoch: i32,
    ) {
        let member_id = instance_id.unwrap_or(MEMBER);
        let next_epoch = self.batches.len().try_into().unwrap();
        self.call(|shard, connections, env| {
            let epoch = shard.groups.topology_epochs(group_id).map_or(next_epoch, |it| it.current);
            let topology = StreamsTopology { epoch, ..topology(1) };
            let request = match member_epoch {
                0 => StreamsHeartbeat { group_id, version: 1, ..join(MEMBER, &topology) },
                _ => heartbeat(group_id, member_epoch),
            };
            let request = StreamsHeartbeat { member_id, instance_id, ..request };
            shard.groups.streams_heartbeat(connections.open(group_id, member_epoch), &request, env);
        });
    }

    fn push(&mut self, group_id: &'static str) {
        self.asked.remove(group_id);
        self.call(|Shard { groups, manager }, connections, env| {
            let topology_epoch = groups.topology_epochs(group_id).map_or(0, |it| it.current);
            let push = PushRequest { group_id, topology_epoch, ..PUSH_REQUEST };
            connections.at_manager.insert(manager.push(&push, &&*groups, env.random, env.now));
        });
    }

    fn delete_groups(&mut self) {
        self.call(|Shard { groups, manager }, connections, env| {
            connections.at_manager.insert(manager.delete_groups(GROUPS, &&*groups, env.now));
        });
    }

    fn join_as_classic_member(&mut self, group_id: &'static str) {
        let join = JoinGroup {
            version: 9,
            group_id,
            member_id: "",
            instance_id: None,
            client_id: "classic",
            client_host: "/10.0.0.1",
            session_timeout_ms: 6_000,
            rebalance_timeout_ms: 6_000,
            protocol_type: "consumer",
            protocols: &[GroupProtocol { name: "range", metadata: &Bytes::new() }],
        };
        self.call(|shard, it, env| shard.groups.join(it.open(group_id, 0), &join, env));
    }

    /// The stored epoch in the last committed record of a streams group, unless it is removed.
    fn recorded(&self, group_id: &str) -> Option<StoredEpoch> {
        let key = GroupRecordKey { record_type: GroupRecordType::StreamsGroupMetadata, group_id };
        let mut records = self.batches[..self.committed].iter().flat_map(|it| &it.1);
        let (_, value) = records.rfind(|it| GroupRecordKey::decode(&it.0) == Ok(key))?;
        let value = StreamsGroupMetadataValue::decode(value.as_ref()?).unwrap();
        Some(Belief::of_value(&value).unwrap().stored)
    }

    fn check(&self) -> Result<(), String> {
        let (states, is_appended) = (&self.states[self.committed..], self.in_flight.is_none());
        for (shard, group_id) in self.shard.iter().flat_map(|it| GROUPS.map(|id| (it, id))) {
            check_queries(&shard.groups, (group_id, &[MEMBER, INSTANCE]), states, is_appended);
        }
        let check = |id| self.plugin.check(id, self.recorded(id).unwrap_or(StoredEpoch::None));
        GROUPS.into_iter().try_for_each(check)
    }

    /// Completes all writes and plugin calls without faults.
    fn flush(&mut self) -> Result<(), String> {
        self.is_failing = false;
        while self.in_flight.is_some()
            || self.committed < self.batches.len()
            || self.plugin.has_calls()
        {
            self.append();
            self.commit(self.batches.len());
            if self.plugin.has_calls() {
                self.end_call(false);
            }
            self.check()?;
        }
        Ok(())
    }

    /// Each write and each load reports a group to the manager. Here a cleanup finds a member in
    /// both views of the group, so that only the rollback of its join can report the empty group.
    fn reject_last_join(&mut self, group_id: &'static str) -> Result<(), String> {
        self.load();
        self.send_heartbeat(group_id, 0);
        self.flush()?;
        self.push(group_id);
        self.flush()?;
        self.send_heartbeat(group_id, -1);
        self.append();
        self.now = self.now.saturating_add(CLEANUP_MS);
        self.send_heartbeat(group_id, 0);
        self.is_failing = true;
        self.append();
        Ok(())
    }

    /// Without further faults and heartbeats, each request gets its response, and each group expires.
    fn clean_up(&mut self) -> Result<(), String> {
        self.load();
        self.flush()?;
        for producer_id in PRODUCER_IDS {
            self.end_transaction(producer_id, false);
        }
        for _ in 0..6 {
            self.flush()?;
            self.wait(CLEANUP_MS);
        }
        self.flush()?;
        let Connections { at_coordinator, at_manager, .. } = &self.connections;
        assert_eq!((at_coordinator.len(), at_manager.len()), (0, 0));
        let kept = GROUPS.into_iter().find(|id| self.recorded(id).is_some());
        kept.map_or(Ok(()), |group_id| Err(format!("{group_id} never expires")))
    }

    /// Returns the first difference between the records and the plugin, and the warnings until then.
    fn simulate(&mut self) -> (Result<(), String>, Vec<String>) {
        host_mistakes(|| {
            // Offsets and other members keep descriptions, so some runs have none.
            let other_requests = below(&mut self.random, 3);
            for _ in 0..STEPS {
                if below(&mut self.random, 8) < other_requests {
                    self.send_other_request();
                }
                self.step();
                self.check()?;
            }
            if below(&mut self.random, 2) == 0 {
                self.reject_last_join(GROUPS[1])?;
            }
            self.clean_up()
        })
    }
}

fn heartbeat(group_id: &str, member_epoch: i32) -> StreamsHeartbeat<'_> {
    StreamsHeartbeat { group_id, version: 1, ..minimal_heartbeat(MEMBER, member_epoch) }
}

#[test]
fn a_coordinator_loses_and_leaks_no_description_and_gets_no_warning() {
    for fencing in FENCINGS {
        let runs_with_a_push = seeds(50).filter(|&seed| {
            let mut broker = Broker::new(seed, fencing, true);
            assert_eq!(broker.simulate(), (Ok(()), vec![]), "seed {seed}, {fencing:?}");
            broker.connections.has_stored
        });
        assert!(runs_with_a_push.count() > 0, "{fencing:?}");
    }
}

#[test]
fn a_plugin_that_is_not_declared_is_named_before_a_description_leaks() {
    let runs = (0..1_000).map(|seed| Broker::new(seed, Fencing::Tokens, false).simulate());
    let harmful: Vec<_> = runs.filter(|(result, _)| result.is_err()).take(10).collect();
    assert_eq!(harmful.len(), 10);
    for (_, warnings) in harmful {
        assert_eq!(warnings[0], "StreamsConfig::with_description_plugin");
    }
}
