//! The examples in the docs that were new or changed, as they were.

#[test]
fn access() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::access::{
        Acl, AclOperation, Authorizer, AuthorizerConfig, Operation, PatternType, PermissionType,
        Resource, ResourceType,
    };

    // Alice may read the topics whose names start with "orders", except one.
    let allow = Acl {
        permission_type: PermissionType::ALLOW,
        principal: "User:alice",
        host: "10.0.0.0/8",
        operation: AclOperation::READ,
        resource_type: ResourceType::TOPIC,
        pattern_type: PatternType::PREFIXED,
        name: "orders",
    };
    let deny = Acl { permission_type: PermissionType::DENY, name: "orders-audit", ..allow };
    let config = AuthorizerConfig::default().with_super_users("User:broker");
    let mut authorizer = Authorizer::new(config)?;
    authorizer.update([(1, Some(allow)), (2, Some(deny))]);

    let alice = authorizer.client("User:alice", [10, 0, 0, 7].into())?;
    assert!(alice.allows(Operation::Read, Resource::Topic("orders-eu")));
    assert!(alice.allows(Operation::Describe, Resource::Topic("orders-eu")));
    assert!(!alice.allows(Operation::Write, Resource::Topic("orders-eu")));
    assert!(!alice.allows(Operation::Read, Resource::Topic("orders-audit")));
    Ok(())
}

#[test]
fn broker_2() {
    use kafka_coordination::broker::{GroupShard, PartitionLog};
    use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit};
    use kafka_coordination::group::{GroupConfig, GroupEnv, GroupOutput};
    use kafka_coordination::metadata::ClusterImage;
    use kafka_coordination::{
        Monotonic, RequestId, SeededRandom, Timestamp, TopicId, TopicPartition,
    };

    // The broker leads a partition of `__consumer_offsets`. It is empty, so nothing is replayed.
    let partition = TopicPartition::new("__consumer_offsets", 0);
    let log = &mut PartitionLog::new(partition, Default::default());
    log.set_leader_epoch(Some(0));
    let mut shard = GroupShard::new(GroupConfig::default(), 0);
    let env = &mut GroupEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(1_700_000_000_000),
        image: &ClusterImage::new(),
        random: &mut SeededRandom::new(7),
    };
    assert!(shard.poll(log, env, |_| Ok(())).is_none());

    // `wire::dispatch` makes this call for an OffsetCommit request.
    let offsets = &[OffsetToCommit {
        topic: "orders",
        topic_id: TopicId::from_u128(1),
        partition: 0,
        offset: 42,
        leader_epoch: None,
        metadata: "",
    }];
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let commit = CommitOffsets { group_id: "billing", caller, retention_ms: None, offsets };
    shard.coordinator().commit_offsets(RequestId(1), &commit, env);

    // The shard appends its batch to the log. The response waits for the high watermark.
    let mut stored = Vec::new();
    let output = shard.poll(log, env, |batch| {
        stored.push(batch.parts().concat());
        Ok(())
    });
    assert_eq!((output, stored.len()), (None, 1));
    log.advance_high_watermark(log.end_offset());
    let output = shard.poll(log, env, |_| Ok(()));
    assert!(matches!(output, Some(GroupOutput::Respond { request: RequestId(1), .. })));
}

#[test]
fn broker_producer_ids() {
    use kafka_coordination::broker::LocalProducerIds;

    let (mut disk, logs) = (0, []);
    let mut first_id_after_a_restart = || {
        let mut ids = LocalProducerIds::recover(disk, &logs);
        ids.take(|block_end| {
            disk = block_end;
            Ok(())
        })
    };
    assert_eq!(first_id_after_a_restart(), Ok(0));
    assert_eq!(first_id_after_a_restart(), Ok(1_000));
}

#[test]
fn broker_validation() -> Result<(), Box<dyn std::error::Error>> {
    use flate2::read::{GzEncoder, MultiGzDecoder};
    use kafka_coordination::broker::Decompress;
    use kafka_coordination::producer::Compression;
    use std::io::{Read, repeat};

    const MAX_BYTES: u64 = 1 << 20;

    let decompress: Decompress<'_> = &mut |compression, bytes| {
        let decoder = match compression {
            Compression::Gzip => MultiGzDecoder::new(bytes),
            // The crates `snap`, `lz4_flex` and `ruzstd` have the others.
            _ => return None,
        };
        let mut records = Vec::new();
        let size = decoder.take(MAX_BYTES + 1).read_to_end(&mut records).ok()?;
        (size as u64 <= MAX_BYTES).then_some(records)
    };

    for (size, is_accepted) in [(MAX_BYTES, true), (MAX_BYTES + 1, false)] {
        let mut bytes = Vec::new();
        GzEncoder::new(repeat(0).take(size), Default::default()).read_to_end(&mut bytes)?;
        assert_eq!(decompress(Compression::Gzip, &bytes).is_some(), is_accepted);
    }
    Ok(())
}

