//! The examples in the docs that were new, as they were.

#[test]
fn broker_checkpoint() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::TopicPartition;
    use kafka_coordination::broker::{GroupShard, PartitionLog, Shard, WriteQueue};

    let partition = || TopicPartition::new("__consumer_offsets", 0);
    let log = PartitionLog::from_checkpoint(partition(), Default::default(), None)?;
    let checkpoint = log.begin_checkpoint()?;
    // The host polls after each update from its write queue, and stores the bytes.
    let Some(Ok(bytes)) = checkpoint.poll(&log) else { unreachable!() };

    // Another broker takes over.
    let mut log = PartitionLog::from_checkpoint(partition(), Default::default(), Some(&bytes))?;
    // It replays the stored batches from `log.end_offset()` on here.
    let mut queue = WriteQueue::new(64 << 20);
    queue.open(&mut log, 1)?;
    let mut shard = GroupShard::new(Default::default(), 1);
    shard.load_from(&log)?;
    Ok(())
}

#[test]
fn broker_pending_write() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{LogValidator, PartitionLog, WriteStart};
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::{Timestamp, TopicPartition};

    let mut log = PartitionLog::new(TopicPartition::new("orders", 0), Default::default());
    log.set_leader_epoch(Some(0));
    let now = Timestamp::from_millis(1_700_000_000_000);
    let records = encode_records(BatchHeader::new(now), [(&b"key"[..], None)])?;
    let batch = LogValidator::default().validate(&records, 12, now, &mut |_, _| None)?;

    let appended = match log.begin_write(&batch, None, now)? {
        WriteStart::Duplicate(appended) => appended,
        // The host awaits its storage here, which puts the batch at offset 500.
        WriteStart::New(write) => write.written(&mut log, 500, now)?,
    };
    assert_eq!((appended.offsets, log.high_watermark()), (500..501, 501));
    Ok(())
}

#[test]
fn broker_write_queue() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{LogValidator, PartitionLog, WriteQueue};
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::{Timestamp, TopicPartition};

    let mut queue = WriteQueue::new(64 << 20);
    let mut log = PartitionLog::new(TopicPartition::new("orders", 0), Default::default());
    queue.open(&mut log, 0)?;

    let now = Timestamp::from_millis(1_700_000_000_000);
    let records = encode_records(BatchHeader::new(now), [(&b"key"[..], None)])?;
    let batch = LogValidator::default().validate(&records, 12, now, &mut |_, _| None)?;
    let appended = log.append(&batch, None, now, |batch| queue.push(batch))?;
    assert_eq!(appended.poll(&log), None);

    let write = queue.next_write(8 << 20).unwrap();
    let object: Vec<_> = write.batches().iter().flat_map(|batch| batch.parts()).collect();
    assert_eq!(object.concat().len(), records.len());
    // The host awaits the put here, without a lock.
    for update in queue.stored(write) {
        update.apply(&mut log);
    }
    assert_eq!(appended.poll(&log), Some(Ok(())));
    Ok(())
}

#[test]
fn fetch() {
    use kafka_coordination::fetch::{
        CacheConfig, FetchCache, FetchMetadata, FetchParams, FetchRequest, PartitionRead,
        PartitionRequest, RequestTopic,
    };
    use kafka_coordination::{Monotonic, SeededRandom, TopicId, TopicName};

    let (orders, now) = (TopicId::from_u128(7), Monotonic::from_millis(0));
    let metadata = |id: TopicId| (id == orders).then(|| TopicName::from("orders"));
    // A real broker generates session ids that clients cannot predict.
    let (mut cache, mut random) = (FetchCache::new(CacheConfig::default()), SeededRandom::new(1));
    let mut serve = |request: &FetchRequest<'_>, high_watermark: i64| {
        let context = cache.begin(request, &metadata, now);
        let read_log = |slot| PartitionRead::new(slot, high_watermark, 0);
        let mut reads: Vec<_> = cache.visit(&context).map(|it| read_log(it.slot)).collect();
        let response = cache.finish(context, &mut reads, &mut random, now);
        (response.session_id, reads.iter().filter(|read| read.is_included()).count())
    };

    // A consumer starts a session with one partition.
    let partitions = [PartitionRequest { partition: 0, params: FetchParams::new(100, 1 << 20) }];
    let topics = [RequestTopic { id: orders, name: "", partitions: &partitions }];
    let mut request = FetchRequest::new(18, FetchMetadata::INITIAL);
    request.topics = &topics;
    let (session_id, included) = serve(&request, 100);
    assert_eq!(included, 1);

    // Its next requests list nothing. A response includes the partition only if it has changed.
    let next = FetchMetadata::new_incremental(session_id);
    assert_eq!(serve(&FetchRequest::new(18, next), 100), (session_id, 0));
    assert_eq!(serve(&FetchRequest::new(18, next.next_incremental()), 101), (session_id, 1));
}

