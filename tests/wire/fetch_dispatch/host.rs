//! Broker 1 of three, which serves `Fetch` with `wire::dispatch`, and a client that decodes its
//! responses.

use alloc::collections::BTreeMap;
use bytes::{Bytes, BytesMut};
use kafka_coordination::broker::{MetadataStep, PartitionLog, Replication, ReplicationEffect};
use kafka_coordination::fetch::{
    CacheConfig, Change, ChangeTracking, FetchCache, FetchMetadata, FetchParams, PartitionRequest,
};
use kafka_coordination::metadata::record::{
    EndpointEntry, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use kafka_coordination::metadata::{ClusterImage, MetadataLoader};
use kafka_coordination::partition::{ReplicaSelector, ReplicationConfig};
use kafka_coordination::producer::{
    BatchHeader, EndMarker, MarkerKind, ProducerConfig, RecordBatch, encode_marker, encode_records,
};
use kafka_coordination::wire::dispatch::{
    BatchRead, Context, FetchCall, FetchExchange, FetchOutcome, FetchSessions, Operation, Resource,
};
use kafka_coordination::wire::fetch::RequestBuilder;
use kafka_coordination::wire::{decode_fetch_response, decode_request, encode_request};
use kafka_coordination::{
    ErrorCode, LeaderEpochs, Monotonic, RequestId, SeededRandom, Timestamp, TopicId, TopicPartition,
};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestHeader, RequestKind};

pub(super) const TIME: Timestamp = Timestamp::from_millis(1_700_000_000_000);
pub(super) const MIB: i32 = 1 << 20;
pub(super) const LEADER_EPOCH: i32 = 3;
pub(super) const BROKER_EPOCH: i64 = 1;

/// A topic's id and name.
pub(super) type Topic = (TopicId, &'static str);
/// Three partitions, which only broker 1 has.
pub(super) const ORDERS: Topic = (TopicId::from_u128(1), "orders");
/// One partition, which only broker 1 has.
pub(super) const SECRET: Topic = (TopicId::from_u128(2), "secret");
/// One partition, which broker 1 leads and broker 2 follows.
pub(super) const LED: Topic = (TopicId::from_u128(3), "led");
/// Broker 2 leads both partitions. Broker 1 follows partition 0, and lacks partition 1.
pub(super) const REMOTE: Topic = (TopicId::from_u128(4), "remote");
/// Not in the image.
pub(super) const MISSING: Topic = (TopicId::from_u128(9), "missing");

/// A log, and its batches by their last offset.
pub(super) struct Log {
    pub(super) state: PartitionLog,
    pub(super) batches: BTreeMap<i64, Bytes>,
}

pub(super) struct Host {
    loader: MetadataLoader,
    image: ClusterImage,
    /// `None` on a single node, whose logs have no other replicas.
    pub(super) replication: Option<Replication>,
    logs: BTreeMap<TopicPartition, Log>,
    pub(super) sessions: FetchSessions,
    random: SeededRandom,
    /// The topics that the client may not read. With "cluster" it lacks `CLUSTER_ACTION`.
    pub(super) denied: Vec<&'static str>,
    header: RequestHeader,
    pub(super) now: Monotonic,
}

/// A single node, and a member of a cluster.
pub(super) fn hosts() -> [Host; 2] {
    [Host::new(false, tracking()), Host::cluster()]
}

pub(super) fn tracking() -> CacheConfig {
    CacheConfig::default().with_change_tracking(ChangeTracking::On)
}

fn partition_record(topic: Topic, partition_id: i32, replicas: &[i32]) -> MetadataRecord<'_> {
    let (leader, leader_epoch) = (replicas[0], LEADER_EPOCH);
    let (topic_id, replicas, isr) = (topic.0, replicas.into(), replicas.into());
    let record = PartitionRecord { partition_id, topic_id, replicas, isr, ..Default::default() };
    PartitionRecord { leader, leader_epoch, ..record }.into()
}