#[test]
fn group_coordinator() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::group::{
        ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
    };
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

    // The cluster has a topic with two partitions.
    let mut image = ClusterImage::new();
    let orders = TopicId::from_u128(1);
    let mut delta = ImageDelta::new(1);
    delta.create_topic(orders, "orders");
    delta.add_partition(orders, 0, &[1]).add_partition(orders, 1, &[1]);
    image.apply(&delta)?;
    // A real broker passes its own clocks, and a cryptographic random number generator.
    let mut env = GroupEnv {
        now: Monotonic::from_millis(1_000),
        time: Timestamp::from_millis(1_700_000_000_000),
        image: &image,
        random: &mut SeededRandom::new(7),
    };

    // The log is empty, so there is nothing to replay.
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    groups.loaded_at(0, 0, &mut env);

    let joins = ConsumerHeartbeat {
        group_id: "billing",
        member_id: "hRTLD2W6Q3mYpvr0Hd3dRw",
        member_epoch: 0,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: 300_000,
        topics: Some(&["orders"]),
        expression: None,
        assignor: None,
        owned: Some(&[]),
        client_id: "consumer-1",
        client_host: "/10.0.0.1",
        version: 1,
    };
    groups.consumer_heartbeat(RequestId(1), &joins, &mut env);

    // The response waits until the group's records are committed. This log has no other replicas.
    let Some(GroupOutput::Append(write)) = groups.poll() else { unreachable!() };
    groups.appended(write.id(), Ok(0), &mut env);
    let end_offset = write.records().count() as i64;
    groups.committed(end_offset, &mut env);
    let Some(GroupOutput::Respond { response, .. }) = groups.poll() else { unreachable!() };
    let GroupResponse::ConsumerGroupHeartbeat(Ok(response)) = response else { unreachable!() };
    // The member reads both partitions from now on, and sends epoch 2 in its next heartbeat.
    assert_eq!(response.member_epoch, 2);
    assert_eq!(response.assignment.map(|partitions| partitions.len()), Some(2));

    // Another broker loads the same group from the log.
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    for (key, value) in write.records() {
        groups.replay(key, value)?;
    }
    groups.loaded_at(end_offset, end_offset, &mut env);
    let group = groups.describe_consumer_group("billing", &image)?;
    assert_eq!(group.state.name(), "Stable");
    Ok(())
}

#[test]
fn group_coordinator_offsets() {
    use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit};
    use kafka_coordination::group::{
        GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupProtocol, GroupResponse,
        JoinGroup, SyncGroup,
    };
    use kafka_coordination::metadata::ClusterImage;
    use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
    use std::collections::HashMap;

    struct Host {
        groups: GroupCoordinator,
        log_end_offset: i64,
        /// By group, topic and partition. The host serves `OffsetFetch` from it.
        offsets: HashMap<(String, String, i32), i64>,
    }

    impl Host {
        fn offset_commit(&mut self, commit: &CommitOffsets<'_>) -> Result<(), ErrorCode> {
            self.groups.validate_offset_commit(commit, false).map_err(|error| error.code())?;
            for it in commit.offsets {
                let key = (commit.group_id.into(), it.topic.into(), it.partition);
                self.offsets.insert(key, it.offset);
            }
            Ok(())
        }

        /// Returns the next response. Each write is acknowledged and dropped.
        fn poll(&mut self, env: &mut GroupEnv<'_>) -> Option<GroupResponse> {
            loop {
                match self.groups.poll()? {
                    GroupOutput::Append(write) => {
                        self.groups.appended(write.id(), Ok(self.log_end_offset), env);
                        self.log_end_offset += write.records().count() as i64;
                        self.groups.committed(self.log_end_offset, env);
                    }
                    GroupOutput::Respond { response, .. } => return Some(response),
                    other => unreachable!("no member has a regular expression: {other:?}"),
                }
            }
        }
    }

    let env = &mut GroupEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(1_700_000_000_000),
        image: &ClusterImage::new(),
        random: &mut SeededRandom::new(7),
    };
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    groups.loaded_at(0, 0, env);
    let mut host = Host { groups, log_end_offset: 0, offsets: HashMap::new() };

    // A member joins, and gets generation 1 after the initial rebalance delay.
    let join = JoinGroup {
        version: 3,
        group_id: "billing",
        member_id: "",
        instance_id: None,
        client_id: "worker",
        client_host: "/10.0.0.1",
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer",
        protocols: &[GroupProtocol { name: "range", metadata: &Default::default() }],
    };
    host.groups.join(RequestId(1), &join, env);
    env.now = Monotonic::from_millis(3_000);
    host.groups.handle_timeout(env);
    let Some(GroupResponse::JoinGroup(joined)) = host.poll(env) else { unreachable!() };
    let member_id = &*joined.member_id.unwrap_or_default();
    let sync = SyncGroup {
        group_id: "billing",
        member_id,
        instance_id: None,
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignments: &[],
    };
    host.groups.sync(RequestId(2), &sync, env);
    assert!(matches!(host.poll(env), Some(GroupResponse::SyncGroup(Ok(_)))));

    // Only this member can commit, and only in this generation.
    let mut commit = |member_id, epoch, offset| {
        let offsets = &[OffsetToCommit {
            topic: "orders",
            topic_id: TopicId::ZERO,
            partition: 0,
            offset,
            leader_epoch: None,
            metadata: "",
        }];
        let caller = Caller { version: 9, member_id, instance_id: None, epoch };
        let group_id = "billing";
        host.offset_commit(&CommitOffsets { group_id, caller, retention_ms: None, offsets })
    };
    assert_eq!(commit(member_id, 1, 42), Ok(()));
    assert_eq!(commit(member_id, 0, 7), Err(ErrorCode::IllegalGeneration));
    assert_eq!(commit("zombie", 1, 7), Err(ErrorCode::UnknownMemberId));
    assert!(host.offsets.into_values().eq([42]));
}

