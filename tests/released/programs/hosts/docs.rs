//! The examples in the docs that were new, as they were.

#[test]
fn crate_root() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::Timestamp;
    use kafka_coordination::producer::{
        Content, Origin, ProducerBatch, ProducerConfig, ProducerStates, ProducerVerdict,
    };

    // The host keeps one of these beside the log of each partition.
    let mut producers = ProducerStates::new(ProducerConfig::recommended());
    let now = Timestamp::from_millis(1_700_000_000_000);

    // The header of a producer's first batch, with the offsets that the log would give to it.
    let batch_at = |base_offset| ProducerBatch {
        producer_id: 7,
        producer_epoch: 0,
        base_offset,
        last_offset: base_offset + 9,
        content: Content::Data { base_sequence: 0, max_timestamp: now, is_transactional: false },
        position: None,
    };

    producers.check_order(&batch_at(0), now)?;
    let mut append = producers.append(Origin::Client);
    assert_eq!(append.push(&batch_at(0))?, ProducerVerdict::New);
    // The host writes the batch here. If that fails, it calls `refuse` and does not commit.
    append.commit(now);

    // The response is lost, so the client retries. The host responds with the original offset.
    producers.check_order(&batch_at(10), now)?;
    let retry = producers.append(Origin::Client).push(&batch_at(10))?;
    assert!(matches!(retry, ProducerVerdict::Duplicate(first) if first.first_offset() == 0));
    Ok(())
}

mod one_module_producer {
    use kafka_coordination::producer::*;
    use kafka_coordination::{ErrorCode, Timestamp};

    /// Your own log of one partition.
    trait Log {
        fn is_leader(&self) -> bool;
        fn end_offset(&self) -> i64;
        fn batches(&self) -> impl Iterator<Item = Vec<u8>>;
        /// An error means that the batch is certainly not in the log.
        fn write(&mut self, batch: &[u8]) -> Result<(), ErrorCode>;
    }

    /// Builds the state at the start, and again after each truncation.
    fn load(log: &impl Log, now: Timestamp) -> Result<ProducerStates, ErrorCode> {
        let mut states = ProducerStates::new(ProducerConfig::recommended());
        for bytes in log.batches() {
            states.replay(&RecordBatch::read(&bytes)?.producer_batch()?, now)?;
        }
        Ok(states)
    }

    /// What to do with a batch that has failed.
    enum Failure {
        Respond(ErrorCode),
        CloseConnection,
    }

    impl From<RecordBatchError> for Failure {
        fn from(error: RecordBatchError) -> Self {
            Self::Respond(error.code())
        }
    }

    impl From<ProducerAppendError> for Failure {
        fn from(error: ProducerAppendError) -> Self {
            match error {
                ProducerAppendError::TooManyRefusals { .. } => Self::CloseConnection,
                _ => Self::Respond(error.code()),
            }
        }
    }

    /// Handles one partition of a Produce request. Returns the base offset for the response.
    fn produce(
        log: &mut impl Log,
        states: &mut ProducerStates,
        bytes: &[u8],
        now: Timestamp,
    ) -> Result<i64, Failure> {
        let records = RecordBatch::read(bytes)?;
        records.check_checksum()?;
        records.check_from_client()?;
        let batch = records.producer_batch_at(log.end_offset())?;

        states.check_order(&batch, now)?;
        if !log.is_leader() {
            return Err(states.refuse(&batch, ErrorCode::NotLeaderOrFollower, now).into());
        }
        let mut append = states.append(Origin::Client);
        if let ProducerVerdict::Duplicate(original) = append.push(&batch)? {
            // With replicas and `acks=all`, first wait until `original.last_offset` is replicated.
            return Ok(original.first_offset());
        }

        // A batch begins with its base offset, which the checksum does not cover.
        let stored = [&batch.base_offset.to_be_bytes(), &bytes[8..]].concat();
        if let Err(code) = log.write(&stored) {
            return Err(states.refuse(&batch, code, now).into());
        }
        append.commit(now);
        Ok(batch.base_offset)
    }
}