fn topic_record(topic: Topic) -> MetadataRecord<'static> {
    TopicRecord { name: topic.1.into(), topic_id: topic.0 }.into()
}

impl Host {
    pub(super) fn cluster() -> Self {
        Self::new(true, tracking())
    }

    pub(super) fn new(is_replicated: bool, cache: CacheConfig) -> Self {
        let now = Monotonic::from_millis(0);
        let mut config = ReplicationConfig::default();
        (config.replica_selector, config.log_segment_bytes) = (ReplicaSelector::RackAware, 1 << 20);
        let mut replication = Replication::new(config, 1, 0, now).unwrap();
        replication.set_broker_epoch(BROKER_EPOCH);
        let mut host = Self {
            loader: MetadataLoader::new(),
            image: ClusterImage::new(),
            replication: is_replicated.then_some(replication),
            logs: BTreeMap::new(),
            sessions: FetchSessions::new(FetchCache::new(cache)),
            random: SeededRandom::new(1),
            denied: Vec::new(),
            header: RequestHeader::default(),
            now,
        };
        for (broker_id, name) in [(1, "one"), (2, "two"), (3, "three")] {
            let (host_name, port) = (name.into(), 9092);
            let listeners =
                [EndpointEntry { name: "CLIENT".into(), host: host_name, port, ..<_>::default() }];
            let broker = RegisterBrokerRecord {
                broker_id,
                broker_epoch: BROKER_EPOCH,
                end_points: (&listeners).into(),
                rack: Some(name.into()),
                fenced: false,
                ..Default::default()
            };
            host.apply(vec![broker.into()]);
        }
        let topics: [(Topic, &[&[i32]]); 4] = [
            (ORDERS, &[&[1], &[1], &[1]]),
            (SECRET, &[&[1]]),
            (LED, &[&[1, 2]]),
            (REMOTE, &[&[2, 1], &[2]]),
        ];
        for (topic, partitions) in topics {
            host.create(topic, partitions);
        }
        host
    }

    /// Creates a topic whose partitions have these replicas, the leader first.
    pub(super) fn create(&mut self, topic: Topic, partitions: &[&[i32]]) {
        let records = (0..).zip(partitions).map(|(index, it)| partition_record(topic, index, it));
        self.apply([topic_record(topic)].into_iter().chain(records).collect());
        for (index, replicas) in (0..).zip(partitions) {
            if self.replication.is_none() && replicas.contains(&1) {
                let mut log = new_log(topic.1, index);
                log.state.set_leader_epoch((replicas[0] == 1).then_some(LEADER_EPOCH));
                self.logs.insert(log.state.partition().clone(), log);
            }
            self.sessions.mark(topic.0, &topic.1.into(), index, Change::Metadata);
        }
    }

    pub(super) fn apply(&mut self, records: Vec<MetadataRecord<'_>>) {
        assert!(self.loader.load_records(0, records).is_empty());
        let update = self.loader.publish().unwrap();
        self.image = update.image().clone();
        let Some(replication) = &mut self.replication else { return };
        for step in replication.apply(&update, self.now) {
            match step {
                MetadataStep::Open(change) => {
                    let mut log = new_log(&change.topic, change.id.partition);
                    replication
                        .open(change, &mut log.state, LeaderEpochs::new(), self.now)
                        .unwrap();
                    self.logs.insert(log.state.partition().clone(), log);
                }
                MetadataStep::Update(change) => {
                    let key = TopicPartition::new(change.topic.clone(), change.id.partition);
                    let log = self.logs.get_mut(&key).unwrap();
                    replication.update(change, &mut log.state, self.now).unwrap();
                }
                MetadataStep::Remove { id, topic, reason } => {
                    let log = self.logs.remove(&TopicPartition::new(topic, id.partition));
                    replication.remove(&mut log.unwrap().state, reason);
                }
                _ => {}
            }
        }
        self.execute_effects();
    }

    fn execute_effects(&mut self) {
        while let Some(effect) = self.replication.as_mut().and_then(Replication::poll_effect) {
            if let ReplicationEffect::Changed(change) = effect {
                self.sessions.partition_changed(&change);
            }
        }
    }

