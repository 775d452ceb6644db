//! What the broker's lock protects: the logs, the coordinators and the write queue. Nothing here
//! waits, and each call runs to its end even if its client's handler is cancelled.

use crate::broker::Config;
use crate::format::Topic;
use crate::logs::{Logs, MAX_PARTITIONS};
use kafka_coordination::broker::{
    Appended, GroupShard, LogError, LogValidator, PartitionLog, QueueUpdate, Shard,
    TransactionShard, WriteQueue,
};
use kafka_coordination::fetch::{CacheConfig, FetchCache};
use kafka_coordination::group::{GroupConfig, GroupEnv};
use kafka_coordination::metadata::{ImageChanges, MetadataImage, TopicView};
use kafka_coordination::transaction::{
    MarkId, ProducerIdSlot, TransactionConfig, TransactionEnv, TransactionOutput,
};
use kafka_coordination::wire::dispatch::{Call, FetchSessions, Reply};
use kafka_coordination::{
    Clock, ErrorCode, RequestId, TopicName, TopicPartition, TransactionVersion,
};
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The receiver of a call's reply.
pub(crate) enum Caller {
    Client(oneshot::Sender<Reply>),
    TransactionCoordinator(MarkId, TopicPartition),
}

pub(crate) struct State {
    pub(crate) logs: Logs,
    pub(crate) queue: WriteQueue,
    pub(crate) sessions: FetchSessions,
    pub(crate) random: StdRng,
    /// The topics that exist once an entry with them is stored.
    pub(crate) new_topics: BTreeMap<String, Topic>,
    /// How many partitions may still be created.
    partition_room: i32,
    clock: Arc<dyn Clock + Send + Sync>,
    groups: (GroupShard, TopicPartition),
    transactions: (TransactionShard, TopicPartition),
    /// Each epoch has producer ids of its own, so none needs a write.
    producer_ids: Range<i64>,
    spare_producer_id: ProducerIdSlot,
    last_request: RequestId,
    callers: BTreeMap<RequestId, Caller>,
    /// The markers that are queued, and not yet stored.
    markers: Vec<(RequestId, TopicPartition, Appended)>,
}

impl State {
    /// Makes the recovered logs lead in their epoch, and loads the coordinators.
    pub(crate) fn new(
        mut logs: Logs,
        config: &Config,
        mut random: StdRng,
    ) -> Result<Self, LogError> {
        let (epoch, mut queue) = (logs.epoch, WriteQueue::new(config.queue_bytes));
        let groups = GroupConfig::default().with_initial_rebalance_delay_ms(0);
        let mut groups = GroupShard::new(groups.with_hash_seed(random.random()), epoch);
        let transactions = TransactionConfig::default().with_hash_seed(random.random());
        let mut transactions = TransactionShard::new(transactions, epoch);
        let sessions = FetchCache::new(CacheConfig::default().with_hash_seed(random.random()));
        for (partition, log) in &mut logs.partitions {
            queue.open(&mut log.state, epoch)?;
            match partition.topic.as_str() {
                GroupShard::TOPIC => groups.load_from(&log.state)?,
                TransactionShard::TOPIC => transactions.load_from(&log.state)?,
                _ => {}
            }
        }
        let partitions: i32 = logs.image.topics().map(TopicView::partition_count).sum();
        let mut state = Self {
            logs,
            queue,
            sessions: FetchSessions::new(sessions),
            random,
            new_topics: BTreeMap::new(),
            partition_room: MAX_PARTITIONS - partitions,
            clock: Arc::clone(&config.clock),
            groups: (groups, TopicPartition::new(GroupShard::TOPIC, 0)),
            transactions: (transactions, TopicPartition::new(TransactionShard::TOPIC, 0)),
            producer_ids: i64::from(epoch - 1) << 32..i64::from(epoch) << 32,
            spare_producer_id: None,
            last_request: RequestId(0),
            callers: BTreeMap::new(),
            markers: Vec::new(),
        };
        // This completes the loads, and queues the markers that the previous owner has not stored.
        state.poll();
        Ok(state)
    }

