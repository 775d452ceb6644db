//! A broker whose logs share one write queue. The test decides what becomes of each write.

pub(super) use super::fixtures::{OFFSETS, ORDERS, ROOM, record};
use crate::replica::NOW;
use alloc::collections::BTreeMap;
use bytes::Bytes;
use kafka_coordination::broker::{
    AdmissionOutcome, GroupShard, LogValidator, PartitionLog, QueueUpdate, QueuedWrite, Shard,
    WriteQueue,
};
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit, OffsetsAnswer};
use kafka_coordination::group::streams::StreamsConfig;
use kafka_coordination::group::{GroupConfig, GroupEnv, GroupOutput, GroupResponse};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::producer::{ProducerConfig, RecordBatch};
use kafka_coordination::wire::dispatch::{
    Call, CallId, CommitCall, Context, PreparedAppend, ProduceExchange, ProduceOrder,
    ProduceOutcome, Reply,
};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, TopicId, TopicPartition};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, RequestHeader, TopicName, TransactionalId};

pub(super) const ORDERS_ID: TopicId = TopicId::from_u128(1);

pub(super) fn image() -> ClusterImage {
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    delta.create_topic(ORDERS_ID, ORDERS);
    delta.add_partition(ORDERS_ID, 0, &[1]).add_partition(ORDERS_ID, 1, &[1]);
    image.apply(&delta).unwrap();
    image
}