#[test]
fn group() -> Result<(), Box<dyn std::error::Error>> {
    use bytes::Bytes;
    use kafka_coordination::group::{
        ClassicGroupError, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupProtocol,
        GroupResponse, Heartbeat, JoinGroup, MemberAssignment, SyncGroup,
    };
    use kafka_coordination::metadata::ClusterImage;
    use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp};

    /// A key and a value; a tombstone has no value.
    type Record = (Vec<u8>, Option<Vec<u8>>);

    /// Executes the coordinator's outputs. This log appends and commits each write at once.
    fn run(
        groups: &mut GroupCoordinator,
        log: &mut Vec<Record>,
        env: &mut GroupEnv<'_>,
    ) -> Option<GroupResponse> {
        let mut last = None;
        while let Some(output) = groups.poll() {
            match output {
                // Append the records as one batch. This example has only plain writes. A host
                // with transactions checks `write.kind()`: a marker has no records, and is
                // appended as one control record, which takes one log offset.
                GroupOutput::Append(write) => {
                    let first_offset = log.len() as i64;
                    for (key, value) in write.records() {
                        log.push((key.into(), value.map(Into::into)));
                    }
                    groups.appended(write.id(), Ok(first_offset), env);
                    groups.committed(log.len() as i64, env);
                }
                // Send the response to the client.
                GroupOutput::Respond { response, .. } => last = Some(response),
                // Only consumer groups (KIP-848) have regular expressions.
                other => unreachable!("{other:?}"),
            }
        }
        last
    }

    // The broker becomes the partition's leader, and loads the partition.
    let mut log: Vec<Record> = Vec::new();
    let env = &mut GroupEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(1_700_000_000_000),
        image: &ClusterImage::new(),
        random: &mut SeededRandom::new(7),
    };
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    for (key, value) in &log {
        groups.replay(key, value.as_deref())?;
    }
    let end_offset = log.len() as i64;
    groups.loaded_at(end_offset, end_offset, env);

    // A client joins. It receives a member id, and re-joins with that id.
    let metadata = Bytes::from_static(b"what the client subscribes to");
    let join = JoinGroup {
        version: 9,
        group_id: "billing",
        member_id: "",
        instance_id: None,
        client_id: "worker",
        client_host: "/10.0.0.1",
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer",
        protocols: &[GroupProtocol { name: "range", metadata: &metadata }],
    };
    groups.join(RequestId(1), &join, env);
    let response = run(&mut groups, &mut log, env);
    let Some(GroupResponse::JoinGroup(first)) = response else { unreachable!() };
    assert_eq!(first.result, Err(ClassicGroupError::MemberIdRequired));
    let member_id = &*first.member_id.unwrap_or_default();
    groups.join(RequestId(2), &JoinGroup { member_id, ..join }, env);

    // A new group waits for more members before its first generation begins.
    assert_eq!(run(&mut groups, &mut log, env), None);
    env.now = Monotonic::from_millis(3_000);
    while groups.next_deadline().is_some_and(|due| due <= env.now) {
        groups.handle_timeout(env);
    }
    let response = run(&mut groups, &mut log, env);
    let Some(GroupResponse::JoinGroup(joined)) = response else { unreachable!() };
    assert_eq!((joined.generation, joined.members.len()), (1, 1));

    // The client is the group leader, so it sends the assignments of all members.
    let assignment = Bytes::from_static(b"all partitions");
    let sync = SyncGroup {
        group_id: "billing",
        member_id,
        instance_id: None,
        generation: 1,
        protocol_type: Some("consumer"),
        protocol: Some("range"),
        assignments: &[MemberAssignment { member_id, assignment: &assignment }],
    };
    groups.sync(RequestId(3), &sync, env);
    let response = run(&mut groups, &mut log, env);
    let Some(GroupResponse::SyncGroup(synced)) = response else { unreachable!() };
    assert_eq!(synced?.assignment, assignment);

    // From now on it sends heartbeats.
    let alive = Heartbeat { group_id: "billing", member_id, instance_id: None, generation: 1 };
    groups.heartbeat(RequestId(4), &alive, env);
    assert_eq!(run(&mut groups, &mut log, env), Some(GroupResponse::Heartbeat(Ok(()))));
    Ok(())
}

#[test]
fn group_offsets() {
    use kafka_coordination::group::offsets::{
        Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToCommit,
        OffsetToFetch, Offsets, OffsetsAnswer, OffsetsConfig, OffsetsEffect,
    };
    use kafka_coordination::{Monotonic, RequestId, Timestamp, TopicId};

    /// Executes the effects. This log appends and commits each write at once.
    fn run(offsets: &mut Offsets, log_end: &mut i64) -> Vec<OffsetsAnswer> {
        let mut responses = Vec::new();
        while let Some(effect) = offsets.poll_effect() {
            match effect {
                OffsetsEffect::Append(write) => {
                    // This example has only plain writes. A marker (see `write.kind()`) has no
                    // records, and is appended as one control record, which takes one log offset.
                    let first_offset = *log_end;
                    *log_end += write.records().count() as i64;
                    offsets.appended(write.id(), Ok(first_offset));
                    offsets.committed(*log_end);
                }
                OffsetsEffect::Answer { answer, .. } => responses.push(answer),
                OffsetsEffect::RenewSession { .. } | OffsetsEffect::RestoreGroup { .. } => {}
            }
        }
        responses
    }

    let mut log_end = 0;
    let mut offsets = Offsets::new(OffsetsConfig::default());
    // ... offsets.replay(&record, producer_id) for each record of the partition ...
    offsets.loaded_at(0, 0);

    let (now, time) = (Monotonic::from_millis(0), Timestamp::from_millis(1_700_000_000_000));
    let (topic, topic_id, partition) = ("orders", TopicId::from_u128(1), 3);
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let orders =
        OffsetToCommit { topic, topic_id, partition, offset: 42, leader_epoch: None, metadata: "" };
    let group_id = "billing";
    let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets: &[orders] };
    offsets.commit(RequestId(1), &commit, None, now, time);
    let responses = run(&mut offsets, &mut log_end);
    let [OffsetsAnswer::Commit(Ok(refused))] = &responses[..] else { panic!("not committed") };
    assert!(refused.places().is_empty());

    let partitions = &[OffsetToFetch { topic, topic_id, partition }];
    let fetch = FetchOffsets {
        group_id,
        member_id: None,
        epoch: -1,
        require_stable: false,
        partitions: Some(partitions),
    };
    offsets.fetch(RequestId(2), &fetch, None, now, time);
    let committed =
        FetchedOffset::Committed { offset: 42, leader_epoch: None, metadata: "".into() };
    let fetched = FetchedOffsets::Asked(vec![committed]);
    assert_eq!(run(&mut offsets, &mut log_end), [OffsetsAnswer::Fetch(Ok(fetched))]);
}

