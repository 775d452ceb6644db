//! A complete broker in one file, on the `broker` layer and `wire::dispatch`: fetch sessions,
//! idempotent producers, groups of both protocols, and exactly-once at transaction versions 0 to 2.
//!
//! `cargo run --example exactly_once --features wire -- PORT [ADVERTISED PORT]`
//!
//! It is one node with one lock and a thread for each connection. It keeps all records in memory
//! and never deletes any. It rejects compressed batches, regex subscriptions and offset lookups by
//! timestamp, each of which needs a library or an index. The code for groups, producers and
//! transactions is between `// [` and `// ]`.

#![allow(deprecated, reason = "it passes the coordinator's error code to `admit`")]
#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

// [
use kafka_coordination::broker::{
    GroupShard, IsolationLevel, LogBatch, LogValidator, PartitionLog, Shard, TransactionShard,
};
use kafka_coordination::group::{GroupConfig, GroupEnv, GroupOutput};
use kafka_coordination::producer::ProducerConfig;
use kafka_coordination::transaction::{
    MarkId, ProducerIdSlot, TransactionConfig, TransactionEnv, TransactionOutput,
};
use kafka_coordination::wire::dispatch::{
    APIS, Call, Context, Exchange, FEATURES, Reply, TransactionCall, api_versions_response,
    find_coordinator,
};
// ]
use kafka_coordination::fetch::{FetchCache, FetchContext, PartitionRead};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage, TopicView};
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::fetch::{
    FetchSender, ResponseBuilder, partition_result, with_request,
};
use kafka_coordination::wire::{Preamble, decode_request, encode_response, kafka_protocol};
use kafka_coordination::{
    Clock, ErrorCode, RequestId, SeededRandom, SystemClock, TopicId, TopicName, TopicPartition,
    TransactionVersion,
};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, FetchRequest, FetchResponse,
    ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse, ProduceRequest,
    ProduceResponse, RequestHeader, RequestKind, ResponseKind,
};
use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::ops::{Range, RangeInclusive};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const HOST: &str = "127.0.0.1";
const NODE_ID: i32 = 1;
const DEFAULT_PARTITIONS: i32 = 3;
const MAX_PARTITIONS: i32 = 1000;
const MAX_REQUEST_BYTES: u32 = 100 << 20;
/// The APIs that this broker serves in addition to the coordinators' APIs.
const NON_COORDINATOR_APIS: [(ApiKey, RangeInclusive<i16>); 6] = [
    (ApiKey::Produce, 3..=12),
    (ApiKey::Fetch, 4..=17),
    (ApiKey::ListOffsets, 1..=6),
    (ApiKey::Metadata, 1..=12),
    (ApiKey::ApiVersions, 0..=4),
    (ApiKey::CreateTopics, 2..=4),
];

struct Log {
    state: PartitionLog,
    batches: Batches,
}

/// Record batches, keyed by their last offset plus one.
#[derive(Default)]
struct Batches(BTreeMap<i64, Bytes>);

impl Batches {
    /// Returns the callback with which `PartitionLog` stores an appended batch.
    fn store(&mut self) -> impl FnMut(&LogBatch<'_>) -> Result<(), ErrorCode> {
        |batch| {
            self.0.insert(batch.offsets().end, batch.parts().concat().into());
            Ok(())
        }
    }

    /// Reads whole batches within `offsets`, up to `max_bytes` but at least one. Also returns their
    /// end offset.
    fn read(&self, offsets: Range<i64>, max_bytes: usize) -> (Bytes, i64) {
        let (mut records, mut end) = (Vec::new(), offsets.start);
        for (&next, batch) in self.0.range(offsets.start + 1..) {
            if next > offsets.end || !records.is_empty() && records.len() + batch.len() > max_bytes
            {
                break;
            }
            records.extend_from_slice(batch);
            end = next;
        }
        (records.into(), end)
    }
}

