//! A broker that keeps everything in memory behind one lock, with a thread per connection and the
//! message types of `kafka-protocol`.
//!
//! The lines between `// [` and `// ]` add fetch sessions and idempotent producers. The rest takes
//! from the crate only its versions of `bytes` and `kafka-protocol`.
//!
//! It leaves out step 11 of `docs/modules/producer.md`, the call of `expire`, so each partition
//! keeps up to 100,000 idle producers. A fetch gets one batch of each partition, whatever its byte
//! limits are. A restart loses all records.
//!
//! `cargo run --example memory --features wire -- PORT [PORT THAT CLIENTS ARE SENT TO]`

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

// [
use kafka_coordination::fetch::{CacheConfig, FetchCache, PartitionRead};
use kafka_coordination::producer::{
    FirstSequence, Origin, ProducerAppendError, ProducerConfig, ProducerStates, ProducerVerdict,
    RecordBatch, RecordBatchError,
};
use kafka_coordination::wire::fetch::{FetchSender, ResponseBuilder, with_request};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_coordination::{Clock, ErrorCode, SystemClock, TopicId, TopicName};
// ]

use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_coordination::wire::kafka_protocol::messages::fetch_response::PartitionData;
use kafka_coordination::wire::kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_coordination::wire::kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_coordination::wire::kafka_protocol::messages::produce_response::{
    PartitionProduceResponse, TopicProduceResponse,
};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiVersionsResponse, FetchRequest, FetchResponse, InitProducerIdResponse, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse,
    RequestKind, ResponseKind,
};
use std::collections::BTreeMap;
use std::error::Error;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The number of partitions of each topic.
const PARTITIONS: i32 = 3;
/// The API key, minimum version and maximum version of `Produce`, `Fetch`, `ListOffsets`,
/// `Metadata`, `ApiVersions` and `InitProducerId`.
const API_VERSIONS: [[i16; 3]; 6] =
    [[0, 3, 12], [1, 4, 17], [2, 1, 9], [3, 0, 12], [18, 0, 4], [22, 0, 4]];

struct Log {
    end: i64,
    /// Record batches, keyed by their last offset plus one.
    batches: BTreeMap<i64, Bytes>,
    // [
    producers: ProducerStates,
    // ]
}

impl Default for Log {
    fn default() -> Self {
        // [
        // `Any` is safe because `append` closes the connection for a missing partition.
        let config = ProducerConfig::recommended().with_first_sequence(FirstSequence::Any);
        // ]
        Self {
            end: 0,
            batches: BTreeMap::new(),
            // [
            producers: ProducerStates::new(config.with_hash_seed(rand::random())),
            // ]
        }
    }
}

/// Why a batch is not stored.
#[derive(Debug, PartialEq)]
enum Rejection {
    Respond(ErrorCode),
    Disconnect,
}

// [
impl From<RecordBatchError> for Rejection {
    fn from(error: RecordBatchError) -> Self {
        Self::Respond(error.code())
    }
}

impl From<ProducerAppendError> for Rejection {
    fn from(error: ProducerAppendError) -> Self {
        match error {
            // The log has no room to remember the refusal, so the next batch could overtake this one.
            ProducerAppendError::TooManyRefusals { .. } => Self::Disconnect,
            _ => Self::Respond(error.code()),
        }
    }
}
// ]

struct Broker {
    port: i32,
    logs: BTreeMap<(TopicName, i32), Log>,
    // [
    names: BTreeMap<TopicId, TopicName>,
    next_producer_id: i64,
    clock: SystemClock,
    sessions: FetchCache,
    // ]
}

impl Default for Broker {
    fn default() -> Self {
        Self {
            port: 0,
            logs: BTreeMap::new(),
            // [
            names: BTreeMap::new(),
            // Producers outlive a restart. If a new one got the id of an old one, its batches
            // would count as duplicates. This broker stores no counter, so it starts at random.
            next_producer_id: rand::random_range(0..1 << 62),
            clock: SystemClock::new(),
            sessions: FetchCache::new(CacheConfig::default().with_hash_seed(rand::random())),
            // ]
        }
    }
}

