//! The examples in the docs that were new, as they were.

#[test]
fn readme() {
    use kafka_coordination::Timestamp;
    use kafka_coordination::producer::{Content::Data, *};

    fn main() -> Result<(), ProducerAppendError> {
        let (mut states, now) = (ProducerStates::default(), Timestamp::from_millis(1_000));
        let batch_at = |base_offset| ProducerBatch {
            producer_id: 7,
            producer_epoch: 0,
            base_offset,
            last_offset: base_offset + 9,
            content: Data { base_sequence: 0, max_timestamp: now, is_transactional: false },
            position: None,
        };
        states.check_order(&batch_at(100), now)?;
        let mut append = states.append(Origin::Client);
        assert_eq!(append.push(&batch_at(100))?, ProducerVerdict::New);
        append.commit(now); // after your log has written the batch; if it fails, `states.refuse`

        // The response is lost, so the client sends the batch again.
        let retry = states.append(Origin::Client).push(&batch_at(110))?;
        assert!(matches!(retry, ProducerVerdict::Duplicate(first) if first.first_offset() == 100));
        Ok(())
    }

    main().unwrap();
}

#[test]
fn embedding() {
    use kafka_coordination::Clock;
    use kafka_coordination::wire::bytes::Bytes;
    use kafka_coordination::wire::standalone::*;

    trait Host: Clock {
        fn write(&mut self, connection: ConnectionId, response: &[Bytes]);
        fn close(&mut self, connection: ConnectionId);
        fn execute(&mut self, request: StorageRequest) -> StorageResponse;
    }

    fn run(broker: &mut Broker, host: &mut impl Host) -> Result<(), Box<dyn std::error::Error>> {
        while let Some(output) = broker.poll(host)? {
            match output {
                // A host that awaits these two calls `sent` and `complete` later, in any order.
                Output::Send { connection, response, .. } => {
                    host.write(connection, &response);
                    broker.sent(connection)?;
                }
                Output::Storage { id, request, .. } => {
                    broker.complete(id, host.execute(request))?
                }
                Output::Close { connection, .. } => host.close(connection),
                _ => {}
            }
        }
        Ok(())
    }
}

#[test]
fn broker_combined_write() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{CombinedWrite, LogValidator, PartitionLog};
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::{Timestamp, TopicPartition};

    let mut log = PartitionLog::new(TopicPartition::new("orders", 0), Default::default());
    log.set_leader_epoch(Some(0));
    let now = Timestamp::from_millis(1_700_000_000_000);
    let encode = |base_sequence| {
        let header = BatchHeader::new(now);
        let header = BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..header };
        encode_records(header, [(&b"key"[..], None)])
    };
    let (first, second) = (encode(0)?, encode(1)?);
    let first = LogValidator::default().validate(&first, 12, now, &mut |_, _| None)?;
    let second = LogValidator::default().validate(&second, 12, now, &mut |_, _| None)?;

    let waiting = [("first", &first, None), ("second", &second, None), ("retry", &first, None)];
    let (mut results, write) = CombinedWrite::begin(&mut log, waiting, now);
    if let Some(write) = write {
        assert_eq!(write.batches().len(), 2);
        // The host awaits its storage here, which puts the records at offsets 500 and 501.
        results.extend(write.written(&mut log, 500..502, now));
    }
    let mut responses = Vec::new();
    for (request, result) in results {
        responses.push((request, result?.offsets.start));
    }
    assert_eq!(responses, [("first", 500), ("second", 501), ("retry", 500)]);
    Ok(())
}

#[test]
fn codecs() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{LogValidator, RecordCodec};
    use kafka_coordination::codecs::Codecs;
    use kafka_coordination::producer::{BatchHeader, Compression, RecordBatch, encode_records};
    use kafka_coordination::{ErrorCode, Timestamp};

    let now = Timestamp::from_millis(1_000);
    let value = vec![7; 100_000];
    let produced = encode_records(BatchHeader::new(now), [(&b"key"[..], Some(&value[..]))])?;

    // A topic with `compression.type=zstd` stores the batch compressed.
    let mut validator = LogValidator::default();
    validator.compression = Some(Compression::Zstd);
    let mut codecs = Codecs::default();
    let valid = validator.validate_with(&produced, 12, now, &mut codecs)?;
    assert_eq!(valid.header().compression, Compression::Zstd);

    // A few bytes can expand beyond the limit.
    let compressed = codecs.encode(&RecordBatch::read(&produced)?, Compression::Zstd)?;
    assert!(compressed.len() < 100);
    let refused = Codecs::new(50_000).decompress_to_vec(Compression::Zstd, &compressed);
    assert_eq!(refused.map_err(|error| error.code()), Err(ErrorCode::MessageTooLarge));
    Ok(())
}