// [
impl Log {
    fn new(topic: &str, partition: i32) -> Self {
        let partition = TopicPartition::new(topic, partition);
        let mut state = PartitionLog::new(partition, ProducerConfig::default());
        state.set_leader_epoch(Some(0));
        Self { state, batches: Batches::default() }
    }

    /// Advances the high watermark to the log end offset, as there are no followers. Returns
    /// whether it moved.
    fn commit(&mut self) -> bool {
        let before = self.state.high_watermark();
        self.state.advance_high_watermark(self.state.end_offset());
        self.state.high_watermark() > before
    }

    /// Returns the next output of the coordinator that writes to this log.
    fn poll<S: Shard>(&mut self, shard: &mut S, env: &mut S::Env<'_>) -> Option<S::Output> {
        loop {
            let output = shard.poll(&mut self.state, env, self.batches.store());
            if output.is_some() || !self.commit() {
                return output;
            }
        }
    }
}

/// Both coordinators, each with the only partition of its internal topic.
struct Coordinators {
    groups: (GroupShard, Log),
    transactions: (TransactionShard, Log),
    next_producer_id: i64,
    /// The next producer id for the transaction coordinator to assign.
    spare_producer_id: ProducerIdSlot,
    next_request_id: u64,
    replies: HashMap<RequestId, Reply>,
    /// The transaction markers in flight: the write's request id, the id to report its result
    /// under, and its partition.
    markers: Vec<(RequestId, MarkId, TopicPartition)>,
}

impl Coordinators {
    fn new() -> Self {
        // No initial rebalance delay, which suits development.
        let config = GroupConfig::default().with_initial_rebalance_delay_ms(0);
        let groups = GroupShard::new(config, 0);
        let transactions = TransactionShard::new(TransactionConfig::default(), 0);
        Self {
            groups: (groups, Log::new(GroupShard::TOPIC, 0)),
            transactions: (transactions, Log::new(TransactionShard::TOPIC, 0)),
            next_producer_id: 0,
            spare_producer_id: None,
            next_request_id: 0,
            replies: HashMap::new(),
            markers: Vec::new(),
        }
    }

    const fn new_producer_id(&mut self) -> i64 {
        self.next_producer_id += 1;
        self.next_producer_id
    }
}
// ]

struct Broker {
    port: u16,
    clock: SystemClock,
    /// With untrusted clients, use a cryptographically secure generator.
    random: SeededRandom,
    image: ClusterImage,
    logs: HashMap<TopicPartition, Log>,
    sessions: FetchCache,
    coordinators: Coordinators,
}