impl Broker {
    fn append(&mut self, topic: &TopicName, index: i32, batch: &Bytes) -> Result<i64, Rejection> {
        // [
        let records = RecordBatch::read(batch)?;
        records.check_checksum()?;
        records.check_from_client()?;
        // Consumers would take it for a marker. `push` rejects it only if it has a producer id.
        if records.header().is_control {
            return Err(Rejection::Respond(ErrorCode::InvalidRecord));
        }
        // ]
        if !(0..PARTITIONS).contains(&index) {
            // [
            // No state could keep the producer's next batch from overtaking this one.
            if records.header().producer_id >= 0 {
                return Err(Rejection::Disconnect);
            }
            // ]
            return Err(Rejection::Respond(ErrorCode::UnknownTopicOrPartition));
        }
        // A batch that is refused for its unknown topic could be overtaken by the next.
        let log = self.logs.entry((topic.clone(), index)).or_default();
        let base_offset = log.end;
        // [
        let incoming = records.producer_batch_at(base_offset)?;
        let now = self.clock.timestamp();
        log.producers.check_order(&incoming, now)?;
        let mut append = log.producers.append(Origin::Client);
        if let ProducerVerdict::Duplicate(original) = append.push(&incoming)? {
            return Ok(original.first_offset());
        }
        // ]
        let mut stored = Vec::new();
        if stored.try_reserve_exact(batch.len()).is_err() {
            // [
            return Err(log.producers.refuse(&incoming, ErrorCode::KafkaStorageError, now).into());
            // ]
        }
        stored.extend(base_offset.to_be_bytes());
        stored.extend(batch.get(8..).unwrap_or_default());
        // [
        append.commit(now);
        log.end = incoming.last_offset + 1;
        // ]
        log.batches.insert(log.end, stored.into());
        Ok(base_offset)
    }

    /// Returns `None` if the connection is to be closed.
    fn produce(&mut self, request: &ProduceRequest) -> Option<ProduceResponse> {
        let responses = request.topic_data.iter().map(|topic| {
            let partitions = topic.partition_data.iter().map(|partition| {
                let batch = partition.records.clone().unwrap_or_default();
                let response = PartitionProduceResponse::default().with_index(partition.index);
                match self.append(&name(&topic.name), partition.index, &batch) {
                    Ok(base_offset) => Some(response.with_base_offset(base_offset)),
                    Err(Rejection::Respond(error)) => {
                        Some(response.with_error_code(error.code()).with_base_offset(-1))
                    }
                    Err(Rejection::Disconnect) => None,
                }
            });
            let partitions = partitions.collect::<Option<_>>()?;
            let response = TopicProduceResponse::default().with_name(topic.name.clone());
            Some(response.with_partition_responses(partitions))
        });
        Some(ProduceResponse::default().with_responses(responses.collect::<Option<_>>()?))
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let log = self.logs.get(&(name(&topic.name), requested.partition_index));
                let end = log.map_or(0, |log| log.end);
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(requested.partition_index)
                    .with_offset(if requested.timestamp == -2 { 0 } else { end })
            });
            let partitions = partitions.collect();
            ListOffsetsTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions)
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }

    /// Topics are created on first use.
    fn metadata(&mut self, request: &MetadataRequest) -> MetadataResponse {
        let requested = request.topics.iter().flatten().filter_map(|topic| topic.name.clone());
        let topics = requested.map(|requested| {
            let topic = name(&requested);
            for partition in 0..PARTITIONS {
                self.logs.entry((topic.clone(), partition)).or_default();
            }
            // [
            let known_id = self.names.iter().find(|(_, name)| **name == topic).map(|(&id, _)| id);
            // With a counter, the id of a topic from before a restart would select another topic.
            let id = known_id.unwrap_or_else(|| TopicId::from_u128(rand::random()));
            self.names.insert(id, topic);
            // ]
            let partitions = (0..PARTITIONS).map(|partition| {
                MetadataResponsePartition::default()
                    .with_partition_index(partition)
                    .with_leader_id(1.into())
                    .with_replica_nodes(vec![1.into()])
                    .with_isr_nodes(vec![1.into()])
            });
            MetadataResponseTopic::default()
                .with_name(Some(requested))
                .with_topic_id(id.into())
                .with_partitions(partitions.collect())
        });
        let broker = MetadataResponseBroker::default()
            .with_node_id(1.into())
            .with_host("127.0.0.1".to_owned().into())
            .with_port(self.port);
        MetadataResponse::default()
            .with_topics(topics.collect())
            .with_brokers(vec![broker])
            .with_controller_id(1.into())
    }
}