#[test]
fn error_code() {
    use kafka_coordination::ErrorCode;
    use kafka_coordination::producer::RecordBatch;

    fn base_offset(bytes: &[u8]) -> Result<i64, ErrorCode> {
        Ok(RecordBatch::read(bytes)?.header().base_offset)
    }

    let error: Box<dyn std::error::Error> = base_offset(&[]).unwrap_err().into();
    assert_eq!(error.to_string(), "CORRUPT_MESSAGE");
}

#[test]
fn fetch_inclusion() {
    use kafka_coordination::fetch::{PartitionRead, Reported, Slot, inclusion};

    let reported = Reported { high_watermark: 10, log_start_offset: 0 };
    let (is_included, _) = inclusion(reported, &PartitionRead::new(Slot::new(0), 10, 0));
    assert!(!is_included);

    // A high watermark that decreases is reported too.
    let (is_included, reported) = inclusion(reported, &PartitionRead::new(Slot::new(0), 9, 0));
    assert!(is_included);
    assert_eq!(reported.high_watermark, 9);
}

#[test]
fn fetch_retention() {
    use kafka_coordination::fetch::{
        PartitionRead, Reported, Retention, Slot, inclusion, retention,
    };

    let read = PartitionRead::new(Slot::new(0), 10, 0);
    assert_eq!(retention(Reported::NOTHING, &read), Some(Retention::Untold));
    let (_, reported) = inclusion(Reported::NOTHING, &read);
    assert_eq!(retention(reported, &read), None);
}

#[test]
fn group_assignor_racks() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::TopicId;
    use kafka_coordination::group::assignor::Racks;
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};

    let orders = TopicId::from_u128(1);
    let mut delta = ImageDelta::new(1);
    delta.register_broker(1, Some("east")).register_broker(2, Some("west"));
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[2, 1]);
    let mut image = ClusterImage::new();
    image.apply(&delta)?;

    let racks = Racks::new(&[Some("east"), None], &image);
    assert_eq!(racks.of_member(0), Some("east"));
    assert!(racks.of_partition(orders, 0).eq(["west", "east"]));
    Ok(())
}

#[test]
fn wire_dispatch_combined_append() {
    use core::ops::Range;
    use kafka_coordination::Timestamp;
    use kafka_coordination::broker::{OwnedBatch, PartitionLog};
    use kafka_coordination::wire::dispatch::{CombinedAppend, PreparedAppend, Reply};
    use std::sync::{Mutex, mpsc::Sender};

    enum Stored {
        At(Range<i64>),
        Never,
        Unknown,
    }

    /// One write. `waiting` has arrived during the previous one.
    async fn write_all(
        log: &Mutex<PartitionLog>,
        waiting: Vec<(Sender<Reply>, PreparedAppend)>,
        store: impl AsyncFnOnce(&[OwnedBatch]) -> Stored,
        clock: impl Fn() -> Timestamp,
    ) {
        let send = |replies: Vec<(Sender<Reply>, Reply)>| {
            for (request, reply) in replies {
                // The connection may have closed.
                let _ = request.send(reply);
            }
        };
        let (replies, write) = CombinedAppend::begin(&mut log.lock().unwrap(), waiting, clock());
        send(replies);
        let Some(write) = write else { return };
        // The log is free for fetches meanwhile.
        let stored = store(write.batches()).await;
        let log = &mut log.lock().unwrap();
        send(match stored {
            Stored::At(offsets) => write.written(log, offsets, clock()),
            Stored::Never => write.refused(log),
            // The caller sees that the log needs recovery.
            Stored::Unknown => write.abandon(),
        });
    }
}

