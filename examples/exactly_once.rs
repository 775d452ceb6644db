//! A complete broker in one file, on the `broker` layer and `wire::dispatch`: fetch sessions,
//! idempotent producers, groups of both protocols, and exactly-once at transaction versions 0 to 2.
//!
//! `cargo run --example exactly_once --features wire -- [--data-dir=DIR] PORT [ADVERTISED PORT]`
//!
//! It is one node with one lock and a thread for each connection. It keeps all records in memory,
//! and compacts only the coordinators' logs. With a data directory, all that it has acknowledged
//! survives `kill -9`, though not a power failure. It rejects compressed batches, regex
//! subscriptions and offset lookups by timestamp, each of which needs a library or an index. Add a
//! `tracing` subscriber to your copy: the crate logs the mistakes of its host.

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

use kafka_coordination::broker::{
    GroupShard, LocalProducerIds, LogBatch, LogValidator, PartitionLog, Shard, TransactionShard,
};
use kafka_coordination::fetch::{CacheConfig, FetchCache};
use kafka_coordination::group::{GroupConfig, GroupEnv};
use kafka_coordination::log::{CleaningPlan, LogConfig};
use kafka_coordination::metadata::{ClusterImage, ImageChanges, ImageDelta, MetadataImage};
use kafka_coordination::producer::{ProducerConfig, RecordBatch, RecordBatchError};
use kafka_coordination::transaction::{
    MarkId, ProducerIdSlot, TransactionConfig, TransactionEnv, TransactionOutput,
};
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::dispatch::{
    APIS, AvailableBytes, BatchRead, Call, Context, DATA_APIS, Exchange, FEATURES, FetchExchange,
    FetchSessions, ProduceOrder, ProduceOutcome, Reply, api_versions_response, find_coordinator,
    metadata,
};
use kafka_coordination::wire::{Preamble, decode_request, encode_response, kafka_protocol};
use kafka_coordination::{
    Clock, ErrorCode, Monotonic, RequestId, SeededRandom, SystemClock, Timestamp, TopicId,
    TopicName, TopicPartition, TransactionVersion,
};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, FetchRequest, FetchResponse,
    MetadataRequest, MetadataResponse, RequestHeader, RequestKind, ResponseKind,
};
use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

const HOST: &str = "127.0.0.1";
const CLUSTER_ID: &str = "exactly-once";
const NODE_ID: i32 = 1;
const DEFAULT_PARTITIONS: i32 = 3;
const MAX_PARTITIONS: i32 = 1000;
const MAX_REQUEST_BYTES: u32 = 100 << 20;
/// Kafka's `producer.id.expiration.check.interval.ms`.
const PRODUCER_EXPIRATION_INTERVAL_MS: i64 = 600_000;
/// The APIs that this broker serves in addition to those of `wire::dispatch`.
const OWN_APIS: [(ApiKey, RangeInclusive<i16>); 3] =
    [(ApiKey::Metadata, 1..=12), (ApiKey::ApiVersions, 0..=4), (ApiKey::CreateTopics, 2..=4)];

/// Stops the broker after a failure of its storage. The restart finds out what was written.
fn or_exit<T>(result: Result<T>) -> T {
    result.unwrap_or_else(|error| {
        eprintln!("the storage has failed: {error}");
        std::process::exit(1)
    })
}

/// Clients choose the keys of the crate's hash tables, so each table needs a seed that they cannot guess.
fn random_seed() -> u64 {
    RandomState::new().hash_one(0)
}

/// The data directory, if any. It has a file with the batches of each partition, the file `topics`
/// with a line for each topic, and the file `producer-ids`.
#[derive(Clone)]
struct Disk(Option<PathBuf>);

impl Disk {
    /// A missing file is empty.
    fn read(&self, name: &str) -> Result<Vec<u8>> {
        match self.0.as_ref().map(|directory| directory.join(name)) {
            Some(path) if path.try_exists()? => Ok(fs::read(path)?),
            _ => Ok(Vec::new()),
        }
    }

