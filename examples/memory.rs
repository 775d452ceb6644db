//! A broker that keeps everything in memory behind one lock, with a thread per connection and the
//! message types of `kafka-protocol`.
//!
//! The lines between `// [` and `// ]` add fetch sessions and idempotent producers. The rest takes
//! from the crate only its error codes, its reader of batches, its codecs, `bytes` and `kafka-protocol`.
//!
//! It never calls `expire`, so a partition that gets no more batches keeps its producers. A restart
//! loses all records.
//!
//! `cargo run --example memory --features codecs,wire -- PORT [PORT THAT CLIENTS ARE SENT TO]`

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

// [
use kafka_coordination::codecs::Codecs;
use kafka_coordination::fetch::{CacheConfig, FetchCache, PartitionRead};
use kafka_coordination::producer::{
    BatchDecision, ClientRequest, LogError, LogValidator, PartitionProducers,
    PartitionProducersError, ProducerConnection, RecordBatch, RecordCodec,
};
use kafka_coordination::wire::fetch::{FetchSender, ResponseBuilder, with_request};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_coordination::{
    Clock, ErrorCode, SystemClock, Timestamp, TopicId, TopicName, WriteOutcome,
};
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
use kafka_coordination::wire::kafka_protocol::protocol::StrBytes;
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
/// The times with which `ListOffsets` asks for the ends of a log.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

#[derive(Default)]
struct Log {
    end: i64,
    /// Record batches, keyed by their last offset plus one.
    batches: BTreeMap<i64, Bytes>,
    // [
    producers: PartitionProducers,
    // ]
}

impl Log {
    // [
    fn load(&mut self, now: Timestamp) -> Result<(), PartitionProducersError> {
        let mut replay = self.producers.begin_load(0, now)?;
        self.batches.values().try_for_each(|batch| replay.push(batch))?;
        self.producers.finish_load(replay, self.end)
    }
    // ]

    /// Reads whole batches, from the one that contains `offset`. The first batch of a response may
    /// exceed `max_bytes`, or a large one would stall its consumer. Also returns whether that limit has
    /// kept a batch out.
    fn read(&self, offset: i64, max_bytes: usize, is_first: bool) -> (Bytes, bool) {
        let mut records = Vec::new();
        for (_, batch) in self.batches.range(offset + 1..) {
            if records.len() + batch.len() > max_bytes && !(is_first && records.is_empty()) {
                return (records.into(), true);
            }
            records.extend_from_slice(batch);
        }
        (records.into(), false)
    }

    /// The offset and the timestamp for `ListOffsets`: an end of the log, or the first record at or
    /// after `time`.
    fn list_offset(&self, time: i64) -> Result<(i64, i64), ErrorCode> {
        match time {
            LATEST => return Ok((self.end, -1)),
            EARLIEST => return Ok((0, -1)),
            ..0 => return Err(ErrorCode::UnsupportedVersion),
            _ => {}
        }
        for bytes in self.batches.values() {
            let batch = RecordBatch::read(bytes)?;
            if batch.header().max_timestamp.as_millis() < time {
                continue;
            }
            let mut found = None;
            Codecs::default().scan(&batch, &mut |record| {
                if found.is_none() && record.timestamp.as_millis() >= time {
                    found = Some(record);
                }
                Ok(())
            })?;
            if let Some(record) = found {
                let offset = batch.header().base_offset + i64::from(record.offset_delta);
                return Ok((offset, record.timestamp.as_millis()));
            }
        }
        Ok((-1, -1))
    }
}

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
            sessions: FetchCache::new(CacheConfig::default()),
            // ]
        }
    }
}

impl Broker {
    /// Returns the base offset.
    fn append(
        &mut self,
        request: &mut ClientRequest<'_>,
        topic: &TopicName,
        index: i32,
        bytes: Bytes,
    ) -> Result<i64, LogError> {
        // [
        let batch = request.check(TopicId::ZERO, Some(topic), index, bytes)?;
        if !(0..PARTITIONS).contains(&index) {
            return Err(ErrorCode::UnknownTopicOrPartition.into());
        }
        let log = self.logs.entry((topic.clone(), index)).or_default();
        let now = self.clock.timestamp();
        // Each topic has Kafka's default config.
        let batch = batch.validate_with(&LogValidator::default(), now, &mut Codecs::default())?;
        if log.producers.needs_load()
            && let Err(error) = log.load(now)
        {
            eprintln!("a partition cannot be loaded: {error}");
        }
        let produced = match log.producers.begin_write(batch, log.end, now)? {
            BatchDecision::Write(write) => {
                log.end = write.offsets().end;
                log.batches.insert(log.end, write.bytes().clone());
                log.producers.finish_write(write, WriteOutcome::Stored, now)?
            }
            BatchDecision::Duplicate(original) => original,
            BatchDecision::Busy(_) => unreachable!("the lock is held through each write"),
        };
        Ok(produced.offsets.start)
        // ]
    }