    pub(super) fn log(&mut self, topic: Topic, partition: i32) -> &mut Log {
        self.logs.get_mut(&TopicPartition::new(topic.1, partition)).unwrap()
    }

    /// Appends a batch that has its offsets. It is committed unless the partition has a follower.
    pub(super) fn append(&mut self, topic: Topic, partition: i32, bytes: Bytes) -> Bytes {
        let log = self.logs.get_mut(&TopicPartition::new(topic.1, partition)).unwrap();
        let batch = RecordBatch::read(&bytes).unwrap();
        log.state.replay(&batch, TIME).unwrap();
        log.batches.insert(batch.header().last_offset(), bytes.clone());
        if let Some(replication) = &mut self.replication {
            replication.sync(&mut log.state, self.now);
        } else {
            log.state.advance_high_watermark(log.state.end_offset());
            self.sessions.mark(topic.0, &topic.1.into(), partition, Change::HighWatermark);
        }
        self.execute_effects();
        bytes
    }

    /// Appends `count` batches of one record and of `size` bytes.
    pub(super) fn fill(&mut self, topic: Topic, partition: i32, count: usize, size: usize) {
        for _ in 0..count {
            let offset = self.log(topic, partition).state.end_offset();
            self.append(topic, partition, batch(offset, size));
        }
    }

    fn with_context<R>(
        &mut self,
        call: impl FnOnce(&Context<'_>, &mut FetchSessions, &mut SeededRandom) -> R,
    ) -> R {
        let denied = &self.denied;
        let authorizer = |operation, resource: Resource<'_>| match (operation, resource) {
            (Operation::Read, Resource::Topic(topic)) => !denied.contains(&topic),
            (Operation::ClusterAction, Resource::Cluster) => !denied.contains(&"cluster"),
            other => panic!("Kafka does not check {other:?} for a fetch"),
        };
        let context = Context::new(&self.header, [127, 0, 0, 1].into(), &self.image, 1, 1)
            .with_authorizer(&authorizer)
            .with_leader_hints(&self.image, "CLIENT");
        call(&context, &mut self.sessions, &mut self.random)
    }

    /// Begins to serve a request, which is encoded and decoded first.
    pub(super) fn begin(&mut self, version: i16, request: FetchRequest) -> FetchExchange {
        let header = RequestHeader::default().with_request_api_key(1);
        let header = header.with_request_api_version(version).with_correlation_id(77);
        let mut frame = BytesMut::new();
        encode_request(&header, &request.into(), &mut frame).unwrap();
        let (header, RequestKind::Fetch(request)) = decode_request(frame.freeze()).unwrap() else {
            panic!("not a fetch");
        };
        self.header = header;
        let now = self.now;
        self.with_context(|context, sessions, _| {
            FetchExchange::new(&request, 0, context, sessions, now)
        })
    }

    pub(super) fn start(
        &mut self,
        fetch: &mut FetchExchange,
        call: &FetchCall,
    ) -> Option<BatchRead> {
        let Some(log) = self.logs.get_mut(call.partition()) else {
            fetch.fail(call, ErrorCode::NotLeaderOrFollower);
            return None;
        };
        let read = match &mut self.replication {
            Some(replication) => {
                fetch.start_replicated(call, replication, &mut log.state, self.now)
            }
            None => fetch.start(call, &log.state),
        };
        self.execute_effects();
        read
    }

    /// Runs a pass in which `storage` reads the batches. Returns the number of calls.
    pub(super) fn pass_with(
        &mut self,
        fetch: &mut FetchExchange,
        mut storage: impl FnMut(&Log, BatchRead) -> Vec<Bytes>,
    ) -> usize {
        let mut calls = 0;
        while let Some(call) = fetch.next_call() {
            calls += 1;
            if let Some(read) = self.start(fetch, &call) {
                let log = &self.logs[call.partition()];
                fetch.complete(&call, &log.state, storage(log, read));
            }
        }
        if let Some(replication) = &mut self.replication {
            fetch.end_pass_replicated(replication, self.now);
        }
        calls
    }

