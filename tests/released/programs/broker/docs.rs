//! The examples in the docs of `broker`, `wire::dispatch` and the feature `cluster`, as they were.

#[test]
fn broker() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{IsolationLevel, LogValidator, PartitionLog};
    use kafka_coordination::producer::{BatchHeader, ProducerConfig, encode_records};
    use kafka_coordination::{Timestamp, TopicPartition};

    let mut log = PartitionLog::new(TopicPartition::new("orders", 0), ProducerConfig::default());
    log.set_leader_epoch(Some(0));
    let mut stored = Vec::new();

    let now = Timestamp::from_millis(1_700_000_000_000);
    let mut header = BatchHeader::new(now);
    (header.producer_id, header.producer_epoch, header.base_sequence) = (7, 0, 0);
    let records = encode_records(header, [(&b"key"[..], Some(&b"value"[..]))])?;

    // The client sends the batch twice, in version 12 of Produce. The log stores it once.
    for _ in 0..2 {
        let batch = LogValidator::default().validate(&records, 12, now, &mut |_, _| None)?;
        // The batch is not transactional, so it needs no transaction verification.
        assert!(log.admission(&batch, now)?.is_none());
        let appended = log.append(&batch, None, now, |batch| {
            stored.push(batch.parts().concat());
            Ok(())
        })?;
        assert_eq!(appended.offsets, 0..1);
    }
    assert_eq!(stored.len(), 1);

    // Consumers see the batch once the high watermark has passed it.
    assert_eq!(log.latest_offset(IsolationLevel::ReadCommitted), 0);
    log.advance_high_watermark(1);
    assert_eq!(log.latest_offset(IsolationLevel::ReadCommitted), 1);
    Ok(())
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
    groups.loaded(env);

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
fn lifecycle() -> Result<(), kafka_coordination::lifecycle::LifecycleConfigError> {
    use kafka_coordination::lifecycle::{
        AdvertisedListener, BrokerLifecycle, BrokerState, HeartbeatResponse, LifecycleConfig,
        LifecycleEffect, Registration,
    };
    use kafka_coordination::metadata::SecurityProtocol::Plaintext;
    use kafka_coordination::{LogDirectoryId, Monotonic, SeededRandom};

    let (mut random, now) = (SeededRandom::new(1), Monotonic::from_millis(0));
    let mut registration = Registration::new(7, "q1Sh-9_ISia_zwGINzRvyQ", &mut random);
    registration.listeners.push(AdvertisedListener::new("PLAINTEXT", "b7", 9092, Plaintext));
    registration.directories.push(LogDirectoryId::random(&mut random));
    let mut lifecycle = BrokerLifecycle::start(LifecycleConfig::new(registration), now)?;

    // A controller that responds at once.
    while let Some(effect) = lifecycle.poll_effect() {
        match effect {
            LifecycleEffect::Register { request } => {
                lifecycle.handle_registration_response(request, Ok(40), now);
            }
            LifecycleEffect::Heartbeat { request, heartbeat } => {
                let response = HeartbeatResponse::new(true, heartbeat.want_fence, false);
                lifecycle.handle_heartbeat_response(request, Ok(response), now);
            }
            LifecycleEffect::Entered(BrokerState::Recovery) => lifecycle.ready(now),
            _ => {}
        }
    }
    assert_eq!((lifecycle.state(), lifecycle.epoch()), (BrokerState::Running, Some(40)));
    Ok(())
}

#[test]
fn metadata_loader() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::kraft::log::encode_data_batch;
    use kafka_coordination::metadata::MetadataLoader;
    use kafka_coordination::metadata::record::{MetadataRecord, PartitionRecord, TopicRecord};
    use kafka_coordination::{Timestamp, TopicId};

    // What the controller writes for a new topic.
    let (topic_id, replicas) = (TopicId::from_u128(7), (&[1, 2]).into());
    let topic = MetadataRecord::from(TopicRecord { name: "orders".into(), topic_id });
    let partition =
        PartitionRecord { topic_id, replicas, isr: replicas, leader: 1, ..Default::default() };
    let values = [topic.to_bytes(0)?, MetadataRecord::from(partition).to_bytes(2)?];
    let mut batch = Vec::new();
    encode_data_batch(0, 1, Timestamp::from_millis(0), values, &mut batch)?;

    let mut loader = MetadataLoader::new();
    for fault in loader.load_batches(&batch)? {
        eprintln!("{fault}");
    }
    let update = loader.publish().ok_or("nothing new")?;
    assert_eq!(update.offset(), 1);
    assert_eq!(update.topics().created()[0].name.as_str(), "orders");
    assert_eq!(update.local(1).leaders[0].registration.isr(), [1, 2]);
    assert_eq!(update.local(2).followers.len(), 1);
    Ok(())
}

#[test]
fn metadata_record() -> Result<(), kafka_coordination::metadata::record::MetadataRecordError> {
    use kafka_coordination::TopicId;
    use kafka_coordination::metadata::record::{MetadataRecord, TopicRecord};

    let topic = TopicRecord { name: "orders".into(), topic_id: TopicId::from_u128(7) };
    let mut value = Vec::new();
    MetadataRecord::from(topic).encode(0, &mut value)?;
    assert_eq!(MetadataRecord::decode(&value)?, (MetadataRecord::Topic(topic), 0));
    Ok(())
}

#[test]
fn partition_checkpoint() -> Result<(), kafka_coordination::partition::checkpoint::CheckpointError>
{
    use kafka_coordination::partition::checkpoint;

    let epochs = checkpoint::decode_leader_epochs("0\n2\n1 0\n3 40\n")?;
    assert_eq!(epochs.epoch_for_offset(39), Some(1));
    assert_eq!(checkpoint::encode_offsets([("orders", 2, 55)])?, "0\n1\norders 2 55\n");
    Ok(())
}

