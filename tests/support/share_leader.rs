//! Broker 1 of two, which leads partitions for share groups. Requests and responses pass through
//! their encoding.

#![allow(clippy::expect_used, clippy::std_instead_of_alloc, reason = "a test")]

use bytes::{Bytes, BytesMut};
use kafka_coordination::broker::{PartitionLog, ShareState, ShareStateCall};
use kafka_coordination::metadata::record::{
    EndpointEntry, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use kafka_coordination::metadata::{ClusterImage, MetadataImage as _, MetadataLoader, TopicView};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::wire::dispatch::{
    Context, DeadLetters, Operation, Resource, ShareEffect, ShareEnv, ShareManagerConfig,
    SharePartitionConfig, SharePartitionManager, ShareRead,
};
use kafka_coordination::wire::{decode_request, decode_response, encode_request};
use kafka_coordination::{
    ErrorCode, Monotonic, RequestId, Timestamp, TopicId, TopicIdPartition, TopicPartition,
};
use kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind, ResponseKind};
use std::collections::{BTreeMap, VecDeque};

pub(crate) const TIME: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// The id of a topic has the bytes of its name.
pub(crate) fn topic_id(name: &str) -> TopicId {
    let mut bytes = [0; 16];
    bytes[..name.len()].copy_from_slice(name.as_bytes());
    TopicId::from_bytes(bytes)
}

pub(crate) fn topic_name(id: TopicId) -> String {
    String::from_utf8_lossy(id.as_bytes()).trim_end_matches('\0').to_owned()
}

/// A batch of `count` records with their offsets as keys, and values of `size` bytes.
pub(crate) fn batch(header: BatchHeader, count: i64, size: usize) -> Bytes {
    let keys: Vec<_> = (0..count).map(|it| (header.base_offset + it).to_string()).collect();
    let value = vec![7; size];
    let records = keys.iter().map(|key| (key.as_bytes(), Some(&value[..])));
    encode_records(header, records).expect("it has records").into()
}

/// The headers of whole batches.
pub(crate) fn headers(mut records: &[u8]) -> Vec<BatchHeader> {
    let mut headers = Vec::new();
    while !records.is_empty() {
        let (batch, rest) = RecordBatch::read_first(records).expect("a whole batch");
        headers.push(*batch.header());
        records = rest;
    }
    headers
}

pub(crate) struct Env {
    pub(crate) now: Monotonic,
    pub(crate) config: SharePartitionConfig,
    pub(crate) max_message_bytes: usize,
    image: ClusterImage,
}

impl ShareEnv for Env {
    fn now(&self) -> Monotonic {
        self.now
    }

    fn time(&self) -> Timestamp {
        TIME
    }

    fn leader_epoch(&self, id: TopicIdPartition) -> Result<i32, ErrorCode> {
        let led =
            self.image.partition(id.topic_id, id.partition).filter(|it| it.leader() == Some(1));
        Ok(led.ok_or(ErrorCode::NotLeaderOrFollower)?.leader_epoch())
    }

    fn group_config(&self, _: &str) -> SharePartitionConfig {
        self.config.clone()
    }

    fn dead_letter_topic(&self, name: &str) -> Option<(TopicView<'_>, usize)> {
        Some((self.image.topic_by_name(name)?, self.max_message_bytes))
    }
}

/// A log, and its batches by their last offset.
pub(crate) struct Log {
    pub(crate) state: PartitionLog,
    pub(crate) batches: BTreeMap<i64, Bytes>,
    /// The leader and its epoch.
    leader: (i32, i32),
}

pub(crate) struct Leader {
    pub(crate) manager: SharePartitionManager,
    pub(crate) env: Env,
    /// The partition count of each topic that exists.
    topics: BTreeMap<String, i32>,
    logs: BTreeMap<TopicIdPartition, Log>,
    /// The groups and topics that may not be read.
    pub(crate) denied: Vec<String>,
    requests: BTreeMap<RequestId, RequestHeader>,
    pub(crate) responses: BTreeMap<u64, ResponseKind>,
    pub(crate) calls: VecDeque<ShareStateCall>,
    pub(crate) dead_letters: VecDeque<DeadLetters>,
    /// While `Some`, reads are queued here, and not served.
    pub(crate) reads: Option<VecDeque<ShareRead>>,
    pub(crate) bytes_read: usize,
    pub(crate) throttle_time_ms: i32,
}