#[test]
fn group_streams() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::group::streams::{StreamsConfig, StreamsHeartbeat, Task};
    use kafka_coordination::group::{
        GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
    };
    use kafka_coordination::group_record::{StreamsTopology, Subtopology};
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

    // The cluster has a topic with two partitions.
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    let lines = TopicId::from_u128(1);
    delta.create_topic(lines, "lines").add_partition(lines, 0, &[1]).add_partition(lines, 1, &[1]);
    image.apply(&delta)?;
    let env = &mut GroupEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(1_700_000_000_000),
        image: &image,
        random: &mut SeededRandom::new(7),
    };
    let streams = StreamsConfig::default().with_initial_rebalance_delay_ms(0);
    let mut groups = GroupCoordinator::new(GroupConfig::default().with_streams_groups(streams));
    groups.loaded_at(0, 0, env);

    let source_topics = vec!["lines".into()];
    let subtopologies = vec![Subtopology { id: "0".into(), source_topics, ..Default::default() }];
    let join = StreamsHeartbeat {
        group_id: "words",
        member_id: "hRTLD2W6Q3mYpvr0Hd3dRw",
        member_epoch: 0,
        rebalance_timeout_ms: 300_000,
        topology: Some(&StreamsTopology { epoch: 0, subtopologies }),
        active_tasks: Some(&[]),
        standby_tasks: Some(&[]),
        warmup_tasks: Some(&[]),
        process_id: Some("first"),
        ..Default::default()
    };
    groups.streams_heartbeat(RequestId(1), &join, env);

    // The response waits until the group's records are committed.
    let Some(GroupOutput::Append(write)) = groups.poll() else { unreachable!() };
    groups.appended(write.id(), Ok(0), env);
    groups.committed(write.records().count() as i64, env);
    let Some(GroupOutput::Respond { response, .. }) = groups.poll() else { unreachable!() };
    let GroupResponse::StreamsGroupHeartbeat(response) = response else { unreachable!() };
    let tasks = response?.tasks.unwrap_or_default();
    assert_eq!(*tasks.active, [Task::new("0", 0), Task::new("0", 1)]);
    Ok(())
}

#[test]
fn log() {
    use kafka_coordination::broker::PartitionLog;
    use kafka_coordination::log::{CleaningPlan, LogConfig};
    use kafka_coordination::producer::{BatchHeader, ProducerConfig, RecordBatch, encode_records};
    use kafka_coordination::{Timestamp, TopicPartition};
    use std::collections::BTreeMap;

    fn main() -> Result<(), Box<dyn std::error::Error>> {
        let now = Timestamp::from_millis(1_000);
        let partition = TopicPartition::new("prices", 0);
        let mut log = PartitionLog::new(partition, ProducerConfig::default());
        let mut batches = BTreeMap::new();
        for (base_offset, key) in (0..).zip(["tea", "rice", "tea"]) {
            let header = BatchHeader { base_offset, ..BatchHeader::new(now) };
            let bytes = encode_records(header, [(key.as_bytes(), Some(&b"1.50"[..]))])?;
            log.replay(&RecordBatch::read(&bytes)?, now)?;
            batches.insert(base_offset, bytes);
        }
        log.advance_high_watermark(log.end_offset());

        let mut config = LogConfig::default();
        config.compact = true;
        let plan = CleaningPlan::without_segments(log.offsets(), None, &config, now);
        let mut map = log.begin_cleaning(plan.ok_or("the topic is not compacted")?)?;
        for (_, bytes) in batches.range(map.offsets()) {
            if map.add(&RecordBatch::read(bytes)?, None)?.is_break() {
                break;
            }
        }
        let mut cleaner = map.finish()?;
        while let Some(offsets) = cleaner.group() {
            let mut retained = Vec::new();
            for (&offset, bytes) in batches.range(offsets.clone()) {
                if let Some(bytes) = cleaner.clean(&RecordBatch::read(bytes)?, None)? {
                    retained.push((offset, bytes.to_vec()));
                }
            }
            let group = cleaner.finish_group()?;
            // Replace the group atomically, also on disk.
            batches.retain(|offset, _| !offsets.contains(offset));
            batches.extend(retained);
            log.apply_cleaned(&group);
        }
        assert_eq!(batches.into_keys().collect::<Vec<_>>(), [1, 2]);
        Ok(())
    }
}

#[test]
fn log_segment() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::Timestamp;
    use kafka_coordination::log::{BatchSummary, LogConfig, Segment};
    use kafka_coordination::producer::{BatchHeader, RecordBatchError, encode_records};

    let now = Timestamp::from_millis(1_000);
    let mut config = LogConfig::default();
    (config.segment_bytes, config.index_interval_bytes) = (250, 100);
    let (mut active, mut sealed) = (Segment::new(0, now), Vec::new());
    let (mut offset_index, mut time_index) = (Vec::new(), Vec::new());
    for base_offset in 0..4 {
        let header = BatchHeader { base_offset, ..BatchHeader::new(now) };
        let batch = BatchSummary::read(&encode_records(header, [(&b"key"[..], None)])?)?;
        if active.should_roll(&batch, &config, now) {
            time_index.extend(active.close());
            sealed.push((active, offset_index, time_index));
            (active, offset_index, time_index) = (Segment::new(base_offset, now), vec![], vec![]);
        }
        // Store the batch, and then its entries.
        let entries = active.append(&batch, &config, now);
        offset_index.extend(entries.offset);
        time_index.extend(entries.time);
    }
    assert_eq!((active.base_offset, active.size_bytes), (3, 71));
    assert_eq!(sealed[0].1, [[0, 0, 0, 2, 0, 0, 0, 142]]);
    Ok(())
}