/// The broker behind its lock, and a condition variable that signals appends.
type SharedBroker = (Mutex<Broker>, Condvar);

fn fetch(shared: &SharedBroker, request: &FetchRequest, version: i16) -> FetchResponse {
    let deadline =
        Instant::now() + Duration::from_millis(request.max_wait_ms.max(0).unsigned_abs().into());
    let mut broker = shared.0.lock().unwrap_or_else(PoisonError::into_inner);
    // [
    let clock = broker.clock;
    let Broker { sessions, names, .. } = &mut *broker;
    let context = with_request(request, version, FetchSender::default(), |request| {
        sessions.begin(request, names, clock.monotonic())
    });
    // ]
    loop {
        // [
        let Broker { sessions, logs, names, .. } = &mut *broker;
        let (mut reads, mut fetched, mut size) = (Vec::new(), Vec::new(), 0);
        for requested in sessions.visit(&context) {
            let data = PartitionData::default().with_partition_index(requested.partition);
            let topic = requested.topic.cloned().unwrap_or_else(|| name(""));
            // A session keeps the name of a deleted topic, so the id must exist too.
            let log = if version >= 13 && !names.contains_key(&requested.topic_id) {
                Err(ErrorCode::UnknownTopicId)
            } else {
                let log = logs.get(&(topic.clone(), requested.partition));
                log.ok_or(ErrorCode::UnknownTopicOrPartition)
            };
            let offset = requested.params.fetch_offset;
            let log = log.and_then(|log| {
                // After a restart, a consumer would otherwise skip the records below its offset.
                (0..=log.end).contains(&offset).then_some(log).ok_or(ErrorCode::OffsetOutOfRange)
            });
            let log = match log {
                Ok(log) => log,
                Err(error) => {
                    reads.push(PartitionRead::failed(requested.slot, error));
                    fetched.push((requested.topic_id, topic, data.with_error_code(error.code())));
                    continue;
                }
            };
            let records = log.batches.range(offset + 1..).next();
            let records = records.map(|(_, batch)| batch.clone()).unwrap_or_default();
            size += records.len();
            let read = PartitionRead::new(requested.slot, log.end, 0);
            reads.push(read.with_records(records.len().try_into().unwrap_or(u32::MAX)));
            let data = data.with_high_watermark(log.end).with_last_stable_offset(log.end);
            fetched.push((requested.topic_id, topic, data.with_records(Some(records))));
        }
        // An error goes out at once. A context with an error has no partitions.
        let may_wait = context.partition_count() > 0 && reads.iter().all(|it| it.error().is_none());
        // ]
        let time_left = deadline.saturating_duration_since(Instant::now());
        if may_wait
            && size < usize::try_from(request.min_bytes).unwrap_or(0)
            && !time_left.is_zero()
        {
            broker =
                shared.1.wait_timeout(broker, time_left).unwrap_or_else(PoisonError::into_inner).0;
            continue;
        }
        // [
        let result = sessions.finish(context, &mut reads, &mut rand::rng(), clock.monotonic());
        let mut response = ResponseBuilder::of(version, &result);
        for (read, (id, topic, data)) in reads.iter().zip(fetched) {
            if read.is_included() {
                response.push(id, &topic, data);
            }
        }
        return response.finish();
        // ]
    }
}

fn respond(shared: &SharedBroker, request: RequestKind, version: i16) -> Option<ResponseKind> {
    let broker = || shared.0.lock().unwrap_or_else(PoisonError::into_inner);
    Some(match request {
        RequestKind::Produce(request) => {
            let response = broker().produce(&request);
            shared.1.notify_all();
            response?.into()
        }
        RequestKind::Fetch(request) => fetch(shared, &request, version).into(),
        RequestKind::ListOffsets(request) => broker().list_offsets(&request).into(),
        RequestKind::Metadata(request) => broker().metadata(&request).into(),
        RequestKind::ApiVersions(_) => {
            let api = |&[key, first, last]: &[i16; 3]| {
                ApiVersion::default()
                    .with_api_key(key)
                    .with_min_version(first)
                    .with_max_version(last)
            };
            ApiVersionsResponse::default()
                .with_api_keys(API_VERSIONS.iter().map(api).collect())
                .into()
        }
        // [
        RequestKind::InitProducerId(_) => {
            let mut broker = broker();
            let id = broker.next_producer_id;
            broker.next_producer_id += 1;
            InitProducerIdResponse::default().with_producer_id(id.into()).into()
        }
        // ]
        _ => return None,
    })
}