    /// Returns `None` if the connection is to be closed.
    fn produce(
        &mut self,
        connection: &mut ProducerConnection,
        request: &ProduceRequest,
        version: i16,
    ) -> Option<ProduceResponse> {
        // [
        let batches = &mut connection.begin_request(version).ok()?;
        // ]
        let mut has_error = false;
        let responses = request.topic_data.iter().map(|topic| {
            let partitions = topic.partition_data.iter().map(|partition| {
                let batch = partition.records.clone().unwrap_or_default();
                let response = PartitionProduceResponse::default().with_index(partition.index);
                match self.append(batches, &name(&topic.name), partition.index, batch) {
                    Ok(offset) => response.with_base_offset(offset).with_log_start_offset(0),
                    Err(error) => {
                        has_error = true;
                        let response = response.with_error_message(Some(error.to_string().into()));
                        response.with_error_code(error.code().code()).with_base_offset(-1)
                    }
                }
            });
            let response = TopicProduceResponse::default().with_name(topic.name.clone());
            response.with_partition_responses(partitions.collect())
        });
        let response = ProduceResponse::default().with_responses(responses.collect());
        // Without a response, only a closed connection tells the client of an error.
        (request.acks != 0 || !has_error).then_some(response)
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let index = requested.partition_index;
                let log = self.logs.get(&(name(&topic.name), index));
                let log = log.ok_or(ErrorCode::UnknownTopicOrPartition);
                let response = ListOffsetsPartitionResponse::default().with_partition_index(index);
                match log.and_then(|log| log.list_offset(requested.timestamp)) {
                    Ok((offset, time)) => response.with_offset(offset).with_timestamp(time),
                    Err(error) => response.with_error_code(error.code()),
                }
            });
            let partitions = partitions.collect();
            ListOffsetsTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions)
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }

    /// Topics are created on first use.
    fn metadata(&mut self, request: &MetadataRequest, version: i16) -> MetadataResponse {
        // No list asks for all topics, and so does an empty one in version 0.
        let list = request.topics.as_ref().filter(|it| version > 0 || !it.is_empty());
        let mut requested: Vec<_> = match list {
            Some(list) => list.iter().filter_map(|it| Some(name(it.name.as_ref()?))).collect(),
            None => self.logs.keys().map(|(topic, _)| topic.clone()).collect(),
        };
        requested.dedup();
        let topics = requested.into_iter().map(|topic| {
            for partition in 0..PARTITIONS {
                self.logs.entry((topic.clone(), partition)).or_default();
            }
            // [
            let known_id = self.names.iter().find(|(_, name)| **name == topic).map(|(&id, _)| id);
            // With a counter, the id of a topic from before a restart would select another topic.
            let id = known_id.unwrap_or_else(|| TopicId::from_u128(rand::random()));
            self.names.insert(id, topic.clone());
            // ]
            let partitions = (0..PARTITIONS).map(|partition| {
                MetadataResponsePartition::default()
                    .with_partition_index(partition)
                    .with_leader_id(1.into())
                    .with_replica_nodes(vec![1.into()])
                    .with_isr_nodes(vec![1.into()])
            });
            MetadataResponseTopic::default()
                .with_name(Some(StrBytes::from_string(topic.to_string()).into()))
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
        let mut has_backlog = false;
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
                    let data = data.with_error_code(error.code()).with_high_watermark(-1);
                    fetched.push((requested.topic_id, topic, data));
                    continue;
                }
            };
            let room = byte_count(request.max_bytes).saturating_sub(size);
            let (records, is_limited) =
                log.read(offset, room.min(byte_count(requested.params.max_bytes)), size == 0);
            size += records.len();
            has_backlog |= is_limited;
            let read = PartitionRead::new(requested.slot, log.end, 0);
            reads.push(if records.is_empty() && is_limited {
                // A byte limit has withheld the records.
                read.with_revisit()
            } else {
                read.with_records(records.len().try_into().unwrap_or(u32::MAX))
            });
            let data = data.with_high_watermark(log.end).with_last_stable_offset(log.end);
            let data = data.with_log_start_offset(0);
            fetched.push((requested.topic_id, topic, data.with_records(Some(records))));
        }
        // An error goes out at once. A context with an error has no partitions.
        let may_wait = context.partition_count() > 0 && reads.iter().all(|it| it.error().is_none());
        // ]
        let time_left = deadline.saturating_duration_since(Instant::now());
        // With a backlog, a limit could keep each response below `min_bytes`.
        if may_wait && !has_backlog && size < byte_count(request.min_bytes) && !time_left.is_zero()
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