    /// Runs `call` with the group coordinator. `None` only if its log is missing.
    fn groups<T>(
        &mut self,
        call: impl FnOnce(&mut GroupShard, &mut PartitionLog, &mut GroupEnv<'_>, &mut WriteQueue) -> T,
    ) -> Option<T> {
        let Self {
            logs: Logs { image, partitions, .. }, groups: (shard, partition), random, ..
        } = self;
        let (now, time) = (self.clock.monotonic(), self.clock.timestamp());
        let env = &mut GroupEnv { now, time, image, random };
        Some(call(shard, &mut partitions.get_mut(partition)?.state, env, &mut self.queue))
    }

    /// Runs `call` with the transaction coordinator.
    fn transactions<T>(
        &mut self,
        call: impl FnOnce(
            &mut TransactionShard,
            &mut PartitionLog,
            &mut TransactionEnv<'_>,
            &mut WriteQueue,
        ) -> T,
    ) -> Option<T> {
        self.spare_producer_id = self.spare_producer_id.or_else(|| Some(self.new_producer_id()));
        let Self { spare_producer_id: producer_id, transactions: (shard, partition), .. } = self;
        let (now, time) = (self.clock.monotonic(), self.clock.timestamp());
        let transaction_version = TransactionVersion::V2;
        let env = &mut TransactionEnv { now, time, transaction_version, producer_id };
        Some(call(shard, &mut self.logs.partitions.get_mut(partition)?.state, env, &mut self.queue))
    }

    fn new_producer_id(&mut self) -> Result<i64, ErrorCode> {
        self.producer_ids.next().ok_or(ErrorCode::UnknownServerError)
    }

    /// Starts a call. `caller` gets its reply, now or in a later [`poll`](Self::poll).
    pub(crate) fn start(&mut self, call: Call, caller: Caller) {
        self.last_request.0 += 1;
        let (request, now) = (self.last_request, self.clock.timestamp());
        self.callers.insert(request, caller);
        let reply = match call {
            Call::Append(call) => self.logs.get_mut(call.partition()).map(|log| {
                let mut call = call.validate(&LogValidator::default(), now, &mut |_, _| None);
                call.append(&mut log.state, now, |batch| self.queue.push(batch));
                Some(call.finish(&log.state))
            }),
            Call::Marker { marker, partition } => self.logs.get_mut(&partition).and_then(|log| {
                let appended = log.state.append_marker(&marker, now, |it| self.queue.push(it))?;
                self.markers.push((request, partition, appended));
                Ok(None)
            }),
            Call::ListOffsets(call) if call.search().is_none() => {
                self.logs.get_mut(call.partition()).map(|log| Some(call.finish(&log.state, None)))
            }
            Call::Group(call) => {
                Ok(self.groups(|it, log, env, _| call.start(it, log, request, env)).flatten())
            }
            Call::Transaction(call) => {
                Ok(self.transactions(|it, log, env, _| call.start(it, log, request, env)).flatten())
            }
            Call::NewProducerId => Ok(Some(Reply::producer_id(self.new_producer_id()))),
            // A lookup by timestamp.
            _ => Err(ErrorCode::UnsupportedForMessageFormat),
        };
        if let Some(reply) = reply.unwrap_or_else(|code| Some(code.into())) {
            self.reply(request, reply);
        }
    }

    fn reply(&mut self, request: RequestId, reply: Reply) {
        match self.callers.remove(&request) {
            // The handler may have been cancelled.
            Some(Caller::Client(handler)) => drop(handler.send(reply)),
            Some(Caller::TransactionCoordinator(mark, TopicPartition { topic, partition })) => {
                let outcome = (topic.as_str(), partition, reply.into());
                self.transactions(|shard, _, env, _| shard.marked(mark, [outcome], env));
            }
            None => {}
        }
    }

    /// Executes the outputs of both coordinators until they have none.
    pub(crate) fn poll(&mut self) {
        loop {
            while let Some(output) = self.groups(poll_shard).flatten() {
                // Without regex subscriptions, each output is a response.
                if let Ok((request, reply)) = GroupShard::into_response(output) {
                    self.reply(request, reply);
                }
            }
            match self.transactions(poll_shard).flatten() {
                Some(TransactionOutput::Respond { request, response }) => {
                    self.reply(request, response.into());
                }
                Some(TransactionOutput::WriteMarker { mark, marker, partition }) => {
                    let caller = Caller::TransactionCoordinator(mark, partition.clone());
                    self.start(Call::write_marker(marker, partition), caller);
                }
                _ => return,
            }
        }
    }

    /// Applies the result of a write to the logs, and to the markers that wait for them.
    pub(crate) fn apply(&mut self, updates: Vec<QueueUpdate>) {
        for update in updates {
            if let Ok(log) = self.logs.get_mut(update.partition()) {
                update.apply(&mut log.state);
            }
        }
        for (request, partition, appended) in std::mem::take(&mut self.markers) {
            match self.logs.get_mut(&partition).ok().and_then(|log| appended.poll(&log.state)) {
                Some(result) => self.reply(request, result.into()),
                None => self.markers.push((request, partition, appended)),
            }
        }
    }

    /// Handles the coordinators' deadlines that are due.
    pub(crate) fn handle_timeouts(&mut self) {
        let now = self.clock.monotonic();
        while self.groups.0.next_deadline().is_some_and(|at| at <= now) {
            self.groups(|shard, _, env, _| shard.handle_timeout(env));
            self.poll();
        }
        while self.transactions.0.next_deadline().is_some_and(|at| at <= now) {
            self.transactions(|shard, _, env, _| shard.handle_timeout(env));
            self.poll();
        }
    }

    /// Queues a new topic for the next entry. With `validate_only` it only checks.
    pub(crate) fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        validate_only: bool,
    ) -> Result<(), ErrorCode> {
        if TopicName::validate(name).is_err() || name.starts_with("__") {
            return Err(ErrorCode::InvalidTopicException);
        } else if self.logs.image.topic_by_name(name).is_some()
            || self.new_topics.contains_key(name)
        {
            return Err(ErrorCode::TopicAlreadyExists);
        } else if !(1..=self.partition_room).contains(&partitions) {
            return Err(ErrorCode::InvalidPartitions);
        } else if !validate_only {
            self.partition_room -= partitions;
            let topic = Topic { name: name.to_owned(), id: self.random.random(), partitions };
            self.new_topics.insert(name.to_owned(), topic);
        }
        Ok(())
    }

    /// Starts to serve the topics of an entry that is stored.
    pub(crate) fn open_topics(
        &mut self,
        topics: &[Topic],
        changes: &ImageChanges,
    ) -> Result<(), LogError> {
        let epoch = self.logs.epoch;
        for Topic { name, partitions, .. } in topics {
            self.new_topics.remove(name);
            let partition = |index| TopicPartition::new(name.as_str(), index);
            for (_, log) in self.logs.partitions.range_mut(partition(0)..partition(*partitions)) {
                self.queue.open(&mut log.state, epoch)?;
            }
        }
        self.groups(|shard, _, env, _| shard.image_changed(changes, env));
        Ok(())
    }
}

fn poll_shard<S: Shard>(
    shard: &mut S,
    log: &mut PartitionLog,
    env: &mut S::Env<'_>,
    queue: &mut WriteQueue,
) -> Option<S::Output> {
    shard.poll(log, env, |batch| queue.push(batch))
}