/// Handles one request after the other, until the client disconnects or sends an invalid one.
fn serve(shared: &SharedBroker, mut client: TcpStream) -> Result<(), Box<dyn Error>> {
    loop {
        let mut length = [0; 4];
        client.read_exact(&mut length)?;
        let length = Some(u32::from_be_bytes(length)).filter(|it| *it <= 100 << 20);
        let mut request = vec![0; length.ok_or("a request is too large")?.try_into()?];
        client.read_exact(&mut request)?;
        // [
        let request = Bytes::from(request);
        let header = Preamble::read(&request)?;
        let (_, request) = decode_request(request)?;
        // ]
        let response = respond(shared, request, header.api_version).ok_or("no response")?;
        let mut bytes = BytesMut::new();
        // [
        encode_response(header, &response, &mut bytes)?;
        // ]
        let length = u32::try_from(bytes.len())?;
        client.write_all(&[&length.to_be_bytes(), &*bytes].concat())?;
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    // [
    // The crate reports the mistakes of a host only in this log.
    tracing_subscriber::fmt().with_writer(std::io::stderr).log_internal_errors(false).init();
    // ]
    let ports: Result<Vec<u16>, _> = std::env::args().skip(1).map(|port| port.parse()).collect();
    let ports = ports?;
    let (&port, &advertised) = ports.first().zip(ports.last()).ok_or("memory PORT")?;
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    let broker = Broker { port: advertised.into(), ..Broker::default() };
    let shared = Arc::new((Mutex::new(broker), Condvar::new()));
    println!("listening on 127.0.0.1:{port}");
    loop {
        let (client, _) = listener.accept()?;
        let shared = Arc::clone(&shared);
        std::thread::spawn(move || {
            if let Err(error) = serve(&shared, client) {
                println!("a client has gone: {error}");
            }
        });
    }
}

fn name(topic: &str) -> TopicName {
    TopicName::from(topic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_coordination::Timestamp;
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::wire::kafka_protocol::messages;
    use kafka_coordination::wire::kafka_protocol::messages::fetch_request::{
        FetchPartition, FetchTopic,
    };
    use kafka_coordination::wire::kafka_protocol::messages::metadata_request::MetadataRequestTopic;

    fn create(broker: &mut Broker, topic: &'static str) -> Option<TopicId> {
        let topic = messages::TopicName(topic.into());
        let topics = vec![MetadataRequestTopic::default().with_name(Some(topic))];
        let response = broker.metadata(&MetadataRequest::default().with_topics(Some(topics)));
        response.topics.first().map(|it| it.topic_id.into())
    }

    #[test]
    fn the_id_of_a_topic_from_before_a_restart_is_unknown() {
        let former_id = create(&mut Broker::default(), "orders");
        let mut broker = Broker::default();
        let id = create(&mut broker, "payments");
        let topics = former_id.into_iter().chain(id).map(|id| {
            let partitions = vec![FetchPartition::default()];
            FetchTopic::default().with_topic_id(id.into()).with_partitions(partitions)
        });
        let request = FetchRequest::default().with_topics(topics.collect());
        let response = fetch(&(Mutex::new(broker), Condvar::new()), &request, 13);
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        let errors: Vec<_> = partitions.map(|it| it.error_code).collect();
        assert_eq!(errors, [ErrorCode::UnknownTopicId.code(), 0]);
    }

    /// A batch with one record.
    fn batch(producer_id: i64, base_sequence: i32) -> Vec<u8> {
        let mut header = BatchHeader::new(Timestamp::from_millis(1_000));
        if producer_id >= 0 {
            header = BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..header };
        }
        encode_records(header, [(&b"k"[..], Some(&b"v"[..]))]).unwrap()
    }

    fn append(broker: &mut Broker, index: i32, batch: Vec<u8>) -> Result<i64, Rejection> {
        broker.append(&name("orders"), index, &batch.into())
    }

    #[test]
    fn a_producer_id_from_before_a_restart_is_not_assigned_again() {
        let ids = [(); 2].map(|()| {
            let shared = SharedBroker::default();
            [(); 2].map(|()| {
                let request = messages::InitProducerIdRequest::default().into();
                match respond(&shared, request, 4) {
                    Some(ResponseKind::InitProducerId(response)) => response.producer_id.0,
                    other => panic!("{other:?}"),
                }
            })
        });
        let valid = ids.as_flattened().iter().filter(|id| **id >= 0);
        assert_eq!(valid.collect::<std::collections::BTreeSet<_>>().len(), 4, "{ids:?}");
    }

    #[test]
    fn a_producer_from_before_a_restart_goes_on() {
        assert_eq!(append(&mut Broker::default(), 0, batch(7, 50)), Ok(0));
    }

    #[test]
    fn a_batch_with_a_wrong_checksum_is_not_stored() {
        let broker = &mut Broker::default();
        let mut damaged = batch(7, 0);
        *damaged.iter_mut().nth_back(1).unwrap() ^= 1;
        assert_eq!(append(broker, 0, damaged), Err(Rejection::Respond(ErrorCode::CorruptMessage)));
        assert_eq!(append(broker, 0, batch(8, 0)), Ok(0));
    }

    #[test]
    fn the_control_batch_of_a_client_is_not_stored() {
        let header =
            BatchHeader { is_control: true, ..BatchHeader::new(Timestamp::from_millis(1)) };
        let batch = encode_records(header, [(&b"k"[..], None)]).unwrap();
        let invalid = Rejection::Respond(ErrorCode::InvalidRecord);
        assert_eq!(append(&mut Broker::default(), 0, batch), Err(invalid));
    }

    #[test]
    fn a_missing_partition_gives_an_error_or_closes_the_connection_of_an_idempotent_producer() {
        let broker = &mut Broker::default();
        let unknown = Rejection::Respond(ErrorCode::UnknownTopicOrPartition);
        assert_eq!(append(broker, PARTITIONS, batch(-1, 0)), Err(unknown));
        assert_eq!(append(broker, PARTITIONS, batch(7, 0)), Err(Rejection::Disconnect));
    }

    /// Sends a fetch that may wait for an hour. Returns its error, and those of its partitions.
    fn fetch_errors(session_epoch: i32, offsets: &[(i32, i64)]) -> (i16, Vec<i16>) {
        let mut broker = Broker::default();
        create(&mut broker, "orders");
        let partitions = offsets.iter().map(|&(partition, offset)| {
            FetchPartition::default().with_partition(partition).with_fetch_offset(offset)
        });
        let topic = FetchTopic::default().with_topic(messages::TopicName("orders".into()));
        let request = FetchRequest::default()
            .with_max_wait_ms(3_600_000)
            .with_min_bytes(1)
            .with_session_epoch(session_epoch)
            .with_topics(vec![topic.with_partitions(partitions.collect())]);
        let (sender, receiver) = std::sync::mpsc::channel();
        let shared = (Mutex::new(broker), Condvar::new());
        std::thread::spawn(move || sender.send(fetch(&shared, &request, 12)).is_ok());
        let response = receiver.recv_timeout(Duration::from_secs(60)).expect("the fetch waits");
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        (response.error_code, partitions.map(|it| it.error_code).collect())
    }

    #[test]
    fn a_fetch_does_not_wait_with_an_error_or_without_partitions() {
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(fetch_errors(0, &[(0, 0), (999, 0)]), (0, vec![0, unknown]));
        for offset in [-1, 1] {
            assert_eq!(
                fetch_errors(0, &[(0, offset)]),
                (0, vec![ErrorCode::OffsetOutOfRange.code()])
            );
        }
        assert_eq!(fetch_errors(1, &[]), (ErrorCode::FetchSessionIdNotFound.code(), vec![]));
        assert_eq!(fetch_errors(-1, &[]), (0, vec![]));
    }
}