fn respond(
    shared: &SharedBroker,
    connection: &mut ProducerConnection,
    request: RequestKind,
    version: i16,
) -> Option<ResponseKind> {
    let broker = || shared.0.lock().unwrap_or_else(PoisonError::into_inner);
    Some(match request {
        RequestKind::Produce(request) => {
            let response = broker().produce(connection, &request, version);
            shared.1.notify_all();
            response?.into()
        }
        RequestKind::Fetch(request) => fetch(shared, &request, version).into(),
        RequestKind::ListOffsets(request) => broker().list_offsets(&request).into(),
        RequestKind::Metadata(request) => broker().metadata(&request, version).into(),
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
    // [
    let mut connection = ProducerConnection::new();
    // ]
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
        let has_no_acks = matches!(&request, RequestKind::Produce(it) if it.acks == 0);
        let response =
            respond(shared, &mut connection, request, header.api_version).ok_or("no response")?;
        // A client takes a response that it does not expect for an error, and drops its records.
        if has_no_acks {
            continue;
        }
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
    run(&listener, &shared)
}

/// Gives each connection a thread.
fn run(listener: &TcpListener, shared: &Arc<SharedBroker>) -> ! {
    loop {
        let started = listener.accept().and_then(|(client, _)| {
            let shared = Arc::clone(shared);
            std::thread::Builder::new().spawn(move || {
                if let Err(error) = serve(&shared, client) {
                    println!("a client has gone: {error}");
                }
            })
        });
        if let Err(error) = started {
            // The process may be out of descriptors or threads until a client leaves.
            eprintln!("no connection is accepted: {error}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

fn name(topic: &str) -> TopicName {
    TopicName::from(topic)
}

fn byte_count(field: i32) -> usize {
    field.try_into().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use kafka_coordination::wire::bytes::Buf;
    use kafka_coordination::wire::kafka_protocol::messages;
    use kafka_coordination::wire::kafka_protocol::messages::fetch_request::{
        FetchPartition, FetchTopic,
    };
    use kafka_coordination::wire::kafka_protocol::messages::metadata_request::MetadataRequestTopic;
    use kafka_coordination::wire::kafka_protocol::messages::produce_request::{
        PartitionProduceData, TopicProduceData,
    };
    use kafka_coordination::wire::kafka_protocol::protocol::Encodable;

    fn create(broker: &mut Broker, topic: &'static str) -> Option<TopicId> {
        let topic = messages::TopicName(topic.into());
        let topics = vec![MetadataRequestTopic::default().with_name(Some(topic))];
        let response = broker.metadata(&MetadataRequest::default().with_topics(Some(topics)), 12);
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

    #[test]
    fn a_request_for_all_topics_lists_each_once() {
        let mut broker = Broker::default();
        create(&mut broker, "payments");
        append(&mut broker, 1, batch(-1, 0)).unwrap();
        let mut listed = |topics, version| {
            let response =
                broker.metadata(&MetadataRequest::default().with_topics(topics), version);
            response
                .topics
                .iter()
                .map(|it| it.name.as_ref().unwrap().to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(listed(None, 1), ["orders", "payments"]);
        assert_eq!(listed(Some(vec![]), 0), ["orders", "payments"]);
        assert_eq!(listed(Some(vec![]), 1), [""; 0]);
    }

    /// Each `accept` of this listener fails while no client waits. Elsewhere its sockets would not block either.
    #[test]
    #[cfg(target_os = "linux")]
    fn a_client_is_served_after_errors_of_accept() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || run(&listener, &Arc::default()));
        std::thread::sleep(Duration::from_millis(300));
        let mut client = TcpStream::connect(address).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        // ApiVersions (18) version 0, with the correlation id 7.
        client.write_all(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff").unwrap();
        let mut response = [0; 10];
        client.read_exact(&mut response).unwrap();
        assert_eq!(response[4..], [0, 0, 0, 7, 0, 0]);
    }

    /// A batch with one record.
    fn batch(producer_id: i64, base_sequence: i32) -> Vec<u8> {
        let mut header = BatchHeader::new(Timestamp::from_millis(1_000));
        if producer_id >= 0 {
            header = BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..header };
        }
        encode_records(header, [(&b"k"[..], Some(&b"v"[..]))]).unwrap()
    }

    fn append(broker: &mut Broker, index: i32, batch: Vec<u8>) -> Result<i64, ErrorCode> {
        let mut connection = ProducerConnection::new();
        let request = &mut connection.begin_request(3).unwrap();
        Ok(broker.append(request, &name("orders"), index, batch.into())?)
    }

    #[test]
    fn a_producer_id_from_before_a_restart_is_not_assigned_again() {
        let ids = [(); 2].map(|()| {
            let shared = SharedBroker::default();
            [(); 2].map(|()| {
                let request = messages::InitProducerIdRequest::default().into();
                match respond(&shared, &mut ProducerConnection::new(), request, 4) {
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
        assert_eq!(append(broker, 0, damaged), Err(ErrorCode::CorruptMessage));
        assert_eq!(append(broker, 0, batch(8, 0)), Ok(0));
    }

    /// Sends a `Produce` request for each batch on one connection, with its index as the correlation
    /// id. Returns those of the responses, and the end of the log.
    fn produce_all(batches: &[(i16, Vec<u8>)]) -> (Vec<i32>, i64) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut requests = Vec::new();
        for (id, (acks, batch)) in (0..).zip(batches) {
            let data = PartitionProduceData::default().with_records(Some(batch.clone().into()));
            let topic = TopicProduceData::default().with_name(messages::TopicName("orders".into()));
            let topics = vec![topic.with_partition_data(vec![data])];
            let mut bytes = BytesMut::new();
            let header = messages::RequestHeader::default().with_request_api_version(3);
            header.with_correlation_id(id).encode(&mut bytes, 1).unwrap();
            let request = ProduceRequest::default().with_acks(*acks).with_topic_data(topics);
            request.encode(&mut bytes, 3).unwrap();
            requests.extend(u32::try_from(bytes.len()).unwrap().to_be_bytes());
            requests.extend(bytes);
        }
        client.write_all(&requests).unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();
        let shared = SharedBroker::default();
        serve(&shared, listener.accept().unwrap().0).unwrap_err();

        let mut responses = Vec::new();
        client.read_to_end(&mut responses).unwrap();
        let (mut rest, mut ids) = (Bytes::from(responses), Vec::new());
        while let Ok(length) = rest.try_get_u32() {
            ids.push(rest.split_to(length.try_into().unwrap()).get_i32());
        }
        (ids, shared.0.lock().unwrap().logs.values().map(|it| it.end).sum())
    }

    #[test]
    fn no_batch_overtakes_a_damaged_one() {
        let mut damaged = batch(7, 0);
        *damaged.last_mut().unwrap() ^= 1;
        assert_eq!(produce_all(&[(-1, damaged), (-1, batch(7, 1))]), (vec![0], 0));
    }

    #[test]
    fn a_request_without_acks_gets_no_response_and_its_error_closes_the_connection() {
        let plain = batch(-1, 0);
        let batches = [(0, plain.clone()), (1, plain), (0, Vec::new())];
        assert_eq!(produce_all(&batches), (vec![1], 2));
        let request = ProduceRequest::default().with_topic_data(vec![
            TopicProduceData::default().with_partition_data(vec![PartitionProduceData::default()]),
        ]);
        assert_eq!(Broker::default().produce(&mut ProducerConnection::new(), &request, 3), None);
    }

    #[test]
    fn the_control_batch_of_a_client_is_not_stored() {
        let header =
            BatchHeader { is_control: true, ..BatchHeader::new(Timestamp::from_millis(1)) };
        let batch = encode_records(header, [(&b"k"[..], None)]).unwrap();
        let invalid = ErrorCode::InvalidRecord;
        assert_eq!(append(&mut Broker::default(), 0, batch), Err(invalid));
    }

    #[test]
    fn a_missing_partition_gives_an_error() {
        let broker = &mut Broker::default();
        let unknown = ErrorCode::UnknownTopicOrPartition;
        assert_eq!(append(broker, PARTITIONS, batch(-1, 0)), Err(unknown));
        assert_eq!(append(broker, PARTITIONS, batch(7, 0)), Err(unknown));
    }

    #[test]
    fn a_fetch_keeps_its_byte_limits_apart_from_its_first_batch() {
        let mut broker = Broker::default();
        for index in [0, 0, 0, 1, 1, 1] {
            append(&mut broker, index, batch(-1, 0)).unwrap();
        }
        let (shared, size) = ((Mutex::new(broker), Condvar::new()), batch(-1, 0).len());
        let limit = |batches: usize| i32::try_from(batches * size).unwrap();
        for (total, each, expected) in [(0, 9, [1, 0]), (9, 0, [1, 0]), (3, 2, [2, 1])] {
            let partition = FetchPartition::default().with_partition_max_bytes(limit(each));
            let partitions = [0, 1].map(|index| partition.clone().with_partition(index));
            let topic = FetchTopic::default().with_topic(messages::TopicName("orders".into()));
            let topics = vec![topic.with_partitions(partitions.into())];
            let request = FetchRequest::default().with_max_bytes(limit(total)).with_topics(topics);
            let response = fetch(&shared, &request, 12);
            let fetched = response.responses.iter().flat_map(|it| &it.partitions);
            let counts = fetched.map(|it| it.records.as_ref().unwrap().len() / size);
            assert_eq!(counts.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_time_gives_the_first_record_at_or_after_it() {
        let mut broker = Broker::default();
        for time in [10, 30, 20] {
            let header = BatchHeader::new(Timestamp::from_millis(time));
            append(&mut broker, 0, encode_records(header, [(&b"k"[..], None)]).unwrap()).unwrap();
        }
        let log = broker.logs.values().next().unwrap();
        let found = [EARLIEST, LATEST, 10, 11, 31].map(|time| log.list_offset(time).unwrap());
        assert_eq!(found, [(0, -1), (3, -1), (0, 10), (1, 30), (-1, -1)]);
        assert_eq!(log.list_offset(-3), Err(ErrorCode::UnsupportedVersion));
    }

    #[test]
    fn a_time_is_found_inside_a_compressed_batch() {
        // Three records in gzip, with the times 10, 30 and 40.
        let batch =
            b"\0\0\0\0\0\0\0\0\0\0\0\x55\xff\xff\xff\xff\x02\xd7\xee\xc5\x83\0\x01\0\0\0\x02\0\
            \0\0\0\0\0\0\x0a\0\0\0\0\0\0\0\x28\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\
            \xff\xff\xff\0\0\0\x03\x1f\x8b\x08\0\0\0\0\0\0\xff\xe3\x61\x60\x60\x60\x64\x64\
            \xe0\x61\xd0\x60\x02\x53\x36\x2c\x40\x0a\0\xd1\x9b\x16\xff\x15\0\0\0";
        let mut broker = Broker::default();
        append(&mut broker, 0, batch.to_vec()).unwrap();
        let log = broker.logs.values().next().unwrap();
        let found = [10, 11, 40, 41].map(|time| log.list_offset(time));
        assert_eq!(found, [(0, 10), (1, 30), (2, 40), (-1, -1)].map(Ok));
    }

    /// Sends a fetch that may wait for an hour, and whose limit for a partition is 0. Partition 1 has
    /// two batches. Returns its error, and those of its partitions.
    fn fetch_errors(session_epoch: i32, offsets: &[(i32, i64)]) -> (i16, Vec<i16>) {
        let mut broker = Broker::default();
        create(&mut broker, "orders");
        for _ in 0..2 {
            append(&mut broker, 1, batch(-1, 0)).unwrap();
        }
        let partitions = offsets.iter().map(|&(partition, offset)| {
            FetchPartition::default().with_partition(partition).with_fetch_offset(offset)
        });
        let topic = FetchTopic::default().with_topic(messages::TopicName("orders".into()));
        let request = FetchRequest::default()
            .with_max_wait_ms(3_600_000)
            .with_min_bytes(1_000)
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
    fn a_fetch_does_not_wait_once_a_limit_has_kept_a_batch_out() {
        assert_eq!(fetch_errors(0, &[(1, 0)]), (0, vec![0]));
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