mod one_module_fetch {
    use kafka_coordination::fetch::*;
    use kafka_coordination::{ErrorCode, Monotonic, Random, TopicId};

    /// Your own request, here of a version from 7 to 12, which names its topics.
    struct Request {
        version: i16,
        session_id: i32,
        epoch: i32,
        partitions: Vec<(String, PartitionRequest)>,
        forgotten: Vec<(String, i32)>,
    }

    /// What your log returns for one partition.
    struct Fetched {
        high_watermark: i64,
        log_start_offset: i64,
        records: Vec<u8>,
    }

    /// A partition of the response, with its index.
    type Partition = (i32, Result<Fetched, ErrorCode>);

    fn fetch(
        cache: &mut FetchCache,
        request: &Request,
        read_log: impl Fn(&str, i32, FetchParams) -> Result<Fetched, ErrorCode>,
        random: &mut impl Random,
        now: Monotonic,
    ) -> (FetchAnswer, Vec<ResponseTopic<Partition>>) {
        let metadata = FetchMetadata { session_id: request.session_id, epoch: request.epoch };
        let listed = request.partitions.iter().map(|(name, it)| (TopicId::ZERO, &**name, *it));
        let forgotten = request.forgotten.iter().map(|(name, it)| (TopicId::ZERO, &**name, *it));
        // From version 13 on, pass `(id, "", partition)` above, and a `&HashMap<TopicId, TopicName>` for `&()`.
        let context =
            FetchRequest::new(request.version, metadata)
                .with_lists(listed, forgotten, |request| cache.begin(request, &(), now));

        let (mut reads, mut partitions) = (Vec::new(), Vec::new());
        for it in cache.visit(&context) {
            let result = match it.topic {
                Some(topic) => read_log(topic, it.partition, it.params),
                None => Err(ErrorCode::UnknownTopicId),
            };
            reads.push(match &result {
                Ok(read) => PartitionRead::new(it.slot, read.high_watermark, read.log_start_offset)
                    .with_records(u32::try_from(read.records.len()).unwrap_or(u32::MAX)),
                Err(code) => PartitionRead::failed(it.slot, *code),
            });
            partitions.push((it.topic_id, it.topic.cloned(), (it.partition, result)));
        }

        let response = cache.finish(context, &mut reads, random, now);
        (response, response_topics(request.version, &reads, partitions))
    }
}

#[test]
fn producer() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::producer::{
        Content, Origin, ProducerBatch, ProducerConfig, ProducerStates, ProducerVerdict,
    };
    use kafka_coordination::{ErrorCode, Timestamp};

    /// Returns the base offset for the response. `written` stands for the log's write.
    fn produce(
        states: &mut ProducerStates,
        batch: ProducerBatch,
        written: Result<(), ErrorCode>,
        now: Timestamp,
    ) -> Result<i64, ErrorCode> {
        states.check_order(&batch, now)?;
        let mut append = states.append(Origin::Client);
        if let ProducerVerdict::Duplicate(original) = append.push(&batch)? {
            // The original has the method `first_offset()`, and the field `last_offset`.
            return Ok(original.first_offset());
        }
        if let Err(code) = written {
            // For `TooManyRefusals`, a host closes the connection in place of a response.
            return Err(states.refuse(&batch, code, now).code());
        }
        append.commit(now);
        Ok(batch.base_offset)
    }

    let states = &mut ProducerStates::new(ProducerConfig::recommended());
    let now = Timestamp::from_millis(1_000);
    // The header of a batch of ten records, with the offsets that the log would assign to them.
    // `RecordBatch::producer_batch_at` reads it from a client's bytes.
    let batch = |base_sequence, base_offset| ProducerBatch {
        producer_id: 7,
        producer_epoch: 0,
        base_offset,
        last_offset: base_offset + 9,
        content: Content::Data { base_sequence, max_timestamp: now, is_transactional: false },
        position: None,
    };

    // The disk is full. The next batch is on its way already, and must not overtake the first.
    let full = ErrorCode::KafkaStorageError;
    assert_eq!(produce(states, batch(0, 0), Err(full), now), Err(full));
    assert_eq!(produce(states, batch(10, 0), Ok(()), now), Err(full));
    assert_eq!(produce(states, batch(0, 0), Ok(()), now), Ok(0));

    // The broker restarts, and replays its log into a new state.
    let states = &mut ProducerStates::new(ProducerConfig::recommended());
    states.replay(&batch(0, 0), now)?;

    // A retry is not written again. Its response has the offset of the original.
    assert_eq!(produce(states, batch(0, 10), Ok(()), now), Ok(0));

    // The batch with the sequences 10 to 19 is missing.
    let gap = produce(states, batch(20, 10), Ok(()), now);
    assert_eq!(gap, Err(ErrorCode::OutOfOrderSequenceNumber));
    Ok(())
}