// [
impl Broker {
    /// Runs `call` with the group coordinator's shard, log and environment.
    fn groups<T>(
        &mut self,
        call: impl FnOnce(&mut GroupShard, &mut Log, &mut GroupEnv<'_>) -> T,
    ) -> T {
        let Self { clock, random, image, coordinators, .. } = self;
        let (shard, log) = &mut coordinators.groups;
        call(
            shard,
            log,
            &mut GroupEnv { now: clock.monotonic(), time: clock.timestamp(), image, random },
        )
    }

    /// Runs `call` with the transaction coordinator's shard, log and environment.
    fn transactions<T>(
        &mut self,
        call: impl FnOnce(&mut TransactionShard, &mut Log, &mut TransactionEnv<'_>) -> T,
    ) -> T {
        let Self { clock, coordinators, .. } = self;
        if coordinators.spare_producer_id.is_none() {
            coordinators.spare_producer_id = Some(Ok(coordinators.new_producer_id()));
        }
        let env = &mut TransactionEnv {
            now: clock.monotonic(),
            time: clock.timestamp(),
            transaction_version: TransactionVersion::V2,
            producer_id: &mut coordinators.spare_producer_id,
        };
        let (shard, log) = &mut coordinators.transactions;
        call(shard, log, env)
    }

    /// Starts a coordinator call. Its reply will be stored in `replies`, under the returned id.
    fn start(&mut self, call: Call) -> RequestId {
        self.coordinators.next_request_id += 1;
        let request = RequestId(self.coordinators.next_request_id);
        let reply = match call {
            Call::Group(call) => {
                self.groups(|shard, log, env| call.start(shard, &mut log.state, request, env))
            }
            Call::Transaction(call) => {
                self.transactions(|shard, log, env| call.start(shard, &mut log.state, request, env))
            }
            Call::Marker { marker, partition } => {
                let now = self.clock.timestamp();
                let appended = self.log(&partition).and_then(|log| {
                    let appended = log.state.append_marker(&marker, now, log.batches.store());
                    log.commit();
                    appended.map_err(|error| error.code())
                });
                Some(appended.err().unwrap_or(ErrorCode::None).into())
            }
            Call::NewProducerId => {
                Some(Reply::producer_id(Ok(self.coordinators.new_producer_id())))
            }
            _ => Some(ErrorCode::UnsupportedVersion.into()),
        };
        self.coordinators.replies.extend(reply.map(|reply| (request, reply)));
        request
    }

    /// Executes the outputs of both coordinators until they have none.
    fn poll(&mut self) {
        loop {
            while let Some(output) = self.groups(|shard, log, env| log.poll(shard, env)) {
                if let GroupOutput::Respond { request, response } = output {
                    self.coordinators.replies.insert(request, response.into());
                }
            }
            for (request, mark, partition) in std::mem::take(&mut self.coordinators.markers) {
                let Some(reply) = self.coordinators.replies.remove(&request) else {
                    self.coordinators.markers.push((request, mark, partition));
                    continue;
                };
                let outcome = (partition.topic.as_str(), partition.partition, reply.into());
                self.transactions(|shard, _, env| shard.marked(mark, [outcome], env));
            }
            match self.transactions(|shard, log, env| log.poll(shard, env)) {
                Some(TransactionOutput::Respond { request, response }) => {
                    self.coordinators.replies.insert(request, response.into());
                }
                Some(TransactionOutput::WriteMarker { mark, marker, partition }) => {
                    let request = self.start(Call::write_marker(marker, partition.clone()));
                    self.coordinators.markers.push((request, mark, partition));
                }
                _ => return,
            }
        }
    }

    /// Handles the deadlines that are due.
    fn handle_timeouts(&mut self) {
        let now = self.clock.monotonic();
        while self.coordinators.groups.0.next_deadline().is_some_and(|at| at <= now) {
            self.groups(|shard, _, env| shard.handle_timeout(env));
            self.poll();
        }
        while self.coordinators.transactions.0.next_deadline().is_some_and(|at| at <= now) {
            self.transactions(|shard, _, env| shard.handle_timeout(env));
            self.poll();
        }
    }
}
// ]

impl Broker {
    fn log(&mut self, partition: &TopicPartition) -> Result<&mut Log, ErrorCode> {
        self.logs.get_mut(partition).ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    fn create_topic(&mut self, name: &str, partitions: i32) -> Result<(), ErrorCode> {
        if name.is_empty() || name.starts_with("__") {
            return Err(ErrorCode::InvalidTopicException);
        }
        if !(1..=MAX_PARTITIONS).contains(&partitions) {
            return Err(ErrorCode::InvalidPartitions);
        }
        let id = TopicId::from_u128(RandomState::new().hash_one(name).into());
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        delta.create_topic(id, name);
        for partition in 0..partitions {
            delta.add_partition(id, partition, &[NODE_ID]);
        }
        let changes = self.image.apply(&delta).map_err(|_| ErrorCode::TopicAlreadyExists)?;
        let logs = (0..partitions).map(|index| Log::new(name, index));
        self.logs.extend(logs.map(|log| (log.state.partition().clone(), log)));
        // [
        self.groups(|shard, _, env| shard.image_changed(&changes, env));
        self.poll();
        // ]
        Ok(())
    }

    fn create_topics(&mut self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let created = match topic.num_partitions {
                _ if request.validate_only => Err(ErrorCode::InvalidRequest),
                -1 => self.create_topic(&topic.name, DEFAULT_PARTITIONS),
                partitions => self.create_topic(&topic.name, partitions),
            };
            CreatableTopicResult::default()
                .with_name(topic.name)
                .with_error_code(error_code(created))
        });
        CreateTopicsResponse::default().with_topics(topics.collect())
    }

    fn metadata(&mut self, request: &MetadataRequest) -> MetadataResponse {
        let mut topics = Vec::new();
        if request.topics.is_none() {
            topics.extend(self.image.topics().map(describe));
        }
        for requested in request.topics.iter().flatten() {
            let name = requested.name.as_ref().map_or("", |name| name.as_str());
            if request.allow_auto_topic_creation && self.image.topic_by_name(name).is_none() {
                let _reported_as_unknown_on_error = self.create_topic(name, DEFAULT_PARTITIONS);
            }
            let by_id = || self.image.topic_by_id(requested.topic_id.into());
            let unknown = MetadataResponseTopic::default()
                .with_name(requested.name.clone())
                .with_topic_id(requested.topic_id)
                .with_error_code(ErrorCode::UnknownTopicOrPartition.code());
            topics.push(self.image.topic_by_name(name).or_else(by_id).map_or(unknown, describe));
        }
        let broker = MetadataResponseBroker::default()
            .with_node_id(NODE_ID.into())
            .with_host(HOST.into())
            .with_port(self.port.into());
        MetadataResponse::default()
            .with_topics(topics)
            .with_brokers(vec![broker])
            .with_controller_id(NODE_ID.into())
    }

    fn list_offsets(&mut self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let isolation = IsolationLevel::from_id(request.isolation_level);
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let partition = TopicPartition::new(topic.name.as_str(), requested.partition_index);
                let offset = self.log(&partition).and_then(|log| match requested.timestamp {
                    -1 => Ok(log.state.latest_offset(isolation)),
                    -2 => Ok(log.state.start_offset()),
                    _ => Err(ErrorCode::UnsupportedForMessageFormat),
                });
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(requested.partition_index)
                    .with_error_code(error_code(offset))
                    .with_offset(offset.unwrap_or(-1))
            });
            let response = ListOffsetsTopicResponse::default();
            response.with_partitions(partitions.collect()).with_name(topic.name)
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }

    /// Reads each partition of a fetch. Returns the results for the session cache, and the
    /// partition data for the response.
    fn read(
        &mut self,
        context: &FetchContext,
        request: &FetchRequest,
    ) -> (Vec<PartitionRead>, Vec<(TopicId, TopicName, PartitionData)>) {
        let mut remaining_bytes = usize::try_from(request.max_bytes).unwrap_or(0).max(1);
        let isolation = IsolationLevel::from_id(request.isolation_level);
        let read = self.sessions.visit(context).map(|requested| {
            let topic = requested.topic.cloned().unwrap_or_else(|| "".into());
            let log = self.logs.get(&TopicPartition::new(topic.clone(), requested.partition));
            let max_bytes =
                usize::try_from(requested.params.max_bytes).unwrap_or(0).min(remaining_bytes);
            let fetched = log.ok_or(ErrorCode::UnknownTopicOrPartition).and_then(|log| {
                log.state.fetch(requested.params.fetch_offset, isolation, |offsets| {
                    let end = if remaining_bytes == 0 { offsets.start } else { offsets.end };
                    log.batches.read(offsets.start..end, max_bytes)
                })
            });
            remaining_bytes =
                remaining_bytes.saturating_sub(fetched.as_ref().map_or(0, |it| it.records.len()));
            let (read, data) = partition_result(&requested, fetched);
            (read, (requested.topic_id, topic, data))
        });
        read.unzip()
    }
}