pub(super) fn with_context<T>(version: i16, call: impl FnOnce(Context<'_>) -> T) -> T {
    let header = RequestHeader::default().with_request_api_version(version);
    call(Context::new(&header, [10, 0, 0, 1].into(), &image(), 1, 1))
}

pub(super) fn group_shard() -> GroupShard {
    let streams = StreamsConfig::default().with_initial_rebalance_delay_ms(0);
    let config = GroupConfig::default().with_initial_rebalance_delay_ms(0);
    GroupShard::new(config.with_streams_groups(streams), 0)
}

pub(super) fn with_env<T>(seed: u64, call: impl FnOnce(&mut GroupEnv<'_>) -> T) -> T {
    let (now, random) = (Monotonic::from_millis(0), &mut SeededRandom::new(seed));
    call(&mut GroupEnv { now, time: NOW, image: &image(), random })
}

/// Calls `call` with a commit of one offset of `orders`, by a client that is not a member.
pub(super) fn with_commit<T>(
    group_id: &str,
    partition: i32,
    offset: i64,
    call: impl FnOnce(&CommitOffsets<'_>) -> T,
) -> T {
    let (topic, topic_id) = (ORDERS, ORDERS_ID);
    let offsets =
        &[OffsetToCommit { topic, topic_id, partition, offset, leader_epoch: None, metadata: "" }];
    let caller = Caller { version: 5, member_id: "", instance_id: None, epoch: -1 };
    call(&CommitOffsets { group_id, caller, retention_ms: None, offsets })
}

/// A `Produce` request with one batch for `orders-0`.
pub(super) struct Produce {
    exchange: ProduceExchange,
    acks: i16,
    append_id: CallId,
    commit: Option<(CallId, CommitCall)>,
}

impl Produce {
    /// On a connection of its own.
    pub(super) fn new(acks: i16, records: impl Into<Bytes>) -> (Self, PreparedAppend) {
        Self::on(&mut ProduceOrder::default(), acks, records)
    }

    pub(super) fn on(
        order: &mut ProduceOrder,
        acks: i16,
        records: impl Into<Bytes>,
    ) -> (Self, PreparedAppend) {
        let data = PartitionProduceData::default().with_records(Some(records.into()));
        let topic = TopicProduceData::default().with_name(TopicName(ORDERS.into()));
        let topics = vec![topic.with_partition_data(vec![data])];
        let request = ProduceRequest::default().with_acks(acks).with_topic_data(topics);
        let request = request.with_transactional_id(Some(TransactionalId("id".into())));
        let mut exchange = with_context(12, |context| order.begin(request, &context));
        let Some((append_id, Call::Append(call))) = exchange.next_call() else { panic!() };
        let append = call.validate(&LogValidator::default(), NOW, &mut |_, _| None);
        (Self { exchange, acks, append_id, commit: None }, append)
    }

    /// Ends an append that needs a verification. Returns the append that follows its `outcome`.
    pub(super) fn verify(
        &mut self,
        append: PreparedAppend,
        log: &PartitionLog,
        outcome: AdmissionOutcome,
    ) -> PreparedAppend {
        self.verify_after(append.finish(log), outcome)
    }

    pub(super) fn verify_after(
        &mut self,
        reply: Reply,
        outcome: AdmissionOutcome,
    ) -> PreparedAppend {
        self.exchange.complete(self.append_id, reply);
        let Some((id, Call::Admission(call))) = self.exchange.next_call() else { panic!() };
        self.exchange.complete(id, call.finish_remote([outcome]));
        let Some((id, Call::Append(call))) = self.exchange.next_call() else { panic!() };
        self.append_id = id;
        call.validate(&LogValidator::default(), NOW, &mut |_, _| None)
    }

    pub(super) fn finish(self, append: PreparedAppend, log: &PartitionLog) -> Self {
        self.complete(append.finish(log))
    }

    pub(super) fn complete(mut self, reply: Reply) -> Self {
        self.exchange.complete(self.append_id, reply);
        self.commit = self.exchange.next_call().map(|(id, call)| match call {
            Call::Commit(call) => (id, call),
            other => panic!("{other:?}"),
        });
        self
    }

    pub(super) fn is_complete(&mut self, log: &PartitionLog) -> bool {
        if let Some((id, call)) = &self.commit
            && let Some(reply) = call.poll(log)
        {
            self.exchange.complete(*id, reply);
        }
        self.exchange.is_complete()
    }

    pub(super) fn end(mut self, order: &mut ProduceOrder) -> Self {
        order.end(&mut self.exchange);
        self
    }

    /// The base offset or the error. `None` if the client gets no response.
    pub(super) fn result(mut self, log: &PartitionLog) -> Option<Result<i64, ErrorCode>> {
        assert!(self.is_complete(log));
        let outcome = with_context(12, |context| self.exchange.into_response(&context, 0));
        let response = match outcome {
            ProduceOutcome::Respond(response) => response,
            ProduceOutcome::Close(response) if self.acks == 0 => response,
            ProduceOutcome::Close(_) => panic!("the connection is closed"),
            ProduceOutcome::NoResponse => return None,
        };
        let partition = &response.responses[0].partition_responses[0];
        Some(match ErrorCode::from_code(partition.error_code).unwrap() {
            ErrorCode::None => Ok(partition.base_offset),
            code => Err(code),
        })
    }
}

pub(super) struct Host {
    pub(super) queue: WriteQueue,
    /// Partition 0 of `orders` and of `__consumer_offsets`.
    pub(super) logs: BTreeMap<&'static str, PartitionLog>,
    pub(super) groups: GroupShard,
    /// The stored batches and the stored checkpoints, by topic.
    pub(super) batches: Vec<(String, Vec<u8>)>,
    pub(super) checkpoints: BTreeMap<&'static str, Bytes>,
    pub(super) responses: Vec<GroupResponse>,
    requests: u64,
    /// The connection of all producers.
    order: ProduceOrder,
}

impl Host {
    pub(super) fn new(max_bytes: usize) -> Self {
        let mut host = Self {
            queue: WriteQueue::new(max_bytes),
            logs: BTreeMap::new(),
            groups: group_shard(),
            batches: Vec::new(),
            checkpoints: BTreeMap::new(),
            responses: Vec::new(),
            requests: 0,
            order: ProduceOrder::default(),
        };
        host.recover(ORDERS);
        host.recover(OFFSETS);
        host
    }

    pub(super) fn log(&mut self, topic: &str) -> &mut PartitionLog {
        self.logs.get_mut(topic).unwrap()
    }

    pub(super) fn stored(&self, topic: &str) -> impl Iterator<Item = RecordBatch<'_>> {
        let batches = self.batches.iter().filter(move |it| it.0 == topic);
        batches.map(|it| RecordBatch::read(&it.1).unwrap())
    }

    /// Returns a log from the storage, and how many bytes it has read.
    pub(super) fn read_log(&self, topic: &str) -> (PartitionLog, usize) {
        let checkpoint = self.checkpoints.get(topic).map(|it| &it[..]);
        let (partition, config) = (TopicPartition::new(topic, 0), ProducerConfig::default());
        let mut log = PartitionLog::from_checkpoint(partition, config, checkpoint).unwrap();
        let (offset, mut bytes) = (log.end_offset(), checkpoint.map_or(0, <[u8]>::len));
        for batch in self.stored(topic).filter(|it| it.header().base_offset >= offset) {
            log.replay(&batch, NOW).unwrap();
            bytes += batch.bytes().len();
        }
        (log, bytes)
    }

    /// Replaces a log and its shard, in the same leader epoch.
    pub(super) fn recover(&mut self, topic: &'static str) {
        self.recover_in(topic, 0);
        if topic == OFFSETS {
            self.groups = group_shard();
            self.groups.load_from(&self.logs[topic]).unwrap();
            self.poll();
        }
    }

    /// Replaces a log.
    pub(super) fn recover_in(&mut self, topic: &'static str, leader_epoch: i32) {
        let mut log = self.read_log(topic).0;
        self.queue.open(&mut log, leader_epoch).unwrap();
        self.logs.insert(topic, log);
    }

    pub(super) fn poll(&mut self) {
        let log = self.logs.get_mut(OFFSETS).unwrap();
        with_env(0, |env| {
            while let Some(output) = self.groups.poll(log, env, |batch| self.queue.push(batch)) {
                let GroupOutput::Respond { response, .. } = output else { panic!("{output:?}") };
                self.responses.push(response);
            }
        });
    }

    pub(super) fn request(
        &mut self,
        call: impl FnOnce(&mut GroupShard, RequestId, &mut GroupEnv<'_>),
    ) {
        self.requests += 1;
        with_env(self.requests, |env| call(&mut self.groups, RequestId(self.requests), env));
        self.poll();
    }

    pub(super) fn commit(&mut self, group_id: &str, partition: i32, offset: i64) {
        self.request(|shard, id, env| {
            with_commit(group_id, partition, offset, |it| {
                shard.coordinator().commit_offsets(id, it, env);
            });
        });
    }

    /// Takes the error codes of the responses to commits.
    pub(super) fn commit_results(&mut self) -> Vec<ErrorCode> {
        let codes = self.responses.drain(..).map(|response| match response {
            GroupResponse::Offsets(OffsetsAnswer::Commit(result)) => {
                result.map_or_else(|error| error.code(), |_| ErrorCode::None)
            }
            other => panic!("{other:?}"),
        });
        codes.collect()
    }

    pub(super) fn produce(&mut self, acks: i16, records: impl Into<Bytes>) -> Produce {
        let (produce, mut append) = Produce::on(&mut self.order, acks, records);
        let log = self.logs.get_mut(ORDERS).unwrap();
        append.append(log, NOW, |batch| self.queue.push(batch));
        produce.finish(append, log).end(&mut self.order)
    }

    pub(super) fn next_write(&mut self) -> QueuedWrite {
        self.queue.next_write(usize::MAX).unwrap()
    }

    /// Puts a write into the storage, without a result for the queue.
    pub(super) fn put(&mut self, write: &QueuedWrite) {
        let batches = write.batches().iter();
        self.batches
            .extend(batches.map(|it| (it.partition().topic.to_string(), it.parts().concat())));
    }

    pub(super) fn apply(&mut self, updates: Vec<QueueUpdate>) {
        for update in updates {
            let log = self.logs.get_mut(update.partition().topic.as_str()).unwrap();
            update.apply(log);
        }
        self.poll();
    }

    pub(super) fn confirm(&mut self, write: QueuedWrite) {
        let updates = self.queue.stored(write);
        self.apply(updates);
    }

    pub(super) fn fail(&mut self, write: QueuedWrite) {
        let updates = self.queue.failed(write);
        self.apply(updates);
    }

    /// Stores all that is queued.
    pub(super) fn flush(&mut self) {
        while let Some(write) = self.queue.next_write(usize::MAX) {
            self.put(&write);
            self.confirm(write);
        }
    }

    /// Loses all that is queued, and recovers the logs that need it.
    pub(super) fn lose(&mut self) {
        let write = self.next_write();
        self.fail(write);
        self.recover_failed();
    }

    pub(super) fn recover_failed(&mut self) {
        for topic in [ORDERS, OFFSETS] {
            if self.logs[topic].needs_recovery() {
                self.recover(topic);
            }
        }
    }

    /// Stores a checkpoint of a log, and deletes a coordinator's batches below it.
    pub(super) fn checkpoint(&mut self, topic: &'static str) {
        let checkpoint = self.logs[topic].begin_checkpoint().unwrap();
        self.flush();
        self.checkpoints.insert(topic, checkpoint.poll(&self.logs[topic]).unwrap().unwrap());
        if topic == OFFSETS {
            self.log(topic).advance_start_offset(checkpoint.offset());
        }
    }
}