#[test]
fn wire_dispatch_configs() {
    use kafka_coordination::ErrorCode;
    use kafka_coordination::log::TopicConfig;
    use kafka_coordination::metadata::ClusterImage;
    use kafka_coordination::wire::dispatch::{Context, describe_configs};
    use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
    use kafka_protocol::messages::{DescribeConfigsRequest, RequestHeader};

    let (header, image) = (RequestHeader::default(), ClusterImage::new());
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name("orders".into())
        .with_configuration_keys(Some(vec!["cleanup.policy".into()]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);

    let definitions = TopicConfig::DEFINITIONS;
    let response = describe_configs(&request, &context, 1, |kind, name| match (kind, name) {
        (2, "orders") => Ok(definitions.iter().map(|it| it.describe(None, [])).collect()),
        (2, _) => Err((ErrorCode::UnknownTopicOrPartition, String::new())),
        _ => Err((ErrorCode::InvalidRequest, format!("Unsupported resource type: {kind}"))),
    });
    assert_eq!(response.results[0].configs[0].value.as_deref(), Some("delete"));
}

#[test]
fn wire_dispatch_produce() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::broker::{LogValidator, PartitionLog};
    use kafka_coordination::metadata::{ClusterImage, ImageDelta};
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::wire::dispatch::{
        Call, Context, Exchange, ProduceOrder, ProduceOutcome, Reply,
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
            // This broker has no time index and no coordinators. Clients would take
            // `UNSUPPORTED_FOR_MESSAGE_FORMAT` for "no such record".
            Call::ListOffsets(_) => ErrorCode::InvalidRequest.into(),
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
    let mut order = ProduceOrder::default();
    let mut exchange = order.begin(produce, &context, now);
    while let Some((id, call)) = exchange.next_call() {
        exchange.complete(id, run(call, log, stored, now));
    }
    order.end(&mut exchange, now);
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
fn wire_standalone_import() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::wire::standalone::Import;
    use kafka_coordination::{Timestamp, TopicId, TopicPartition};

    let now = Timestamp::from_millis(1_700_000_000_000);
    let file = encode_records(BatchHeader::new(now), [(&b"key"[..], None)])?;

    let mut import = Import::new("my-cluster", 1_000, now);
    import.add_topic("orders", TopicId::from_u128(7), 1, [("retention.ms", "60000")])?;
    let incomplete = import.add_batches(&TopicPartition::new("orders", 0), &file)?;
    assert!(incomplete.is_empty());
    assert!(import.finish()?.iter().any(|(name, _)| name.starts_with("journal/")));
    Ok(())
}

#[test]
fn wire_standalone() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::wire::bytes::Bytes;
    use kafka_coordination::wire::standalone::{
        Broker, BrokerConfig, Output, StorageRequest, StorageResponse,
    };
    use kafka_coordination::{SeededRandom, SystemClock};
    use std::collections::BTreeMap;

    let mut broker = Broker::new(BrokerConfig::new("localhost", 9092), SeededRandom::new(7))?;
    let mut objects = BTreeMap::<String, Bytes>::new();
    let mut socket = Vec::new();
    let clock = SystemClock::new();

    // Metadata (3) version 1 for the topic "orders", which creates it.
    let client = broker.connect([127, 0, 0, 1].into())?;
    let frame = b"\0\x03\0\x01\0\0\0\x07\xff\xff\0\0\0\x01\0\x06orders";
    broker.receive(client, Bytes::from_static(frame))?;

    while let Some(output) = broker.poll(&clock)? {
        match output {
            Output::Send { connection, response, .. } => {
                socket.extend(response.concat());
                broker.sent(connection)?;
            }
            Output::Close { .. } => socket.clear(),
            Output::Storage { id, request, .. } => {
                broker.complete(id, execute(request, &mut objects))?;
            }
            _ => {}
        }
    }
    assert!(socket.windows(6).any(|bytes| bytes == b"orders"));

    fn execute(request: StorageRequest, objects: &mut BTreeMap<String, Bytes>) -> StorageResponse {
        match request {
            StorageRequest::Create { name, .. } if objects.contains_key(&name) => {
                StorageResponse::AlreadyExists
            }
            StorageRequest::Create { name, buffers, .. } => {
                objects.insert(name, buffers.concat().into());
                StorageResponse::Done
            }
            StorageRequest::Read { name, .. } => {
                let bytes = objects.get(&name).cloned();
                bytes.map_or(StorageResponse::NotFound, StorageResponse::Bytes)
            }
            StorageRequest::ReadRange { name, range, .. } => {
                let bytes = objects.get(&name).and_then(|it| Some(it.slice_ref(it.get(range)?)));
                bytes.map_or(StorageResponse::NotFound, StorageResponse::Bytes)
            }
            StorageRequest::List { prefix, .. } => {
                let names = objects.keys().filter(|name| name.starts_with(&prefix));
                StorageResponse::Names(names.cloned().collect())
            }
            StorageRequest::Delete { name, .. } => {
                objects.remove(&name);
                StorageResponse::Done
            }
        }
    }
    Ok(())
}