#[test]
fn partition() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::partition::{
        Acks, Effect, FetchData, FollowerFetch, LogState, Registration, ReplicaManager,
        ReplicationConfig, Transition,
    };
    use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicId, TopicIdPartition};

    let now = Monotonic::from_millis(0);
    let mut broker = ReplicaManager::new(ReplicationConfig::default(), 1, now)?;
    let id = TopicIdPartition::new(TopicId::from_u128(0xfeed), 0);
    let key = broker.open(id, "orders".into(), LogState::default(), 2)?;
    let registration = Registration {
        leader_id: Some(1),
        leader_epoch: 0,
        partition_epoch: 0,
        replicas: &[1, 2],
        isr: &[1, 2],
    };
    assert_eq!(broker.apply_registration(key, &registration, now)?, Transition::Leader);

    let acks = Acks::All { request: RequestId(7), timeout_ms: 30_000 };
    let append = broker.begin_append(key, acks, None)?;
    // The host writes three records to its log, at `append.base_offset()`.
    broker.appended(append, 2, now)?;

    let mut fetch = FollowerFetch {
        replica_id: 2,
        broker_epoch: 200,
        fetch_offset: 0,
        log_start_offset: 0,
        current_leader_epoch: Some(0),
        last_fetched_epoch: None,
    };
    assert_eq!(broker.follower_fetch(key, &fetch, now)?.data, FetchData::Records(0..3));
    (fetch.fetch_offset, fetch.last_fetched_epoch) = (3, Some(0));
    broker.follower_fetch(key, &fetch, now)?;

    assert!(matches!(broker.poll_effect(), Some(Effect::Changed { .. })));
    assert!(matches!(
        broker.poll_effect(),
        Some(Effect::ProduceResponse { request: RequestId(7), error: ErrorCode::None, .. })
    ));
    Ok(())
}

#[test]
fn wire_dispatch_discovery() {
    use kafka_coordination::wire::dispatch::{APIS, FEATURES, api_versions_response};
    use kafka_coordination::wire::kafka_protocol::messages::ApiKey;

    let host_apis = [(ApiKey::ApiVersions, 0..=4), (ApiKey::Produce, 3..=13)];
    let response = api_versions_response(4, host_apis.into_iter().chain(APIS), &FEATURES);
    assert_eq!(response.api_keys.len(), 2 + APIS.len());
}

#[test]
fn wire_dispatch() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{GroupShard, PartitionLog};
    use kafka_coordination::group::{GroupConfig, GroupEnv, GroupOutput};
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::wire::bytes::{Bytes, BytesMut};
    use kafka_coordination::wire::dispatch::{Call, Context, Exchange};
    use kafka_coordination::wire::{Preamble, decode_request, encode_response};
    use kafka_coordination::{
        ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId, TopicPartition,
    };

    // The cluster has the topic "orders", and this broker leads `__consumer_offsets-0`.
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
    let log = &mut PartitionLog::new(TopicPartition::new("__consumer_offsets", 0), <_>::default());
    log.set_leader_epoch(Some(0));
    let shard = &mut GroupShard::new(GroupConfig::default(), 0);
    assert!(shard.poll(log, env, |_| Ok(())).is_none());

    // OffsetCommit (8) version 2: the group "billing" commits offset 42 for orders-0.
    let frame = b"\0\x08\0\x02\0\0\0\x07\xff\xff\0\x07billing\xff\xff\xff\xff\0\0\
        \xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x01\0\x06orders\0\0\0\x01\
        \0\0\0\0\0\0\0\0\0\0\0\x2a\xff\xff";
    let (header, request) = decode_request(Bytes::from_static(frame))?;
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let mut exchange = Exchange::new(request, &context).map_err(|_| "another API")?;
    while let Some((id, call)) = exchange.next_call() {
        let Call::Group(call) = call else {
            exchange.complete(id, ErrorCode::NotCoordinator.into());
            continue;
        };
        let mut reply = call.start(shard, log, RequestId(1), env);
        while reply.is_none() {
            match shard.poll(log, env, |_batch| Ok(())) {
                Some(GroupOutput::Respond { response, .. }) => reply = Some(response.into()),
                // The batch is appended. A real broker waits for replication here.
                _ => log.advance_high_watermark(log.end_offset()),
            }
        }
        exchange.complete(id, reply.unwrap());
    }

    let mut response = BytesMut::new();
    encode_response(Preamble::read(frame)?, &exchange.into_response(&context), &mut response)?;
    // No error for orders-0.
    assert_eq!(&response[..], b"\0\0\0\x07\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\0\0");
    Ok(())
}

#[test]
fn wire_streams() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::ErrorCode;
    use kafka_coordination::wire::Preamble;
    use kafka_coordination::wire::bytes::{Bytes, BytesMut};
    use kafka_coordination::wire::streams::{StreamsRequest, decode_request, encode_response};

    // StreamsGroupDescribe (89) version 1 of the group "words", with its topology description.
    let frame = b"\0\x59\0\x01\0\0\0\x07\xff\xff\0\x02\x06words\0\x01\0";
    let (_header, request) = decode_request(Bytes::from_static(frame))?;
    let StreamsRequest::Describe(describe) = &request else { unreachable!() };
    assert_eq!(describe.group_ids, ["words"]);
    assert!(describe.include_topology_description);

    let response = request.error_response(ErrorCode::NotCoordinator);
    let mut bytes = BytesMut::new();
    encode_response(Preamble::read(frame)?, &response, &mut bytes)?;
    assert!(bytes.starts_with(b"\0\0\0\x07\0\0\0\0\0\x02\0\x10\0\x06words"));
    Ok(())
}