/// The broker behind its lock, and a condition variable that signals new records or replies.
struct Server {
    broker: Mutex<Broker>,
    changed: Condvar,
}

impl Server {
    fn lock(&self) -> MutexGuard<'_, Broker> {
        self.broker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    // [
    /// Runs a call, and waits for its reply.
    fn run(&self, call: Call) -> Reply {
        if let Call::Admission(call) = call {
            let admit = TransactionCall::admit(call.transactional_id(), call.admission(), 1);
            return call.finish(self.run(admit.into()).error_code());
        }
        let mut broker = self.lock();
        let request = broker.start(call);
        broker.poll();
        self.changed.notify_all();
        loop {
            if let Some(reply) = broker.coordinators.replies.remove(&request) {
                return reply;
            }
            broker = self.changed.wait(broker).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Appends a produced batch unless it is a duplicate, and returns its base offset.
    fn append(
        &self,
        partition: &TopicPartition,
        records: &[u8],
        transactional_id: &str,
        version: i16,
    ) -> Result<i64, ErrorCode> {
        let now = self.lock().clock.timestamp();
        let batch = LogValidator::default().validate(records, version, now, &mut |_, _| None)?;
        let admission = self.lock().log(partition)?.state.admission(&batch, now)?;
        let admission = admission.map(|admission| {
            let admit = TransactionCall::admit(transactional_id, &admission, 1);
            (admission, self.run(admit.into()).error_code())
        });
        let mut broker = self.lock();
        let log = broker.log(partition)?;
        let admitted = admission.map(|(it, code)| log.state.admit(it, code)).transpose()?;
        let appended = log.state.append(&batch, admitted, now, log.batches.store())?;
        log.commit();
        self.changed.notify_all();
        Ok(appended.offsets.start)
    }
    // ]

    fn produce(&self, request: ProduceRequest, version: i16) -> Option<ProduceResponse> {
        let transactional_id = request.transactional_id.unwrap_or_default();
        let responses = request.topic_data.into_iter().map(|topic| {
            let partitions = topic.partition_data.into_iter().map(|data| {
                let partition = TopicPartition::new(topic.name.as_str(), data.index);
                let records = data.records.unwrap_or_default();
                let offset = self.append(&partition, &records, &transactional_id, version);
                PartitionProduceResponse::default()
                    .with_index(data.index)
                    .with_error_code(error_code(offset))
                    .with_base_offset(offset.unwrap_or(-1))
            });
            let response = TopicProduceResponse::default();
            response.with_partition_responses(partitions.collect()).with_name(topic.name)
        });
        let response = ProduceResponse::default().with_responses(responses.collect());
        (request.acks != 0).then_some(response)
    }

    fn fetch(&self, request: &FetchRequest, version: i16) -> FetchResponse {
        let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0));
        let deadline = Instant::now() + wait;
        let mut broker = self.lock();
        let Broker { sessions, image, clock, .. } = &mut *broker;
        let context = with_request(request, version, FetchSender::default(), |request| {
            sessions.begin(request, image, clock.monotonic())
        });
        let (mut reads, partitions) = loop {
            let (reads, partitions) = broker.read(&context, request);
            let bytes: i64 = reads.iter().map(|read| i64::from(read.records_size())).sum();
            let time_left = deadline.saturating_duration_since(Instant::now());
            if bytes >= request.min_bytes.into() || time_left.is_zero() {
                break (reads, partitions);
            }
            (broker, _) = self
                .changed
                .wait_timeout(broker, time_left)
                .unwrap_or_else(PoisonError::into_inner);
        };
        let Broker { sessions, random, clock, .. } = &mut *broker;
        let result = sessions.finish(context, &mut reads, random, clock.monotonic());
        let mut response = ResponseBuilder::of(version, &result);
        for (_, (id, topic, data)) in reads.iter().zip(partitions).filter(|it| it.0.is_included()) {
            response.push(id, &topic, data);
        }
        response.finish()
    }