    fn append(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let Some(directory) = &self.0 else { return Ok(()) };
        Ok(File::options()
            .create(true)
            .append(true)
            .open(directory.join(name))?
            .write_all(bytes)?)
    }

    /// A crash leaves either the old or the new content.
    fn replace(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let Some(directory) = &self.0 else { return Ok(()) };
        let mut file = File::create(directory.join("new"))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        Ok(fs::rename(directory.join("new"), directory.join(name))?)
    }
}

/// The record batches of a partition, keyed by their last offset, and their file.
struct Storage {
    batches: BTreeMap<i64, Bytes>,
    disk: Disk,
    file: String,
}

impl Storage {
    /// Returns the callback with which `PartitionLog` stores an appended batch.
    fn store(&mut self) -> impl FnMut(&LogBatch<'_>) -> Result<(), ErrorCode> {
        |batch| {
            let bytes = batch.parts().concat();
            or_exit(self.disk.append(&self.file, &bytes));
            self.batches.insert(batch.header().last_offset(), bytes.into());
            Ok(())
        }
    }

    /// The size of the batches of a read, counted up to its limit.
    fn available(&self, read: &BatchRead) -> AvailableBytes {
        let mut sizes = self.batches.range(read.offsets.clone()).map(|(_, bytes)| bytes.len());
        let first_batch = sizes.next().unwrap_or(0);
        let add = |total, size| (total <= read.max_bytes).then_some(total + size);
        AvailableBytes {
            first_batch,
            total: sizes.try_fold(first_batch, add).unwrap_or(usize::MAX),
        }
    }

    fn rewrite_file(&self) -> Result<()> {
        self.disk.replace(&self.file, &self.batches.values().flatten().copied().collect::<Vec<_>>())
    }
}

struct Log {
    state: PartitionLog,
    storage: Storage,
    /// The number of batches that the last compaction has left.
    compacted_len: usize,
}

impl Log {
    /// Recovers a log from its file. Only the last batch may be incomplete: a crash tore its write.
    fn open(disk: &Disk, topic: &str, partition: i32, now: Timestamp) -> Result<Self> {
        let file = format!("{topic}-{partition}");
        let mut rest = Bytes::from(disk.read(&file)?);
        let mut storage = Storage { batches: BTreeMap::new(), disk: disk.clone(), file };
        let partition = TopicPartition::new(topic, partition);
        let config = ProducerConfig::default().with_hash_seed(random_seed());
        let mut state = PartitionLog::new(partition, config);
        let corrupt = |error: &dyn Error| format!("{} is corrupt: {error}", storage.file);
        while !matches!(RecordBatch::read_first(&rest), Err(RecordBatchError::Incomplete { .. })) {
            let (batch, after) = RecordBatch::read_first(&rest).map_err(|it| corrupt(&it))?;
            state.replay(&batch, now).map_err(|it| corrupt(&it))?;
            storage.batches.insert(batch.header().last_offset(), rest.slice_ref(batch.bytes()));
            rest = rest.slice_ref(after);
        }
        if !rest.is_empty() {
            // A corrupt length looks the same, so the bytes are kept.
            eprintln!("{}: {} bytes of a torn write are moved to `torn`", storage.file, rest.len());
            disk.append("torn", &rest)?;
            storage.rewrite_file()?;
        }
        state.advance_high_watermark(state.end_offset());
        state.set_leader_epoch(Some(0));
        Ok(Self { state, storage, compacted_len: 0 })
    }

