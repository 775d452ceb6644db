//! The examples in the docs of the coordinators, as they were.

#[test]
fn coordinators_1() {
    use kafka_coordination::partition_of;

    assert_eq!(partition_of("payments-0", 50), 22);
}

#[test]
fn coordinators_2() {
    use kafka_coordination::{CoordinatorError, Coordinators};

    let mut coordinators = Coordinators::new(50);
    let elsewhere = CoordinatorError::Elsewhere { partition: 22 };
    assert_eq!(coordinators.find("payments-0"), Err(elsewhere));

    // The broker is elected, reads the partition, and serves it.
    coordinators.elected(22, 5, "machine");
    let loading = CoordinatorError::Loading { partition: 22 };
    assert_eq!(coordinators.find("payments-0"), Err(loading));
    assert!(coordinators.loaded(22, 5));
    assert_eq!(coordinators.find("payments-0"), Ok(&mut "machine"));
}

#[test]
fn group_coordinator() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::group::{
        ConsumerHeartbeat, GroupAnswer, GroupConfig, GroupCoordinator, GroupEffect, GroupEnv,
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
    // A broker takes its clocks, and a cryptographic generator.
    let mut env = GroupEnv {
        now: Monotonic::from_millis(1_000),
        time: Timestamp::from_millis(1_700_000_000_000),
        image: &image,
        random: &mut SeededRandom::new(7),
    };

    // The log is empty, so there is nothing to replay.
    let mut log: Vec<(Vec<u8>, Option<Vec<u8>>)> = Vec::new();
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    groups.loaded(&mut env);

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
    let mut answers = Vec::new();
    while let Some(effect) = groups.poll_effect() {
        match effect {
            GroupEffect::Append(write) => {
                let first = i64::try_from(log.len())?;
                let records = write.records();
                log.extend(records.map(|(key, value)| (key.into(), value.map(Into::into))));
                groups.appended(write.id(), Ok(first), &mut env);
                // This log has no other replicas.
                groups.committed(i64::try_from(log.len())?, &mut env);
            }
            GroupEffect::Answer { request, answer } => answers.push((request, answer)),
            GroupEffect::Resolve { .. } => unreachable!("nobody has a regular expression"),
        }
    }
    let Some((_, GroupAnswer::ConsumerHeartbeat(Ok(answer)))) = answers.pop() else {
        return Err("the member has not joined".into());
    };
    // The member reads both partitions from now on, and says epoch 2 in its next heartbeat.
    assert_eq!(answer.member_epoch, 2);
    assert_eq!(answer.assignment.map(|partitions| partitions.len()), Some(2));

    // Another broker finds the same group in the log.
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    for (key, value) in &log {
        groups.replay(key, value.as_deref())?;
    }
    groups.loaded(&mut env);
    let group = groups.describe_consumer_group("billing", &image)?;
    assert_eq!(group.state.name(), "Stable");
    Ok::<(), Box<dyn std::error::Error>>(())
}

#[test]
fn group_1() -> Result<(), Box<dyn std::error::Error>> {
    use bytes::Bytes;
    use kafka_coordination::group::{
        ClassicGroupError, GroupAnswer, GroupConfig, GroupCoordinator, GroupEffect, GroupEnv,
        GroupProtocol, Heartbeat, JoinGroup, MemberAssignment, SyncGroup,
    };
    use kafka_coordination::metadata::ClusterImage;
    use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp};

    /// A key and a value; a tombstone has no value.
    type Record = (Vec<u8>, Option<Vec<u8>>);

    /// Carries out what the coordinator asks for. This log takes and replicates all at once.
    fn run(
        groups: &mut GroupCoordinator,
        log: &mut Vec<Record>,
        env: &mut GroupEnv<'_>,
    ) -> Option<GroupAnswer> {
        let mut last = None;
        while let Some(effect) = groups.poll_effect() {
            match effect {
                // To the log, as one batch. Only plain writes come here. A host with transactions
                // looks at `write.kind()`: a marker has no records, and is one control record in
                // the log, with an offset of its own.
                GroupEffect::Append(write) => {
                    let first_offset = log.len() as i64;
                    for (key, value) in write.records() {
                        log.push((key.into(), value.map(Into::into)));
                    }
                    groups.appended(write.id(), Ok(first_offset), env);
                    groups.committed(log.len() as i64, env);
                }
                // To the socket.
                GroupEffect::Answer { answer, .. } => last = Some(answer),
                // Only consumer groups (KIP-848) have regular expressions.
                GroupEffect::Resolve { .. } => {}
            }
        }
        last
    }

    // The broker is elected: it reads the partition, and serves it.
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
    groups.loaded(env);

    // A client joins. It is given an id, and joins again with it.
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
    let Some(GroupAnswer::Join(told)) = run(&mut groups, &mut log, env) else { unreachable!() };
    assert_eq!(told.result, Err(ClassicGroupError::MemberIdRequired));
    let member_id = &*told.member_id.unwrap_or_default();
    groups.join(RequestId(2), &JoinGroup { member_id, ..join }, env);

    // A new group waits for more members before its first generation begins.
    assert_eq!(run(&mut groups, &mut log, env), None);
    env.now = Monotonic::from_millis(3_000);
    while groups.next_deadline().is_some_and(|due| due <= env.now) {
        groups.handle_timeout(env);
    }
    let Some(GroupAnswer::Join(joined)) = run(&mut groups, &mut log, env) else { unreachable!() };
    assert_eq!((joined.generation, joined.members.len()), (1, 1));

    // The client leads the group, so it says what everybody has to do.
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
    let Some(GroupAnswer::Sync(synced)) = run(&mut groups, &mut log, env) else { unreachable!() };
    assert_eq!(synced?.assignment, assignment);

    // From now on it says that it is alive.
    let alive = Heartbeat { group_id: "billing", member_id, instance_id: None, generation: 1 };
    groups.heartbeat(RequestId(4), &alive, env);
    assert_eq!(run(&mut groups, &mut log, env), Some(GroupAnswer::Heartbeat(Ok(()))));
    Ok::<(), Box<dyn std::error::Error>>(())
}