#[test]
fn log_topic_config() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::LogValidator;
    use kafka_coordination::log::{ConfigDefinition, ConfigError, TopicConfig};

    // The broker's `server.properties`.
    let properties = |name: &str| (name == "log.retention.hours").then_some("2");
    let defaults = |definition: &ConfigDefinition| definition.broker_value(properties);

    // `CreateTopics`.
    let config = TopicConfig::new([("cleanup.policy", "compact, delete")], defaults)?;
    assert_eq!(config.log_config().retention_ms, Some(7_200_000));
    assert!(LogValidator::from(&config).is_compacted);

    let error = TopicConfig::new([("retention.ms", "soon")], defaults).unwrap_err();
    assert!(error.to_string().ends_with("retention.ms: Not a number of type LONG"));

    // `DescribeConfigs`.
    let first = &TopicConfig::DEFINITIONS[0];
    assert_eq!((first.name, first.kind.id()), ("cleanup.policy", 7));
    assert_eq!(config.get(first.name), Some("compact,delete"));
    Ok(())
}

#[test]
fn producer_3() {
    use kafka_coordination::producer::{
        Content, Origin, ProducerBatch, ProducerStates, ProducerVerdict,
    };
    use kafka_coordination::{ErrorCode, Timestamp};

    /// Returns the base offset. `write` stores the batch, at a higher offset than all earlier ones.
    fn produce(
        states: &mut ProducerStates,
        batch: ProducerBatch,
        now: Timestamp,
        write: impl FnOnce() -> Result<i64, ErrorCode>,
    ) -> Result<i64, ErrorCode> {
        let at = |base_offset| {
            let last_offset = base_offset + (batch.last_offset - batch.base_offset);
            ProducerBatch { base_offset, last_offset, ..batch }
        };
        // A transactional batch needs its verification guard here: see `with_guard`.
        let mut check = states.begin(Origin::Client);
        let verdict = states.push(&mut check, &at(states.map_end_offset()));
        if let ProducerVerdict::Duplicate(original) = verdict.map_err(|error| error.code())? {
            return Ok(original.first_offset());
        }
        // If the outcome of the write is unknown, rebuild `states` from the storage.
        let base_offset = write()?;
        let mut append = states.append(Origin::Replication);
        let _new = append.push(&at(base_offset)).map_err(|error| error.code())?;
        append.commit(now);
        Ok(base_offset)
    }

    let states = &mut ProducerStates::default();
    let now = Timestamp::from_millis(1_000);
    // Ten records, as a client sends them: from offset 0.
    let batch = |base_sequence| ProducerBatch {
        producer_id: 7,
        producer_epoch: 0,
        base_offset: 0,
        last_offset: 9,
        content: Content::Data { base_sequence, max_timestamp: now, is_transactional: false },
        position: None,
    };
    assert_eq!(produce(states, batch(0), now, || Ok(500)), Ok(500));

    // Neither a retry nor a gap reaches the storage. The retry gets the real offset.
    assert_eq!(produce(states, batch(0), now, || unreachable!()), Ok(500));
    let gap = produce(states, batch(20), now, || unreachable!());
    assert_eq!(gap, Err(ErrorCode::OutOfOrderSequenceNumber));

    // A failed write changes nothing, so its retry is written.
    let failure = Err(ErrorCode::KafkaStorageError);
    assert_eq!(produce(states, batch(10), now, || failure), failure);
    assert_eq!(produce(states, batch(10), now, || Ok(730)), Ok(730));
}

#[test]
fn quota_filter() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::quota::QuotaFilter;

    // The match type 0 selects a name.
    let filter = QuotaFilter::new([("user", 0, Some("alice"))], false)?;
    assert!(filter.matches([("user", Some("alice")), ("client-id", None)]));
    assert!(!filter.matches([("user", None)]));
    Ok(())
}

#[test]
fn quota() -> Result<(), Box<dyn std::error::Error>> {
    use core::time::Duration;
    use kafka_coordination::Monotonic;
    use kafka_coordination::quota::{Client, ClientQuotas, QuotaConfig, QuotaEntity, QuotaType};

    // Each user may produce 1,000 bytes per second. In a cluster, `apply` sets the limits.
    let mut quotas = ClientQuotas::new(QuotaConfig::default())?;
    quotas.set(QuotaEntity::User(None), QuotaType::Produce, Some(1_000.0));

    // One connection sends requests of 6,500 bytes as fast as it is allowed to.
    let alice = Client { user: "alice", client_id: "checkout" };
    let (mut now, time) = (Monotonic::from_millis(0), Duration::from_micros(80));
    let mut throttle_times = Vec::new();
    for _ in 0..3 {
        let throttle_time_ms = quotas.record_produce(alice, 6_500, Some(time), now);
        // The host sends the response here, and then pauses the connection.
        now = now.saturating_add(throttle_time_ms.into());
        throttle_times.push(throttle_time_ms);
    }
    // A new client may use ten seconds of its quota at once.
    assert_eq!(throttle_times, [0, 3_000, 9_500]);

    // Other users are not affected.
    let bob = Client { user: "bob", ..alice };
    assert_eq!(quotas.record_produce(bob, 6_500, Some(time), now), 0);

    // Idle clients take no memory.
    while let Some(deadline) = quotas.next_deadline() {
        quotas.handle_timeout(deadline);
    }
    assert_eq!(quotas.stats().bytes, 0);
    Ok(())
}