    /// Recovers a coordinator's log, and loads it into `shard`.
    fn load<S: Shard>(disk: &Disk, mut shard: S, now: Timestamp) -> Result<(S, Self)> {
        let log = Self::open(disk, S::TOPIC, 0, now)?;
        for bytes in log.storage.batches.values() {
            shard.replay(&RecordBatch::read(bytes)?, &mut |_, _| None)?;
        }
        shard.end_replay(log.state.end_offset());
        Ok((shard, log))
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
            let output = shard.poll(&mut self.state, env, self.storage.store());
            if output.is_some() || !self.commit() {
                return output;
            }
        }
    }

    /// Compacts a coordinator's log once it has doubled. Retention must never delete from it.
    fn compact(&mut self, now: Timestamp) -> Result<()> {
        let (batches, mut config) = (&mut self.storage.batches, LogConfig::default());
        config.compact = batches.len() > 2 * self.compacted_len + 32;
        let plan = CleaningPlan::without_segments(self.state.offsets(), None, &config, now);
        // No follower or consumer reads this log, so none needs time to see a tombstone.
        let Some(plan) = plan.map(CleaningPlan::without_delete_retention) else { return Ok(()) };
        let mut map = self.state.begin_cleaning(plan)?;
        for (_, bytes) in batches.range(map.offsets()) {
            if map.add(&RecordBatch::read(bytes)?, None)?.is_break() {
                break;
            }
        }
        let mut cleaner = map.finish()?;
        while let Some(offsets) = cleaner.group() {
            let group: Vec<_> = batches.range(offsets).map(|(&at, it)| (at, it.clone())).collect();
            for (offset, bytes) in group {
                match cleaner.clean(&RecordBatch::read(&bytes)?, None)? {
                    Some(kept) => batches.insert(offset, Bytes::copy_from_slice(kept)),
                    None => batches.remove(&offset),
                };
            }
            self.state.apply_cleaned(&cleaner.finish_group()?);
        }
        self.compacted_len = batches.len();
        self.storage.rewrite_file()
    }
}

struct Topics {
    image: ClusterImage,
    logs: HashMap<TopicPartition, Log>,
}

impl Topics {
    /// Opens the topic that a line of the file `topics` describes.
    fn open(&mut self, line: &str, disk: &Disk, now: Timestamp) -> Result<ImageChanges> {
        let [name, id, partitions] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("expected NAME ID PARTITIONS: {line}").into());
        };
        let (id, mut delta) = (id.parse()?, ImageDelta::new(self.image.offset() + 1));
        delta.create_topic(id, name);
        for index in 0..partitions.parse()? {
            delta.add_partition(id, index, &[NODE_ID]);
            self.logs.insert(TopicPartition::new(name, index), Log::open(disk, name, index, now)?);
        }
        Ok(self.image.apply(&delta)?)
    }
}

struct Broker {
    clock: SystemClock,
    /// With untrusted clients, use a cryptographically secure generator.
    random: SeededRandom,
    disk: Disk,
    topics: Topics,
    sessions: FetchSessions,
    /// Each coordinator has the only partition of its internal topic.
    groups: (GroupShard, Log),
    transactions: (TransactionShard, Log),
    producer_ids: LocalProducerIds,
    /// When expired producers were last removed.
    last_expiration: Monotonic,
    /// The next producer id for the transaction coordinator to assign.
    spare_producer_id: ProducerIdSlot,
    last_request: RequestId,
    replies: HashMap<RequestId, Reply>,
    /// The transaction markers that are being written.
    markers: HashMap<RequestId, (MarkId, TopicPartition)>,
}