    /// Runs a pass with storage that ignores all limits, and returns its whole log.
    pub(super) fn pass(&mut self, fetch: &mut FetchExchange) -> usize {
        self.pass_with(fetch, |log, _| log.batches.values().cloned().collect())
    }

    pub(super) fn read_again(&mut self, fetch: &mut FetchExchange) {
        self.with_context(|context, sessions, _| fetch.read_again(context, sessions));
    }

    pub(super) fn read_again_without_authorizer(&mut self, fetch: &mut FetchExchange) {
        let context = Context::new(&self.header, [127, 0, 0, 1].into(), &self.image, 1, 1);
        fetch.read_again(&context, &mut self.sessions);
    }

    /// Runs another pass. Returns whether the fetch is ready.
    pub(super) fn is_ready_after_pass(&mut self, fetch: &mut FetchExchange) -> bool {
        self.read_again(fetch);
        self.pass(fetch);
        fetch.is_ready(self.now)
    }

    /// Begins a fetch whose first pass does not make it ready.
    pub(super) fn begin_waiting(&mut self, version: i16, request: FetchRequest) -> FetchExchange {
        let mut fetch = self.begin(version, request);
        self.pass(&mut fetch);
        assert!(!fetch.is_ready(self.now));
        fetch
    }

    pub(super) fn outcome(&mut self, fetch: FetchExchange, throttle_time_ms: i32) -> FetchOutcome {
        let now = self.now;
        self.with_context(|context, sessions, random| {
            fetch.finish(context, sessions, random, throttle_time_ms, now)
        })
    }

    /// Finishes a fetch of the last request's version, and decodes the buffers of its response.
    pub(super) fn throttle(
        &mut self,
        fetch: FetchExchange,
        throttle_time_ms: i32,
    ) -> FetchResponse {
        let max_bytes = fetch.max_response_bytes();
        let outcome = self.outcome(fetch, throttle_time_ms);
        let (bytes, version) =
            (outcome.encode().unwrap().concat(), self.header.request_api_version);
        let size = bytes.len();
        let (header, response) = decode_fetch_response(bytes.into(), version).unwrap();
        assert_eq!(header.correlation_id, 77);
        assert!(size <= max_bytes);
        let records = |it: &FetchResponse| {
            partitions(it).into_iter().map(|it| it.records).collect::<Vec<_>>()
        };
        assert_eq!(records(&outcome.into_response()), records(&response));
        response
    }

    pub(super) fn finish(&mut self, fetch: FetchExchange) -> FetchResponse {
        self.throttle(fetch, 0)
    }

    /// Serves a request that is ready after one pass.
    pub(super) fn serve(&mut self, version: i16, request: FetchRequest) -> FetchResponse {
        let mut fetch = self.begin(version, request);
        self.pass(&mut fetch);
        assert!(fetch.is_ready(self.now));
        self.finish(fetch)
    }

    /// Opens a session of these partitions, and serves its first incremental request.
    pub(super) fn open_session(&mut self, version: i16, wanted: &[Wanted]) -> Session {
        let response = self.serve(version, request(version, wanted).with_session_epoch(0));
        assert_ne!(response.session_id, 0);
        let mut session = Session { id: response.session_id, epoch: 0 };
        assert_eq!(self.serve(version, session.next()).error_code, 0);
        session
    }

    pub(super) fn woken(&mut self) -> Vec<u64> {
        core::iter::from_fn(|| self.sessions.poll_woken()).map(|RequestId(id)| id).collect()
    }
}

fn new_log(topic: &str, partition: i32) -> Log {
    let state = PartitionLog::new(TopicPartition::new(topic, partition), ProducerConfig::default());
    Log { state, batches: BTreeMap::new() }
}

/// A client's side of a session.
pub(super) struct Session {
    pub(super) id: i32,
    epoch: i32,
}