    fn respond(
        &self,
        header: &RequestHeader,
        request: RequestKind,
        client: IpAddr,
    ) -> Result<Option<ResponseKind>, Box<dyn Error>> {
        let version = header.request_api_version;
        let image = self.lock().image.clone();
        let context = Context::new(header, client, &image, 1, 1);
        Ok(Some(match request {
            RequestKind::Produce(it) => return Ok(self.produce(it, version).map(Into::into)),
            RequestKind::Fetch(it) => self.fetch(&it, version).into(),
            RequestKind::ListOffsets(it) => self.lock().list_offsets(it).into(),
            RequestKind::Metadata(it) => self.lock().metadata(&it).into(),
            RequestKind::CreateTopics(it) => self.lock().create_topics(it).into(),
            RequestKind::ApiVersions(_) => api_versions_response(
                version,
                NON_COORDINATOR_APIS.into_iter().chain(APIS),
                &FEATURES,
            )
            .into(),
            // [
            RequestKind::FindCoordinator(it) => {
                find_coordinator(it, &context, |_, _| Ok((NODE_ID, HOST, self.lock().port))).into()
            }
            request => {
                let mut exchange = Exchange::new(request, &context).map_err(|_| "unknown API")?;
                while let Some((id, call)) = exchange.next_call() {
                    exchange.complete(id, self.run(call));
                }
                exchange.into_response(&context)
            }
        }))
        // ]
    }