#[test]
fn group_2() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::group::{GroupChange, GroupMetadata, MetadataHash, Subscriptions};
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::{Monotonic, TopicId};

    // The cluster's metadata, and the subscriptions of all groups. The number seeds a hash table
    // whose keys clients choose: a broker draws it at random.
    let mut image = ClusterImage::new();
    let mut subscriptions = Subscriptions::new(7);
    // What the host keeps for each group. This one is new.
    let mut group = GroupMetadata::new(1, MetadataHash::NONE);
    let now = Monotonic::from_millis(1_000);

    // A member joins, which bumps the group's epoch in any case.
    subscriptions.subscribe("billing", ["orders"]);
    let hash = subscriptions.metadata_hash("billing", &image);
    let update = group.decide_refresh(hash, GroupChange::Changed, now)?;
    assert!(update.is_bump());
    // The host writes the group's record with `update.epoch()` and `update.metadata_hash()` here.
    group.commit(update)?;

    // Until something changes, a heartbeat costs this one comparison.
    assert!(!group.has_expired(now));

    // The topic is created. The groups that it concerns refresh with their next heartbeat.
    let orders = TopicId::from_u128(1);
    let mut delta = ImageDelta::new(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    let changes = image.apply(&delta)?;
    let concerned: Vec<_> = subscriptions.on_image_changes(&changes, &image).collect();
    assert_eq!(concerned, ["billing"]);
    group.request_refresh();

    // That heartbeat finds another hash.
    assert!(group.has_expired(now));
    let hash = subscriptions.metadata_hash("billing", &image);
    let update = group.decide_refresh(hash, GroupChange::Unchanged, now)?;
    assert!(update.is_bump());
    group.commit(update)?;
    assert_eq!(group.epoch(), 3);
    Ok::<(), Box<dyn std::error::Error>>(())
}