impl Broker {
    /// Restarts the broker from what `disk` has.
    fn open(disk: Disk) -> Result<Self> {
        let clock = SystemClock::new();
        let mut topics = Topics { image: ClusterImage::new(), logs: HashMap::new() };
        for line in String::from_utf8(disk.read("topics")?)?.lines() {
            topics.open(line, &disk, clock.timestamp())?;
        }
        let stored = String::from_utf8(disk.read("producer-ids")?)?;
        let block_end = if stored.is_empty() { 0 } else { stored.parse()? };
        let logs = topics.logs.values().map(|log| &log.state);
        // No initial rebalance delay, which suits development.
        let groups = GroupConfig::default().with_initial_rebalance_delay_ms(0);
        let groups = GroupShard::new(groups.with_hash_seed(random_seed()), 0);
        let transactions = TransactionConfig::default().with_hash_seed(random_seed());
        let transactions = TransactionShard::new(transactions, 0);
        let sessions = FetchCache::new(CacheConfig::default().with_hash_seed(random_seed()));
        let mut broker = Self {
            groups: Log::load(&disk, groups, clock.timestamp())?,
            transactions: Log::load(&disk, transactions, clock.timestamp())?,
            producer_ids: LocalProducerIds::recover(block_end, logs),
            spare_producer_id: None,
            random: SeededRandom::new(random_seed()),
            sessions: FetchSessions::new(sessions),
            last_expiration: clock.monotonic(),
            last_request: RequestId(0),
            replies: HashMap::new(),
            markers: HashMap::new(),
            clock,
            disk,
            topics,
        };
        // This completes the loads, and writes the markers that a crash has interrupted.
        broker.poll();
        Ok(broker)
    }