    /// Serves one request after the other, until the client disconnects or sends an invalid one.
    fn serve(&self, mut client: TcpStream) -> Result<(), Box<dyn Error>> {
        client.set_nodelay(true)?;
        let mut length = [0; 4];
        while client.read_exact(&mut length).is_ok() {
            let length = u32::from_be_bytes(length);
            if length > MAX_REQUEST_BYTES {
                return Err(format!("a request of {length} bytes is too large").into());
            }
            let mut frame = vec![0; length.try_into()?];
            client.read_exact(&mut frame)?;
            let header_prefix = Preamble::read(&frame)?;
            let (header, request) = decode_request(frame.into())?;
            if let Some(response) = self.respond(&header, request, client.peer_addr()?.ip())? {
                let mut bytes = BytesMut::new();
                encode_response(header_prefix, &response, &mut bytes)?;
                client
                    .write_all(&[&u32::try_from(bytes.len())?.to_be_bytes(), &*bytes].concat())?;
            }
        }
        Ok(())
    }
}

fn describe(topic: TopicView<'_>) -> MetadataResponseTopic {
    let partitions = (0..topic.partition_count()).map(|partition| {
        MetadataResponsePartition::default()
            .with_partition_index(partition)
            .with_leader_id(NODE_ID.into())
            .with_replica_nodes(vec![NODE_ID.into()])
            .with_isr_nodes(vec![NODE_ID.into()])
    });
    MetadataResponseTopic::default()
        .with_name(Some(kafka_protocol::messages::TopicName(topic.name().to_owned().into())))
        .with_topic_id(topic.id().into())
        .with_partitions(partitions.collect())
}

fn error_code<T>(result: Result<T, ErrorCode>) -> i16 {
    result.map_or_else(ErrorCode::code, |_| 0)
}

fn main() -> Result<(), Box<dyn Error>> {
    const USAGE: &str = "usage: exactly_once PORT [ADVERTISED PORT]";
    let ports: Result<Vec<u16>, _> = std::env::args().skip(1).map(|port| port.parse()).collect();
    let ports = ports.map_err(|_| USAGE)?;
    let (&port, &advertised) = ports.first().zip(ports.last()).ok_or(USAGE)?;
    let listener = TcpListener::bind((HOST, port))?;
    let mut broker = Broker {
        port: advertised,
        clock: SystemClock::new(),
        random: SeededRandom::new(RandomState::new().hash_one(port)),
        image: ClusterImage::new(),
        logs: HashMap::new(),
        sessions: FetchCache::default(),
        coordinators: Coordinators::new(),
    };
    broker.poll();
    let server = &Server { broker: Mutex::new(broker), changed: Condvar::new() };
    println!("listening on {HOST}:{port}");
    std::thread::scope(|threads| {
        // [
        threads.spawn(|| {
            loop {
                std::thread::sleep(Duration::from_millis(50));
                server.lock().handle_timeouts();
                server.changed.notify_all();
            }
        });
        // ]
        for client in listener.incoming().flatten() {
            threads.spawn(move || {
                if let Err(error) = server.serve(client) {
                    eprintln!("connection closed: {error}");
                }
            });
        }
    });
    Ok(())
}