#[test]
fn group() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::group::{GroupChange, GroupMetadata, MetadataHash, Subscriptions};
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::{Monotonic, TopicId};

    let (orders, now) = (TopicId::from_u128(1), Monotonic::from_millis(0));
    let mut image = ClusterImage::new();
    image.apply(ImageDelta::new(1).create_topic(orders, "orders").add_partition(
        orders,
        0,
        &[1],
    ))?;
    // The argument seeds a hash table whose keys clients choose: a broker uses a random seed.
    let mut subscriptions = Subscriptions::new(7);
    let mut group = GroupMetadata::new(1, MetadataHash::NONE);

    // A member joins. The host writes the epoch and hash of the update, and then commits it.
    subscriptions.subscribe("billing", ["orders"]);
    let hash = subscriptions.metadata_hash("billing", &image);
    group.commit(group.decide_refresh(hash, GroupChange::Changed, now)?)?;
    // Until the metadata changes, a heartbeat only checks the refresh deadline.
    assert_eq!((group.epoch(), group.has_expired(now)), (2, false));

    // The topic gets a partition. The affected groups refresh with their next heartbeat.
    let changes = image.apply(ImageDelta::new(2).add_partition(orders, 1, &[1]))?;
    assert!(subscriptions.on_image_changes(&changes, &image).eq(["billing"]));
    group.request_refresh();

    // That heartbeat computes a different hash, which bumps the epoch: the group rebalances.
    assert!(group.has_expired(now));
    let hash = subscriptions.metadata_hash("billing", &image);
    group.commit(group.decide_refresh(hash, GroupChange::Unchanged, now)?)?;
    assert_eq!(group.epoch(), 3);
    Ok(())
}

#[test]
fn kraft() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::Monotonic;
    use kafka_coordination::kraft::voter_changes::{Election, Leader};
    use kafka_coordination::kraft::voters::{
        Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
    };

    let node = |id| VoterNode {
        key: ReplicaKey::from_wire(id, 7),
        endpoints: Endpoints::new([Endpoint::new("CONTROLLER", format!("node{id}"), 9093)]),
        supported_versions: SupportedVersions::ALL,
    };
    let (one, now) = (VoterSet::new([node(1)]), Monotonic::from_millis(0));
    let election = Election {
        local: node(1),
        epoch: 1,
        epoch_start_offset: 0,
        voters: one.clone(),
        kraft_version: KRaftVersion::V1,
        granting_voters: vec![1],
        fetch_timeout_ms: 2_000,
    };
    let mut leader = Leader::new(election, now)?;

    // The only voter commits records as soon as it has flushed them.
    leader.appended(3, &one)?;
    leader.flushed(3)?;
    assert_eq!(leader.high_watermark(), Some(3));

    // The next record adds a voter. It takes effect at once, so its commit needs both voters.
    leader.appended(4, &one.add_voter(node(2))?)?;
    leader.flushed(4)?;
    assert_eq!(leader.high_watermark(), Some(3));
    leader.fetched(node(2).key, 4, now)?;
    assert_eq!(leader.high_watermark(), Some(4));
    Ok(())
}

#[test]
fn producer() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::producer::{
        Content, Origin, ProducerBatch, ProducerStates, ProducerVerdict,
    };
    use kafka_coordination::{ErrorCode, Timestamp};

    let (mut states, now) = (ProducerStates::default(), Timestamp::from_millis(1_000));
    // The header of a batch of ten records, with the offsets that the log would assign to them.
    let batch = |base_sequence, base_offset| ProducerBatch {
        producer_id: 7,
        producer_epoch: 0,
        base_offset,
        last_offset: base_offset + 9,
        content: Content::Data { base_sequence, max_timestamp: now, is_transactional: false },
        position: None,
    };

    // A new batch: validate it, write it to the log, commit the append.
    let mut append = states.append(Origin::Client);
    assert_eq!(append.push(&batch(0, 100))?, ProducerVerdict::New);
    append.commit(now);

    // A retry is not written again. Its response has the offset of the original.
    let retry = states.append(Origin::Client).push(&batch(0, 110))?;
    assert!(matches!(retry, ProducerVerdict::Duplicate(first) if first.first_offset() == 100));

    // The batch with the sequences 10 to 19 is missing.
    let gap = states.append(Origin::Client).push(&batch(20, 110));
    assert_eq!(gap.map_err(|error| error.code()), Err(ErrorCode::OutOfOrderSequenceNumber));
    Ok(())
}

#[test]
fn topology() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::topology::{
        Belief, Caller, Life, Mark, StoredEpoch, StreamsGroup, TopologyEpoch, after_set, mark,
    };

    // The record of a group with topology epoch 3. The plugin has no description of it.
    let epoch = TopologyEpoch::new(3).ok_or("a negative epoch")?;
    let mut group = StreamsGroup { current: Some(epoch), belief: Belief::NEW, life: Life::Live };

    // A member pushes the description. The log commits the barrier before the plugin is called.
    let Mark::Write(barrier) = mark(Some(&group), Caller::Push) else { unreachable!() };
    group.belief = barrier;

    // The broker crashes. The next coordinator cannot know what the plugin has. So it serves no
    // description, requests it again, and would delete it before it removed the group.
    let stored = group.belief.stored;
    assert_eq!((stored, stored.served(group.current)), (StoredEpoch::Uncertain, None));
    assert!(stored.wants_push(epoch) && stored.wants_delete());

    // The second push needs no new barrier. The plugin stores it, and then the record says so.
    assert_eq!(mark(Some(&group), Caller::Push), Mark::Covered);
    group.belief = after_set(group.belief, epoch);
    assert_eq!(group.belief.stored.served(group.current), Some(epoch));
    Ok(())
}

#[test]
fn wire_dispatch_metadata() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::TopicId;
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::wire::dispatch::{Context, metadata};
    use kafka_protocol::messages::{MetadataRequest, RequestHeader};

    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    let orders = TopicId::from_u128(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    image.apply(&delta)?;
    let header = RequestHeader::default().with_request_api_version(12);
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);

    let request = MetadataRequest::default().with_topics(None);
    let brokers = [(1, "localhost", 9092)];
    let (response, to_create) =
        metadata(&request, &context, "my-cluster", &brokers, image.topics(), |_, _| Some((1, 0)));
    assert_eq!((*response.topics[0].partitions[0].leader_id, to_create.len()), (1, 0));
    Ok(())
}