impl Leader {
    pub(crate) fn new(config: ShareManagerConfig) -> Self {
        let mut manager = SharePartitionManager::new(config);
        manager.set_share_version(2);
        let env = Env {
            now: Monotonic::from_millis(0),
            config: SharePartitionConfig::default(),
            max_message_bytes: 1 << 20,
            image: ClusterImage::new(),
        };
        Self {
            manager,
            env,
            topics: BTreeMap::new(),
            logs: BTreeMap::new(),
            denied: Vec::new(),
            requests: BTreeMap::new(),
            responses: BTreeMap::new(),
            calls: VecDeque::new(),
            dead_letters: VecDeque::new(),
            reads: None,
            bytes_read: 0,
            throttle_time_ms: 0,
        }
    }

    pub(crate) fn log(&mut self, id: TopicIdPartition) -> &mut Log {
        self.logs.entry(id).or_insert_with(|| {
            let partition = TopicPartition::new(topic_name(id.topic_id).as_str(), id.partition);
            let mut state = PartitionLog::new(partition, <_>::default());
            state.set_leader_epoch(Some(0));
            Log { state, batches: BTreeMap::new(), leader: (1, 0) }
        })
    }

    /// Creates a topic or adds partitions; without partitions, deletes it.
    pub(crate) fn set_topic(&mut self, name: &str, partitions: i32) {
        let before = self.topics.insert(name.to_owned(), partitions).unwrap_or(0);
        self.publish();
        for index in partitions..before {
            let id = TopicIdPartition::new(topic_id(name), index);
            self.logs.remove(&id);
            self.manager.partition_changed(id, &self.env);
        }
    }

    pub(crate) fn set_leader(&mut self, id: TopicIdPartition, leader: i32, epoch: i32) {
        let log = self.log(id);
        log.leader = (leader, epoch);
        log.state.set_leader_epoch((leader == 1).then_some(epoch));
        self.publish();
        self.manager.partition_changed(id, &self.env);
    }

    fn publish(&mut self) {
        let topics = self.topics.clone();
        let listeners =
            [EndpointEntry { name: "CLIENT".into(), host: "h".into(), port: 1, ..<_>::default() }];
        let mut records = Vec::<MetadataRecord<'_>>::new();
        for broker_id in [1, 2] {
            let end_points = (&listeners).into();
            let record = RegisterBrokerRecord { broker_id, end_points, ..<_>::default() };
            records.push(RegisterBrokerRecord { fenced: false, ..record }.into());
        }
        for (name, &partitions) in topics.iter().filter(|(_, partitions)| **partitions > 0) {
            let topic_id = topic_id(name);
            records.push(TopicRecord { name: name.as_str().into(), topic_id }.into());
            for partition_id in 0..partitions {
                let (leader, leader_epoch) =
                    self.log(TopicIdPartition::new(topic_id, partition_id)).leader;
                let brokers: &[i32] = &[1, 2];
                let (replicas, isr) = (brokers.into(), brokers.into());
                let record =
                    PartitionRecord { partition_id, topic_id, replicas, isr, ..<_>::default() };
                records.push(PartitionRecord { leader, leader_epoch, ..record }.into());
            }
        }
        let mut loader = MetadataLoader::new();
        assert!(loader.load_records(0, records).is_empty());
        self.env.image = loader.publish().expect("it has records").image().clone();
    }

    /// The header of the partition's next batch.
    pub(crate) fn next_header(&mut self, id: TopicIdPartition) -> BatchHeader {
        BatchHeader { base_offset: self.log(id).state.end_offset(), ..BatchHeader::new(TIME) }
    }

    /// Appends and commits a batch that has its offsets.
    pub(crate) fn append(&mut self, id: TopicIdPartition, bytes: Bytes) {
        let log = self.log(id);
        log.state.replay(&RecordBatch::read(&bytes).expect("a batch"), TIME).expect("it follows");
        log.state.advance_high_watermark(log.state.end_offset());
        log.batches.insert(log.state.end_offset() - 1, bytes);
        self.manager.partition_changed(id, &self.env);
    }