#[test]
fn wire_dispatch_fetch() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{LogValidator, PartitionLog};
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::wire::bytes::Bytes;
    use kafka_coordination::wire::dispatch::{Context, FetchExchange, FetchSessions};
    use kafka_coordination::wire::kafka_protocol::messages::RequestKind;
    use kafka_coordination::wire::{decode_fetch_response, decode_request};
    use kafka_coordination::{
        Clock, ErrorCode, ManualClock, SeededRandom, Timestamp, TopicId, TopicPartition,
    };
    use std::collections::BTreeMap;

    // The broker leads orders-0, which has one batch. It stores batches by their last offset.
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    let orders = TopicId::from_u128(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    image.apply(&delta)?;
    let mut log = PartitionLog::new(TopicPartition::new("orders", 0), <_>::default());
    log.set_leader_epoch(Some(0));
    let (time, mut stored) = (Timestamp::from_millis(1_700_000_000_000), BTreeMap::new());
    let records = encode_records(BatchHeader::new(time), [(&b"key"[..], None)])?;
    let batch = LogValidator::default().validate(&records, 12, time, &mut |_, _| None)?;
    log.append(&batch, None, time, |batch| {
        stored.insert(batch.offsets().end - 1, Bytes::from(batch.parts().concat()));
        Ok(())
    })?;
    log.advance_high_watermark(1);
    let logs = BTreeMap::from([(log.partition().clone(), (log, stored))]);
    let (sessions, random) = (&mut FetchSessions::default(), &mut SeededRandom::new(7));
    let mut clock = ManualClock::new(time);

    // Fetch (1) version 4: orders-0 from offset 0. Wait up to 500 ms for 4,096 bytes.
    let frame = b"\0\x01\0\x04\0\0\0\x07\xff\xff\xff\xff\xff\xff\0\0\x01\xf4\0\0\x10\0\
    \0\x10\0\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\x10\0\0";
    let (header, request) = decode_request(Bytes::from_static(frame))?;
    let RequestKind::Fetch(request) = request else { return Err("another API".into()) };
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);

    let mut fetch = FetchExchange::new(&request, 0, &context, sessions, clock.monotonic());
    loop {
        while let Some(call) = fetch.next_call() {
            let Some((log, stored)) = logs.get(call.partition()) else {
                fetch.fail(&call, ErrorCode::NotLeaderOrFollower);
                continue;
            };
            if let Some(read) = fetch.start(&call, log) {
                // The exchange takes only the batches that the response may contain.
                let batches = stored.range(read.offsets.start..);
                fetch.complete(&call, log, batches.map(|(_, batch)| batch.clone()));
            }
        }
        if fetch.is_ready(clock.monotonic()) {
            break;
        }
        // A real broker waits until a log has changed, at most until the deadline.
        clock.advance(fetch.deadline().millis_since(clock.monotonic()));
        fetch.read_again(&context, sessions);
    }
    let buffers = fetch.finish(&context, sessions, random, 0, clock.monotonic()).encode()?;

    let (_, response) = decode_fetch_response(buffers.concat().into(), 4)?;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.records.as_ref().map(Bytes::len), Some(records.len()));
    assert_eq!((partition.high_watermark, clock.monotonic().as_millis()), (1, 500));
    Ok(())
}

#[test]
fn wire_dispatch_produce() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{LogValidator, PartitionLog};
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::wire::dispatch::{
        Call, Context, Exchange, ProduceExchange, ProduceOutcome, Reply,
    };
    use kafka_coordination::{ErrorCode, Timestamp, TopicId, TopicPartition};
    use kafka_protocol::messages::list_offsets_request::*;
    use kafka_protocol::messages::produce_request::*;
    use kafka_protocol::messages::{RequestHeader, TopicName};

    /// Runs a call on a broker with one partition.
    fn run(call: Call, log: &mut PartitionLog, stored: &mut Vec<Vec<u8>>, now: Timestamp) -> Reply {
        match call {
            Call::Append(call) => {
                let mut append = call.validate(&LogValidator::default(), now, &mut |_, _| None);
                append.append(log, now, |batch| Ok(stored.push(batch.parts().concat())));
                log.advance_high_watermark(log.end_offset());
                append.finish(log)
            }
            Call::ListOffsets(call) if call.search().is_none() => call.finish(log, None),
            Call::Admission(call) => {
                std::thread::sleep(std::time::Duration::from_millis(call.backoff_ms().into()));
                let reply = run(call.local_call().into(), log, stored, now);
                call.finish_local(reply)
            }
            // This broker has no time index and no coordinators.
            Call::ListOffsets(_) => ErrorCode::UnsupportedForMessageFormat.into(),
            _ => ErrorCode::NotCoordinator.into(),
        }
    }

    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    let orders = TopicId::from_u128(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    image.apply(&delta)?;
    let log = &mut PartitionLog::new(TopicPartition::new("orders", 0), <_>::default());
    log.set_leader_epoch(Some(0));
    let (stored, now) = (&mut Vec::new(), Timestamp::from_millis(1_700_000_000_000));

    // A client produces one record, and asks for the latest offset.
    let records = encode_records(BatchHeader::new(now), [(&b"key"[..], None)])?;
    let partitions = vec![PartitionProduceData::default().with_records(Some(records.into()))];
    let topic = TopicProduceData::default().with_name(TopicName("orders".into()));
    let topics = vec![topic.with_partition_data(partitions)];
    let produce = ProduceRequest::default().with_acks(-1).with_topic_data(topics);
    let partitions = vec![ListOffsetsPartition::default().with_timestamp(-1)];
    let topic = ListOffsetsTopic::default().with_name(TopicName("orders".into()));
    let topics = vec![topic.with_partitions(partitions)];
    let list_latest = ListOffsetsRequest::default().with_topics(topics);
    let header = RequestHeader::default().with_request_api_version(9);

    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let mut exchange = ProduceExchange::new(produce, &context);
    while let Some((id, call)) = exchange.next_call() {
        exchange.complete(id, run(call, log, stored, now));
    }
    let ProduceOutcome::Respond(response) = exchange.into_response(&context, 0) else { panic!() };
    assert_eq!((response.responses[0].partition_responses[0].error_code, stored.len()), (0, 1));

    let mut exchange = Exchange::list_offsets(list_latest, &context);
    while let Some((id, call)) = exchange.next_call() {
        exchange.complete(id, run(call, log, stored, now));
    }
    assert_eq!(exchange.into_response(&context).topics[0].partitions[0].offset, 1);
    Ok(())
}