    fn log(&mut self, partition: &TopicPartition) -> Result<&mut Log, ErrorCode> {
        self.topics.logs.get_mut(partition).ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    fn new_producer_id(&mut self) -> Result<i64, ErrorCode> {
        self.producer_ids.take(|block_end| {
            or_exit(self.disk.replace("producer-ids", block_end.to_string().as_bytes()));
            Ok(())
        })
    }

    /// Runs `call` with the group coordinator's shard, log and environment.
    fn groups<T>(
        &mut self,
        call: impl FnOnce(&mut GroupShard, &mut Log, &mut GroupEnv<'_>) -> T,
    ) -> T {
        let Self { clock, random, topics: Topics { image, .. }, groups: (shard, log), .. } = self;
        let (now, time) = (clock.monotonic(), clock.timestamp());
        call(shard, log, &mut GroupEnv { now, time, image, random })
    }

    /// Runs `call` with the transaction coordinator's shard, log and environment.
    fn transactions<T>(
        &mut self,
        call: impl FnOnce(&mut TransactionShard, &mut Log, &mut TransactionEnv<'_>) -> T,
    ) -> T {
        self.spare_producer_id = self.spare_producer_id.or_else(|| Some(self.new_producer_id()));
        let Self { clock, spare_producer_id: producer_id, transactions: (shard, log), .. } = self;
        let (now, time) = (clock.monotonic(), clock.timestamp());
        let transaction_version = TransactionVersion::V2;
        call(shard, log, &mut TransactionEnv { now, time, transaction_version, producer_id })
    }

    const fn new_request(&mut self) -> RequestId {
        self.last_request.0 += 1;
        self.last_request
    }

    /// Starts a call. Its result goes to `reply`, now or in a later `poll`.
    fn start(&mut self, request: RequestId, call: Call) {
        let now = self.clock.timestamp();
        let reply = match call {
            Call::Append(call) => self.log(call.partition()).map(|log| {
                let mut call = call.validate(&LogValidator::default(), now, &mut |_, _| None);
                call.append(&mut log.state, now, log.storage.store());
                log.commit();
                Some(call.finish(&log.state))
            }),
            Call::Marker { marker, partition } => self.log(&partition).and_then(|log| {
                let appended = log.state.append_marker(&marker, now, log.storage.store())?;
                log.commit();
                Ok(appended.poll(&log.state).map(Reply::from))
            }),
            Call::ListOffsets(call) if call.search().is_none() => {
                self.log(call.partition()).map(|log| Some(call.finish(&log.state, None)))
            }
            Call::Group(call) => {
                Ok(self.groups(|it, log, env| call.start(it, &mut log.state, request, env)))
            }
            Call::Transaction(call) => {
                Ok(self.transactions(|it, log, env| call.start(it, &mut log.state, request, env)))
            }
            Call::NewProducerId => Ok(Some(Reply::producer_id(self.new_producer_id()))),
            // A lookup by timestamp. No `Call::Commit` comes, since each append commits at once.
            _ => Err(ErrorCode::UnsupportedForMessageFormat),
        };
        if let Some(reply) = reply.unwrap_or_else(|code| Some(code.into())) {
            self.reply(request, reply);
        }
    }

    /// Passes a reply to the transaction coordinator if it is a marker's, or else to its thread.
    fn reply(&mut self, request: RequestId, reply: Reply) {
        if let Some((mark, partition)) = self.markers.remove(&request) {
            let outcome = (partition.topic.as_str(), partition.partition, reply.into());
            self.transactions(|shard, _, env| shard.marked(mark, [outcome], env));
        } else {
            self.replies.insert(request, reply);
        }
    }

    /// Executes the outputs of both coordinators until they have none.
    fn poll(&mut self) {
        loop {
            while let Some(output) = self.groups(|shard, log, env| log.poll(shard, env)) {
                // Without regex subscriptions, each output is a response.
                if let Ok((request, reply)) = GroupShard::into_response(output) {
                    self.reply(request, reply);
                }
            }
            match self.transactions(|shard, log, env| log.poll(shard, env)) {
                Some(TransactionOutput::Respond { request, response }) => {
                    self.reply(request, response.into());
                }
                Some(TransactionOutput::WriteMarker { mark, marker, partition }) => {
                    let request = self.new_request();
                    self.markers.insert(request, (mark, partition.clone()));
                    self.start(request, Call::write_marker(marker, partition));
                }
                _ => return,
            }
        }
    }

    /// Handles the deadlines that are due, expires producers, and compacts the coordinators' logs.
    fn tick(&mut self) -> Result<()> {
        let now = self.clock.monotonic();
        while self.groups.0.next_deadline().is_some_and(|at| at <= now) {
            self.groups(|shard, _, env| shard.handle_timeout(env));
            self.poll();
        }
        while self.transactions.0.next_deadline().is_some_and(|at| at <= now) {
            self.transactions(|shard, _, env| shard.handle_timeout(env));
            self.poll();
        }
        if now.millis_since(self.last_expiration) >= PRODUCER_EXPIRATION_INTERVAL_MS {
            self.last_expiration = now;
            // Transactional offset commits leave producers in the group coordinator's log too.
            for log in self.topics.logs.values_mut().chain([&mut self.groups.1]) {
                log.state.expire_producers(self.clock.timestamp());
            }
        }
        self.groups.1.compact(self.clock.timestamp())?;
        self.transactions.1.compact(self.clock.timestamp())
    }

    /// Creates a topic. -1 partitions means the default.
    fn create_topic(&mut self, name: &str, partitions: i32) -> ErrorCode {
        let partitions = if partitions == -1 { DEFAULT_PARTITIONS } else { partitions };
        if TopicName::validate(name).is_err() || name.starts_with("__") {
            return ErrorCode::InvalidTopicException;
        } else if !(1..=MAX_PARTITIONS).contains(&partitions) {
            return ErrorCode::InvalidPartitions;
        } else if self.topics.image.topic_by_name(name).is_some() {
            return ErrorCode::TopicAlreadyExists;
        }
        let id = TopicId::from_u128(RandomState::new().hash_one(name).into());
        let line = format!("{name} {id} {partitions}");
        let stored = or_exit(self.disk.read("topics"));
        or_exit(self.disk.replace("topics", &[&stored, line.as_bytes(), b"\n"].concat()));
        let changes = or_exit(self.topics.open(&line, &self.disk, self.clock.timestamp()));
        self.groups(|shard, _, env| shard.image_changed(&changes, env));
        self.poll();
        ErrorCode::None
    }

    fn create_topics(&mut self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let error = if request.validate_only {
                ErrorCode::InvalidRequest
            } else {
                self.create_topic(&topic.name, topic.num_partitions)
            };
            CreatableTopicResult::default().with_name(topic.name).with_error_code(error.code())
        });
        CreateTopicsResponse::default().with_topics(topics.collect())
    }
}

/// The broker behind its lock, and a condition variable that signals new records or replies.
struct Server {
    broker: Mutex<Broker>,
    changed: Condvar,
    advertised_port: u16,
}

impl Server {
    fn lock(&self) -> MutexGuard<'_, Broker> {
        self.broker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a call, and waits for its reply.
    fn run(&self, call: Call) -> Reply {
        if let Call::Admission(call) = call {
            std::thread::sleep(Duration::from_millis(call.backoff_ms().into()));
            let reply = self.run(call.local_call().into());
            return call.finish_local(reply);
        }
        let mut broker = self.lock();
        let request = broker.new_request();
        broker.start(request, call);
        broker.poll();
        self.changed.notify_all();
        loop {
            if let Some(reply) = broker.replies.remove(&request) {
                return reply;
            }
            broker = self.changed.wait(broker).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Runs the calls of an exchange one after the other.
    fn exchange<R>(&self, mut exchange: Exchange<R>, context: &Context<'_>) -> R {
        while let Some((id, call)) = exchange.next_call() {
            exchange.complete(id, self.run(call));
        }
        exchange.into_response(context)
    }

    /// Each pass reads all partitions. Sessions that track changes would need a fresh `context`.
    fn fetch(&self, request: &FetchRequest, context: &Context<'_>) -> FetchResponse {
        let mut broker = self.lock();
        let Broker { sessions, clock, .. } = &mut *broker;
        let mut fetch = FetchExchange::new(request, 0, context, sessions, clock.monotonic());
        loop {
            while let Some(call) = fetch.next_call() {
                let Ok(Log { state, storage, .. }) = broker.log(call.partition()) else {
                    fetch.fail(&call, ErrorCode::NotLeaderOrFollower);
                    continue;
                };
                if let Some(read) = fetch.start(&call, state) {
                    fetch.available(&call, state, storage.available(&read));
                }
            }
            let now = broker.clock.monotonic();
            while let Some((call, read)) = fetch.next_read(now) {
                let Ok(Log { state, storage, .. }) = broker.log(call.partition()) else {
                    fetch.fail(&call, ErrorCode::NotLeaderOrFollower);
                    continue;
                };
                let batches = storage.batches.range(read.offsets);
                fetch.complete(&call, state, batches.map(|(_, bytes)| bytes.clone()));
            }
            let Broker { sessions, random, .. } = &mut *broker;
            if fetch.is_ready(now) {
                return fetch.finish(context, sessions, random, 0, now).into_response();
            }
            let wait = Duration::from_millis(fetch.deadline().millis_since(now).unsigned_abs());
            broker =
                self.changed.wait_timeout(broker, wait).unwrap_or_else(PoisonError::into_inner).0;
            fetch.read_again(context, &mut broker.sessions);
        }
    }

    /// Creates the missing topics before it responds, so the client need not ask again.
    fn metadata(&self, request: &MetadataRequest, header: &RequestHeader) -> MetadataResponse {
        let brokers = [(NODE_ID, HOST, self.advertised_port)];
        let respond = |image: &ClusterImage| {
            let context = Context::new(header, Ipv4Addr::UNSPECIFIED.into(), image, 1, 1);
            metadata(request, &context, CLUSTER_ID, &brokers, image.topics(), |_, _| {
                Some((NODE_ID, 0))
            })
        };
        let mut broker = self.lock();
        for name in respond(&broker.topics.image).1 {
            broker.create_topic(&name, DEFAULT_PARTITIONS);
        }
        respond(&broker.topics.image).0
    }

    /// Returns `None` for a `Produce` with `acks=0`.
    fn respond(
        &self,
        request: RequestKind,
        header: &RequestHeader,
        context: &Context<'_>,
        order: &mut ProduceOrder,
    ) -> Result<Option<ResponseKind>> {
        let port = self.advertised_port;
        Ok(Some(match request {
            RequestKind::Produce(it) => {
                let mut exchange = order.begin(it, context, self.lock().clock.timestamp());
                while let Some((id, call)) = exchange.next_call() {
                    exchange.complete(id, self.run(call));
                }
                order.end(&mut exchange, self.lock().clock.timestamp());
                match exchange.into_response(context, 0) {
                    ProduceOutcome::Respond(response) => response.into(),
                    ProduceOutcome::NoResponse => return Ok(None),
                    ProduceOutcome::Close(_) => return Err("a write has failed".into()),
                }
            }
            RequestKind::Fetch(it) => self.fetch(&it, context).into(),
            RequestKind::ListOffsets(it) => {
                self.exchange(Exchange::list_offsets(it, context), context).into()
            }
            RequestKind::Metadata(it) => self.metadata(&it, header).into(),
            RequestKind::CreateTopics(it) => self.lock().create_topics(it).into(),
            RequestKind::ApiVersions(_) => {
                let apis = OWN_APIS.into_iter().chain(DATA_APIS).chain(APIS);
                api_versions_response(header.request_api_version, apis, &FEATURES).into()
            }
            RequestKind::FindCoordinator(it) => {
                find_coordinator(it, context, |_, _| Ok((NODE_ID, HOST, port))).into()
            }
            it => self.exchange(Exchange::new(it, context).map_err(|_| "unknown API")?, context),
        }))
    }

    /// Serves one request after the other, until the client disconnects or sends an invalid one.
    fn serve(&self, mut client: TcpStream) -> Result<()> {
        client.set_nodelay(true)?;
        let mut order = ProduceOrder::default();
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
            let image = self.lock().topics.image.clone();
            let context = Context::new(&header, client.peer_addr()?.ip(), &image, 1, 1);
            if let Some(response) = self.respond(request, &header, &context, &mut order)? {
                let mut bytes = BytesMut::new();
                encode_response(header_prefix, &response, &mut bytes)?;
                let length = u32::try_from(bytes.len())?.to_be_bytes();
                client.write_all(&[&length, &*bytes].concat())?;
            }
        }
        Ok(())
    }
}

fn main() -> Result<()> {
    const USAGE: &str = "usage: exactly_once [--data-dir=DIR] PORT [ADVERTISED PORT]";
    let mut arguments = std::env::args().skip(1).peekable();
    let directory = arguments.next_if(|it| it.starts_with("--data-dir="));
    let directory = directory.as_ref().and_then(|it| it.strip_prefix("--data-dir="));
    let ports: Vec<u16> =
        arguments.map(|it| it.parse().or(Err(USAGE))).collect::<Result<_, _>>()?;
    let (&port, &advertised_port) = ports.first().zip(ports.last()).ok_or(USAGE)?;
    let listener = TcpListener::bind((HOST, port))?;
    directory.map(fs::create_dir_all).transpose()?;
    let lock = directory.map(|it| File::create(format!("{it}/lock"))).transpose()?;
    lock.iter().try_for_each(File::try_lock).or(Err("another broker has the data directory"))?;
    let broker = Mutex::new(Broker::open(Disk(directory.map(PathBuf::from)))?);
    let server = &Server { broker, changed: Condvar::new(), advertised_port };
    println!("listening on {HOST}:{port}");
    std::thread::scope(|threads| {
        threads.spawn(|| {
            loop {
                std::thread::sleep(Duration::from_millis(50));
                or_exit(server.lock().tick());
                server.changed.notify_all();
            }
        });
        for client in listener.incoming().flatten() {
            threads.spawn(|| server.serve(client).map_err(|it| eprintln!("disconnected: {it}")));
        }
    });
    Ok(())
}