    pub(crate) fn request(&mut self, id: u64, connection: u64, version: i16, body: &RequestKind) {
        let is_fetch = matches!(body, RequestKind::ShareFetch(_));
        let key = if is_fetch { ApiKey::ShareFetch } else { ApiKey::ShareAcknowledge };
        let header = RequestHeader::default().with_request_api_key(key as i16);
        let mut frame = BytesMut::new();
        encode_request(&header.with_request_api_version(version), body, &mut frame).expect("valid");
        let (header, body) = decode_request(frame.freeze()).expect("it was encoded");
        let authorizer = |operation, resource: Resource<'_>| match (operation, resource) {
            (Operation::Read, Resource::Topic(name) | Resource::Group(name)) => {
                !self.denied.iter().any(|it| it == name)
            }
            other => panic!("Kafka does not check {other:?}"),
        };
        let context = context(&header, &self.env.image).with_authorizer(&authorizer);
        let (id, env) = (RequestId(id), &self.env);
        match &body {
            RequestKind::ShareFetch(it) => self.manager.fetch(id, connection, it, &context, env),
            RequestKind::ShareAcknowledge(it) => self.manager.acknowledge(id, it, &context, env),
            other => panic!("{other:?}"),
        }
        assert!(self.requests.insert(id, header).is_none());
    }

    /// Completes the oldest call to the share coordinator, if there is one.
    pub(crate) fn complete(&mut self, result: Result<ShareState, ErrorCode>) {
        if let Some(call) = self.calls.pop_front() {
            self.manager.state_completed(call.complete([result]), &self.env);
        }
    }

    /// Reads the logs as a broker does: within the limits of each step.
    pub(crate) fn read_logs(&mut self, read: &mut ShareRead) {
        while let Some(id) = read.partition() {
            let Some(log) = self.logs.get(&id) else {
                read.fail(ErrorCode::NotLeaderOrFollower);
                continue;
            };
            let Some(limits) = read.start(&log.state) else { continue };
            let available = || log.batches.range(limits.offsets.clone()).map(|it| it.1.len()).sum();
            if !read.needs_batches(available) {
                continue;
            }
            let mut size = 0;
            let batches = log.batches.range(limits.offsets.start..).map(|(_, it)| it.clone());
            let within = batches.take_while(|it| {
                let fits = size + it.len() <= limits.max_bytes || size == 0 && limits.min_one_batch;
                size += if fits { it.len() } else { 0 };
                fits
            });
            read.complete(&log.state, within.collect::<Vec<_>>());
            self.bytes_read += size;
        }
    }

    /// Runs the deadlines that are due, and executes all effects.
    pub(crate) fn run(&mut self) {
        if self.manager.next_deadline().is_some_and(|it| it <= self.env.now) {
            self.manager.handle_timeout(&self.env);
        }
        while let Some(effect) = self.manager.poll(&self.env) {
            match effect {
                ShareEffect::Respond(id, outcome) => {
                    let header = self.requests.remove(&id).expect("one response for a request");
                    let max_size = outcome.response_size();
                    let frame =
                        outcome.encode(&context(&header, &self.env.image), self.throttle_time_ms);
                    let frame = Bytes::from(frame.expect("it can be encoded").concat());
                    assert!(frame.len() <= max_size + 30, "apart from two endpoints");
                    let decoded =
                        decode_response(frame, header.request_api_key, header.request_api_version);
                    self.responses.insert(id.0, decoded.expect("it was encoded").1);
                }
                ShareEffect::Read(_, mut read) => {
                    if let Some(reads) = &mut self.reads {
                        reads.push_back(read);
                    } else {
                        self.read_logs(&mut read);
                        self.manager.read_completed(read, &self.env);
                    }
                }
                ShareEffect::State(call) => self.calls.push_back(call),
                ShareEffect::ListOffsets(id, call) => {
                    let partition =
                        TopicIdPartition::new(call.topic_id(), call.partition().partition);
                    let reply = call.finish(&self.log(partition).state, None);
                    self.manager.offset_listed(id, reply, &self.env);
                }
                ShareEffect::DeadLetter(letters) => self.dead_letters.push_back(letters),
            }
        }
        assert_eq!(self.manager.stats().pending_requests, self.requests.len());
    }
}

fn context<'a>(header: &'a RequestHeader, image: &'a ClusterImage) -> Context<'a> {
    Context::new(header, [127, 0, 0, 1].into(), image, 1, 1).with_leader_hints(image, "CLIENT")
}
