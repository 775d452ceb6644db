//! Broker 1, built on the crate's `broker` module, with one topic whose partitions have the
//! replicas 1, 2 and 3.

use crate::metadata_log;
use kafka_coordination::broker::{
    FetchOrigin, MetadataStep, PartitionLog, ReadRecords, Replication, ReplicationEffect,
};
use kafka_coordination::fetch::{
    CacheConfig, ChangeTracking, FetchCache, FetchMetadata, FetchParams, FetchRequest, FetcherKind,
    PartitionRead, PartitionRequest, RequestTopic,
};
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::metadata::record::{
    MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use kafka_coordination::partition::ReplicationConfig;
use kafka_coordination::producer::ProducerConfig;
use kafka_coordination::{LeaderEpochs, Monotonic, SeededRandom, TopicId, TopicPartition};

pub(crate) const TOPIC: TopicId = TopicId::from_u128(7);
pub(crate) const BROKER_EPOCH: i64 = 1;
pub(crate) const NOW: Monotonic = Monotonic::from_millis(0);

pub(crate) struct Broker {
    pub(crate) replication: Replication,
    /// The logs, by partition index.
    pub(crate) logs: Vec<PartitionLog>,
    loader: MetadataLoader,
    cache: FetchCache,
    /// The session id and epoch of follower 2's next fetch request.
    session: FetchMetadata,
    reads: Vec<PartitionRead>,
}

pub(crate) fn serialize<'a>(record: impl Into<MetadataRecord<'a>>) -> Vec<u8> {
    record.into().to_bytes(0).expect("the record fits version 0")
}

/// Returns a follower's fetch parameters in leader epoch 0.
pub(crate) const fn fetch_params(fetch_offset: i64) -> FetchParams {
    FetchParams {
        log_start_offset: 0,
        leader_epoch: Some(0),
        ..FetchParams::new(fetch_offset, 1 << 20)
    }
}

impl Broker {
    pub(crate) fn new(topic: &str, partitions: i32, leader: i32) -> Self {
        let config = ReplicationConfig::default();
        let mut broker = Self {
            replication: Replication::new(config, 1, 0, NOW).expect("the config is valid"),
            logs: Vec::new(),
            loader: MetadataLoader::new(),
            cache: FetchCache::new(CacheConfig::default().with_change_tracking(ChangeTracking::On)),
            session: FetchMetadata::INITIAL,
            reads: Vec::new(),
        };
        broker.replication.set_broker_epoch(BROKER_EPOCH);
        let mut values = Vec::from([1, 2, 3].map(|broker_id| {
            serialize(RegisterBrokerRecord {
                broker_id,
                broker_epoch: BROKER_EPOCH,
                ..Default::default()
            })
        }));
        values.push(serialize(TopicRecord { name: topic.into(), topic_id: TOPIC }));
        values.extend((0..partitions).map(|partition_id| {
            let (topic_id, replicas, isr) = (TOPIC, (&[1, 2, 3]).into(), (&[1, 2, 3]).into());
            serialize(PartitionRecord {
                partition_id,
                topic_id,
                replicas,
                isr,
                leader,
                ..Default::default()
            })
        }));
        broker.apply(&values);
        broker.effects().for_each(drop);
        broker
    }

    /// Applies these metadata records as one update, and executes none of its steps.
    pub(crate) fn steps(&mut self, values: &[Vec<u8>]) -> Vec<MetadataStep> {
        let batch = metadata_log::batch(self.loader.next_offset(), 1, values);
        assert_eq!(self.loader.load_batches(&batch), Ok(Vec::new()));
        let update = self.loader.publish().expect("there are records");
        self.replication.apply(&update, NOW)
    }

    /// Applies these metadata records as one update. Returns the steps that do not open, update or
    /// remove a partition.
    pub(crate) fn apply(&mut self, values: &[Vec<u8>]) -> Vec<MetadataStep> {
        let mut other_steps = Vec::new();
        for step in self.steps(values) {
            match step {
                MetadataStep::Open(change) => {
                    let partition = TopicPartition::new(change.topic.clone(), change.id.partition);
                    let mut log = PartitionLog::new(partition, ProducerConfig::default());
                    assert_eq!(
                        self.replication.open(change, &mut log, LeaderEpochs::new(), NOW),
                        Ok(())
                    );
                    self.logs.push(log);
                }
                MetadataStep::Update(change) => {
                    let log = &mut self.logs[change.id.partition.unsigned_abs() as usize];
                    assert_eq!(self.replication.update(change, log, NOW), Ok(()));
                }
                MetadataStep::Remove { id, reason, .. } => {
                    let log = &mut self.logs[id.partition.unsigned_abs() as usize];
                    self.replication.remove(log, reason);
                }
                other => other_steps.push(other),
            }
        }
        other_steps
    }

    /// Marks changed partitions in the fetch session cache, and returns the other effects.
    pub(crate) fn effects(&mut self) -> impl Iterator<Item = ReplicationEffect> {
        let Self { replication, cache, .. } = self;
        core::iter::from_fn(|| replication.poll_effect()).filter(|effect| {
            let ReplicationEffect::Changed(change) = effect else { return true };
            change.mark(cache, |_| {});
            false
        })
    }

    /// Serves the next request of follower 2's fetch session. Returns the count of partitions read.
    pub(crate) fn serve(&mut self, partitions: &[PartitionRequest]) -> usize {
        let topics = [RequestTopic { id: TOPIC, name: "", partitions }];
        let request = FetchRequest {
            fetcher: FetcherKind::Follower,
            topics: if partitions.is_empty() { &[] } else { &topics },
            ..FetchRequest::new(18, self.session)
        };
        let mut origin = FetchOrigin::follower(18, 2, BROKER_EPOCH);
        let context = self.cache.begin(&request, self.loader.image(), NOW);
        self.reads.clear();
        for requested in self.cache.visit(&context) {
            let log = &mut self.logs[requested.partition.unsigned_abs() as usize];
            let read = self.replication.read(log, &origin, &requested.params, NOW);
            #[allow(deprecated, reason = "the only read that builds without the feature `wire`")]
            let result = log.read(read, |offsets| ReadRecords {
                records: (),
                size_bytes: 1,
                end_offset: offsets.end,
            });
            self.reads.push(result.session_read(requested.slot));
        }
        self.replication.finish_read(&mut origin, NOW);
        let head = self.cache.finish(context, &mut self.reads, &mut SeededRandom::new(1), NOW);
        self.session =
            FetchMetadata { session_id: head.session_id, ..self.session }.next_incremental();
        self.reads.len()
    }

    /// Opens a fetch session for follower 2, and fetches each empty partition for both followers.
    pub(crate) fn start_followers(&mut self) {
        let indexes = (0..).take(self.logs.len());
        let all = indexes.map(|partition| PartitionRequest { partition, params: fetch_params(0) });
        self.serve(&all.collect::<Vec<_>>());
        let origin = FetchOrigin::follower(18, 3, BROKER_EPOCH);
        for log in &mut self.logs {
            drop(self.replication.read(log, &origin, &fetch_params(0), NOW));
        }
    }
}