#[test]
fn producer_replay() -> Result<(), Box<dyn std::error::Error>> {
    use kafka_coordination::Timestamp;
    use kafka_coordination::producer::{
        Content, Origin, ProducerBatch, ProducerConfig, ProducerStates, ProducerVerdict,
    };

    // `RecordBatch::producer_batch` reads this from the bytes of a stored batch.
    let max_timestamp = Timestamp::from_millis(1_000);
    let log = [ProducerBatch {
        producer_id: 7,
        producer_epoch: 0,
        base_offset: 0,
        last_offset: 9,
        content: Content::Data { base_sequence: 0, max_timestamp, is_transactional: false },
        position: None,
    }];

    let now = Timestamp::from_millis(1_700_000_000_000);
    let mut states = ProducerStates::new(ProducerConfig::recommended());
    for batch in &log {
        states.replay(batch, now)?;
    }

    // The producer of these old records has not expired, so its retry is detected.
    assert_eq!(states.expire(now), 0);
    let retry = ProducerBatch { base_offset: 10, last_offset: 19, ..log[0] };
    states.check_order(&retry, now)?;
    let verdict = states.append(Origin::Client).push(&retry)?;
    assert!(matches!(verdict, ProducerVerdict::Duplicate(it) if it.first_offset() == 0));
    Ok(())
}

#[test]
fn system_clock() {
    use kafka_coordination::{Clock, ManualClock, Timestamp};

    let mut clock = ManualClock::new(Timestamp::from_millis(1_000));
    let start = clock.monotonic();
    clock.advance(250);
    assert_eq!(clock.monotonic().millis_since(start), 250);
    assert_eq!(clock.timestamp(), Timestamp::from_millis(1_250));
}

#[test]
fn alter_configs() {
    use kafka_coordination::ErrorCode;
    use kafka_coordination::log::TopicConfig;
    use kafka_coordination::metadata::ClusterImage;
    use kafka_coordination::wire::dispatch::{Context, alter_configs};
    use kafka_protocol::messages::incremental_alter_configs_request::{
        AlterConfigsResource, AlterableConfig,
    };
    use kafka_protocol::messages::{IncrementalAlterConfigsRequest, RequestHeader};
    use std::collections::BTreeMap;

    let (header, image) = (RequestHeader::default(), ClusterImage::new());
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let append = AlterableConfig::default()
        .with_name("cleanup.policy".into())
        .with_config_operation(2)
        .with_value(Some("compact".into()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name("orders".into())
        .with_configs(vec![append]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);

    let mut orders = BTreeMap::new();
    let response = alter_configs(&request.into(), &context, |resource, validate_only, apply| {
        if (resource.resource_type, resource.resource_name.as_str()) != (2, "orders") {
            return Err((ErrorCode::InvalidRequest, "Only orders has configs.".into()));
        }
        let configs = apply(&orders, TopicConfig::DEFINITIONS)?;
        let pairs = configs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        TopicConfig::new(pairs, |_| None).map_err(|error| (error.code(), error.to_string()))?;
        if !validate_only {
            orders = configs;
        }
        Ok(())
    });
    assert!(response.is_some());
    assert_eq!(orders["cleanup.policy"], "delete,compact");
}