#[test]
fn wire_dispatch_share_fetch() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{LogValidator, PartitionLog, ShareState};
    use kafka_coordination::metadata::{ClusterImage, ImageDelta, TopicView};
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::wire::bytes::Bytes;
    use kafka_coordination::wire::dispatch::*;
    use kafka_coordination::*;
    use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
    use kafka_protocol::messages::{GroupId, RequestHeader, ResponseKind, ShareFetchRequest};

    /// A broker that leads every partition, and whose groups read from the start.
    struct Env(ManualClock);

    impl ShareEnv for Env {
        fn now(&self) -> Monotonic {
            self.0.monotonic()
        }
        fn time(&self) -> Timestamp {
            self.0.timestamp()
        }
        fn leader_epoch(&self, _: TopicIdPartition) -> Result<i32, ErrorCode> {
            Ok(0)
        }
        fn dead_letter_topic(&self, _: &str) -> Option<(TopicView<'_>, usize)> {
            None
        }
        fn group_config(&self, _: &str) -> SharePartitionConfig {
            let mut config = SharePartitionConfig::default();
            config.offset_reset = ShareOffsetReset::Earliest;
            config
        }
    }

    // orders-0 has one batch.
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    let orders = TopicId::from_u128(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    image.apply(&delta)?;
    let env = &Env(ManualClock::new(Timestamp::from_millis(1_700_000_000_000)));
    let log = &mut PartitionLog::new(TopicPartition::new("orders", 0), <_>::default());
    log.set_leader_epoch(Some(0));
    let records = encode_records(BatchHeader::new(env.time()), [(&b"key"[..], None)])?;
    let batch = LogValidator::default().validate(&records, 12, env.time(), &mut |_, _| None)?;
    let mut stored = Vec::new();
    log.append(&batch, None, env.time(), |it| Ok(stored.push(Bytes::from(it.parts().concat()))))?;
    log.advance_high_watermark(1);

    // A member of the group "workers" opens its session.
    let topic = FetchTopic::default().with_topic_id(orders.into());
    let request = ShareFetchRequest::default()
        .with_group_id(Some(GroupId("workers".into())))
        .with_member_id(Some("member".into()))
        .with_max_wait_ms(500)
        .with_max_records(100)
        .with_topics(vec![topic.with_partitions(vec![FetchPartition::default()])]);
    let header = RequestHeader::default().with_request_api_version(2);
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let mut manager = SharePartitionManager::new(ShareManagerConfig::default());
    manager.set_share_version(2);
    manager.fetch(RequestId(1), 7, &request, &context, env);

    let mut response = None;
    while let Some(effect) = manager.poll(env) {
        match effect {
            // A real broker passes the call to its `Persister`. This one has stored nothing.
            ShareEffect::State(call) => {
                manager.state_completed(call.complete([Ok(ShareState::default())]), env);
            }
            ShareEffect::ListOffsets(id, call) => {
                manager.offset_listed(id, call.finish(log, None), env);
            }
            ShareEffect::Read(_, mut read) => {
                while read.partition().is_some() {
                    if read.start(log).is_some() {
                        read.complete(log, stored.iter().cloned());
                    }
                }
                manager.read_completed(read, env);
            }
            ShareEffect::Respond(_, outcome) => response = Some(outcome.into_response(&context, 0)),
            _ => unreachable!("the group has no dead-letter queue"),
        }
    }
    let Some(ResponseKind::ShareFetch(response)) = response else { panic!() };
    let acquired = &response.responses[0].partitions[0].acquired_records[0];
    assert_eq!((acquired.first_offset, acquired.last_offset, acquired.delivery_count), (0, 0, 1));
    // The lock ends after 30 seconds.
    assert_eq!(manager.next_deadline(), Some(env.now().saturating_add(30_000)));
    Ok(())
}