impl Session {
    /// The next request, which changes nothing.
    pub(super) fn next(&mut self) -> FetchRequest {
        self.epoch += 1;
        FetchRequest::default().with_session_id(self.id).with_session_epoch(self.epoch)
    }
}

/// A partition to fetch.
pub(super) type Wanted = (Topic, i32, FetchParams);

pub(super) const fn from(topic: Topic, partition: i32, offset: i64) -> Wanted {
    (topic, partition, FetchParams::new(offset, 10 * MIB))
}

/// A consumer's request without a session, which does not wait.
pub(super) fn request(version: i16, wanted: &[Wanted]) -> FetchRequest {
    let mut request = RequestBuilder::new(version, FetchMetadata::LEGACY, FetchRequest::default());
    for &((id, name), partition, params) in wanted {
        request.fetch(id, name, [PartitionRequest { partition, params }]);
    }
    request.finish()
}

/// Makes a request broker 2's.
pub(super) fn of_follower(version: i16, request: FetchRequest) -> FetchRequest {
    let session = FetchMetadata { session_id: request.session_id, epoch: request.session_epoch };
    RequestBuilder::new(version, session, request).replica(2, BROKER_EPOCH).finish()
}

/// Makes a request wait up to 500 ms.
pub(super) fn waiting(request: FetchRequest, min_bytes: i32) -> FetchRequest {
    request.with_min_bytes(min_bytes).with_max_wait_ms(500)
}

const fn header(base_offset: i64) -> BatchHeader {
    BatchHeader { base_offset, partition_leader_epoch: LEADER_EPOCH, ..BatchHeader::new(TIME) }
}

/// A batch of one record, and of `size` bytes.
pub(super) fn batch(offset: i64, size: usize) -> Bytes {
    let encode = |value: usize| {
        encode_records(header(offset), [(&b""[..], Some(&vec![7; value][..]))]).unwrap()
    };
    let mut sized = (size - 76..size - 60).map(encode);
    sized.find(|it| it.len() == size).unwrap().into()
}

/// A producer's first batch, of one record, which begins a transaction.
pub(super) fn transactional(offset: i64, producer_id: i64) -> Bytes {
    let producer = BatchHeader { producer_id, producer_epoch: 0, ..header(offset) };
    let header = BatchHeader { is_transactional: true, base_sequence: 0, ..producer };
    encode_records(header, [(&b"key"[..], None)]).unwrap().into()
}

pub(super) fn abort(offset: i64, producer_id: i64) -> Bytes {
    let marker = EndMarker { kind: MarkerKind::Abort, coordinator_epoch: 0, timestamp: TIME };
    encode_marker(offset, LEADER_EPOCH, producer_id, 0, marker).to_vec().into()
}

pub(super) fn partitions(response: &FetchResponse) -> Vec<PartitionData> {
    response.responses.iter().flat_map(|it| it.partitions.clone()).collect()
}

pub(super) fn only(response: &FetchResponse) -> PartitionData {
    let [partition] = partitions(response).try_into().unwrap();
    partition
}

pub(super) fn errors(response: &FetchResponse) -> Vec<i16> {
    partitions(response).iter().map(|it| it.error_code).collect()
}

/// The base offsets of each partition's batches, which must be whole and intact.
pub(super) fn offsets(response: &FetchResponse) -> Vec<Vec<i64>> {
    let of_partition = |partition: &PartitionData| {
        let (mut rest, mut offsets) = (partition.records.as_deref().unwrap(), Vec::new());
        while !rest.is_empty() {
            let (batch, after) = RecordBatch::read_first(rest).unwrap();
            batch.check_checksum().unwrap();
            offsets.push(batch.header().base_offset);
            rest = after;
        }
        offsets
    };
    partitions(response).iter().map(of_partition).collect()
}

/// The producer id and the first offset of each aborted transaction.
pub(super) fn aborted(partition: &PartitionData) -> Option<Vec<(i64, i64)>> {
    let aborted = partition.aborted_transactions.as_ref()?;
    Some(aborted.iter().map(|it| (*it.producer_id, it.first_offset)).collect())
}