#[test]
fn offsets() {
    use kafka_coordination::group::offsets::{
        Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToCommit,
        OffsetToFetch, Offsets, OffsetsAnswer, OffsetsConfig, OffsetsEffect,
    };
    use kafka_coordination::{Monotonic, RequestId, Timestamp, TopicId};

    /// Carries out what the machine asks for, with a log that takes everything at once.
    fn run(offsets: &mut Offsets, log_end: &mut i64) -> Vec<OffsetsAnswer> {
        let mut answers = Vec::new();
        while let Some(effect) = offsets.poll_effect() {
            match effect {
                OffsetsEffect::Append(write) => {
                    // Only plain writes come here. A marker (`write.kind()`) has no records, and
                    // is one control record in the log, with an offset of its own.
                    let first_offset = *log_end;
                    *log_end += write.records().count() as i64;
                    offsets.appended(write.id(), Ok(first_offset));
                    offsets.committed(*log_end);
                }
                OffsetsEffect::Answer { answer, .. } => answers.push(answer),
                OffsetsEffect::RenewSession { .. } | OffsetsEffect::RestoreGroup { .. } => {}
            }
        }
        answers
    }

    let mut log_end = 0;
    let mut offsets = Offsets::new(OffsetsConfig::default());
    // ... offsets.replay(&record, producer_id) for each record of the partition ...
    offsets.loaded();

    let (now, time) = (Monotonic::from_millis(0), Timestamp::from_millis(1_700_000_000_000));
    let (topic, topic_id, partition) = ("orders", TopicId::from_u128(1), 3);
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let orders =
        OffsetToCommit { topic, topic_id, partition, offset: 42, leader_epoch: None, metadata: "" };
    let group_id = "billing";
    let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets: &[orders] };
    offsets.commit(RequestId(1), &commit, None, now, time);
    let answers = run(&mut offsets, &mut log_end);
    let [OffsetsAnswer::Commit(Ok(refused))] = &answers[..] else { panic!("not committed") };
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
fn transaction() {
    use kafka_coordination::transaction::{
        AddPartitions, EndTransaction, InitProducerId, MarkOutcome, ProducerKey, TopicPartitions,
        TransactionAnswer, TransactionConfig, TransactionCoordinator, TransactionEffect,
        TransactionEnv,
    };
    use kafka_coordination::{
        ErrorCode, Monotonic, RequestId, Timestamp, TopicName, TransactionVersion,
    };

    /// The records of one partition of `__transaction_state`.
    type Log = Vec<(Vec<u8>, Option<Vec<u8>>)>;

    /// Carries out the effects. In this example every write and every marker succeeds at once.
    fn carry_out(
        coordinator: &mut TransactionCoordinator,
        log: &mut Log,
        env: &mut TransactionEnv<'_>,
    ) -> Vec<TransactionAnswer> {
        let mut answers = Vec::new();
        while let Some(effect) = coordinator.poll_effect() {
            match effect {
                // To the log, with acks=all.
                TransactionEffect::Append { write, .. } => {
                    coordinator.records(write, |key, value| {
                        log.push((key.to_vec(), value.map(<[u8]>::to_vec)));
                    });
                    coordinator.appended(write, Ok(()), env);
                }
                // To the client that sent the request.
                TransactionEffect::Answer { answer, .. } => answers.push(answer),
                // `WriteTxnMarkers` to the leader of the partition.
                TransactionEffect::Mark { mark, partition, .. } => {
                    let outcome = MarkOutcome::Answered(ErrorCode::None);
                    let marked = (partition.topic.as_str(), partition.partition, outcome);
                    coordinator.marked(mark, [marked], env);
                }
            }
        }
        answers
    }

    let mut log = Log::new();
    // An id that was never given out before. Fill the slot before each call.
    let mut producer_id = Some(Ok(4_000));
    let env = &mut TransactionEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(1_700_000_000_000),
        transaction_version: TransactionVersion::V2,
        producer_id: &mut producer_id,
    };

    // The broker is elected for the partition, in leader epoch 3, and reads its log.
    let mut coordinator = TransactionCoordinator::new(TransactionConfig::default(), 3);
    for (key, value) in &log {
        if let Err(error) = coordinator.replay(key, value.as_deref()) {
            eprintln!("left out: {error}");
        }
    }
    coordinator.loaded(env);

    // A producer starts.
    let transactional_id = "payments-0";
    let init = InitProducerId {
        transactional_id,
        timeout_ms: 60_000,
        enable_two_phase_commit: false,
        keep_prepared: false,
        expected: None,
    };
    coordinator.init_producer_id(RequestId(1), &init, env);
    let answers = carry_out(&mut coordinator, &mut log, env);
    let producer = ProducerKey::new(4_000, 0);
    assert_eq!(answers, [TransactionAnswer::InitProducerId(Ok(producer))]);

    // It writes to two partitions, and commits.
    let client_version = TransactionVersion::V2;
    let topic = &TopicName::from("orders");
    let partitions = &[TopicPartitions { topic, partitions: &[0, 1] }];
    let add = AddPartitions { transactional_id, producer, partitions, client_version };
    coordinator.add_partitions(RequestId(2), &add, env);
    let answers = carry_out(&mut coordinator, &mut log, env);
    assert_eq!(answers, [TransactionAnswer::AddPartitions(Ok(()))]);

    let end = EndTransaction { transactional_id, producer, commit: true, client_version };
    coordinator.end_transaction(RequestId(3), &end, env);
    let answers = carry_out(&mut coordinator, &mut log, env);
    // The client goes on with the next epoch.
    let next = ProducerKey::new(4_000, 1);
    assert_eq!(answers, [TransactionAnswer::EndTransaction(Ok(Some(next)))]);
    // The start, the partitions, the decision and the completion have a record each.
    assert_eq!(log.len(), 4);
}