#[test]
fn wire_group() -> Result<(), Box<dyn std::error::Error>> {
    use bytes::{Bytes, BytesMut};
    use kafka_coordination::group::offsets::OffsetsAnswer;
    use kafka_coordination::group::{
        GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
    };
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::wire::group::PendingCommit;
    use kafka_coordination::wire::{Preamble, decode_request, encode_response};
    use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
    use kafka_protocol::messages::{RequestKind, ResponseKind};
    use std::collections::HashMap;

    // The cluster has the topic "orders" with one partition.
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    let orders = TopicId::from_u128(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    image.apply(&delta)?;
    let env = &mut GroupEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(1_700_000_000_000),
        image: &image,
        random: &mut SeededRandom::new(7),
    };
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    groups.loaded_at(0, 0, env);
    // In-flight requests, by the request id passed to the coordinator.
    let mut waiting: HashMap<RequestId, (Preamble, PendingCommit)> = HashMap::new();

    // OffsetCommit (8) version 2: the group "billing" commits offset 42 for orders-0.
    let request = b"\0\x08\0\x02\0\0\0\x07\xff\xff\0\x07billing\xff\xff\xff\xff\0\0\
    \xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x01\0\x06orders\0\0\0\x01\
    \0\0\0\0\0\0\0\0\0\0\0\x2a\xff\xff";
    let preamble = Preamble::read(request)?;
    let (_header, body) = decode_request(Bytes::from_static(request))?;
    if let RequestKind::OffsetCommit(request) = body {
        match PendingCommit::new(request, preamble.api_version, env.image, |_| true) {
            Ok(pending) => {
                pending.ask(|commit| groups.commit_offsets(RequestId(1), commit, env));
                waiting.insert(RequestId(1), (preamble, pending));
            }
            Err(_response) => { /* No partition of the request exists. Send the response. */ }
        }
    }

    let mut response = BytesMut::new();
    while let Some(output) = groups.poll() {
        match output {
            // This log appends and commits every write immediately.
            GroupOutput::Append(write) => {
                groups.appended(write.id(), Ok(0), env);
                groups.committed(1, env);
            }
            GroupOutput::Respond { request, response: reply } => {
                let (preamble, pending) = waiting.remove(&request).ok_or("one response")?;
                if let GroupResponse::Offsets(OffsetsAnswer::Commit(result)) = reply {
                    let body = ResponseKind::OffsetCommit(pending.response(result));
                    encode_response(preamble, &body, &mut response)?;
                }
            }
            _ => {}
        }
    }
    // No error for orders-0.
    assert_eq!(&response[..], b"\0\0\0\x07\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\0\0");
    Ok(())
}

#[test]
fn wire_throttle() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::wire::{Preamble, raise_throttle_time};

    // Heartbeat (12) version 1: the correlation id, the throttle time and the error code.
    let request = Preamble::read(b"\0\x0c\0\x01\0\0\0\x07")?;
    let mut response = [0, 0, 0, 7, 0, 0, 0, 0, 0, 0];
    assert_eq!(raise_throttle_time(request, &mut response, 250)?, 250);
    assert_eq!(raise_throttle_time(request, &mut response, 100)?, 250);
    assert_eq!(response, [0, 0, 0, 7, 0, 0, 0, 250, 0, 0]);
    Ok(())
}

#[test]
fn wire_transaction_admissions() {
    use kafka_coordination::broker::{Admission, AdmissionOutcome};
    use kafka_coordination::wire::transaction::AdmissionBatch;
    use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

    /// Returns the outcomes for `PartitionLog::finish_admission`, in the order of `admissions`.
    fn admit(
        admissions: &[(&str, Admission)],
        send: impl Fn(AddPartitionsToTxnRequest) -> Option<AddPartitionsToTxnResponse>,
    ) -> Vec<AdmissionOutcome> {
        let mut batch = AdmissionBatch::default();
        for (transactional_id, admission) in admissions {
            batch.push(transactional_id, admission, ());
        }
        let response = send(batch.request());
        batch.outcomes(response.as_ref()).map(|((), outcome)| outcome).collect()
    }
}

#[test]
fn wire_transaction() -> Result<(), Box<dyn std::error::Error>> {
    use bytes::{Bytes, BytesMut};
    use kafka_coordination::transaction::{
        TransactionAnswer, TransactionConfig, TransactionCoordinator, TransactionEffect,
        TransactionEnv,
    };
    use kafka_coordination::wire::transaction::{init_producer_id, init_producer_id_response};
    use kafka_coordination::wire::{Preamble, decode_request, encode_response};
    use kafka_coordination::{Monotonic, RequestId, Timestamp, TransactionVersion};
    use kafka_protocol::messages::{RequestKind, ResponseKind};
    use std::collections::HashMap;

    // In-flight requests, by the request id passed to the coordinator.
    let mut waiting: HashMap<RequestId, Preamble> = HashMap::new();
    let mut producer_id = Some(Ok(4_000));
    let env = &mut TransactionEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(1_700_000_000_000),
        transaction_version: TransactionVersion::V2,
        producer_id: &mut producer_id,
    };
    let mut coordinator = TransactionCoordinator::new(TransactionConfig::default(), 1);
    coordinator.loaded_at(0, 0, env);

    // InitProducerId (22) version 0: transactional id "payments", transaction timeout 60000 ms.
    let request = b"\0\x16\0\0\0\0\0\x07\xff\xff\0\x08payments\0\0\xea\x60";
    let preamble = Preamble::read(request)?;
    let (_header, body) = decode_request(Bytes::from_static(request))?;
    if let RequestKind::InitProducerId(request) = &body {
        match init_producer_id(request)? {
            Some(init) => {
                waiting.insert(RequestId(1), preamble);
                coordinator.init_producer_id(RequestId(1), &init, env);
            }
            None => { /* Respond with a new producer id with epoch 0. */ }
        }
    }

    let mut response = BytesMut::new();
    while let Some(effect) = coordinator.poll_effect() {
        match effect {
            TransactionEffect::Append { write, .. } => {
                coordinator.appended_at(write, Ok(0), env);
                coordinator.committed(1, env);
            }
            TransactionEffect::Answer { request, answer } => {
                let preamble = waiting.remove(&request).ok_or("answered once")?;
                if let TransactionAnswer::InitProducerId(result) = answer {
                    let result = result.map_err(|error| error.code());
                    let body = init_producer_id_response(result, preamble.api_version);
                    encode_response(preamble, &ResponseKind::InitProducerId(body), &mut response)?;
                }
            }
            TransactionEffect::Mark { .. } => {}
        }
    }
    // No throttling, no error, producer 4000 with epoch 0.
    assert_eq!(&response[..], b"\0\0\0\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0f\xa0\0\0");
    Ok(())
}
