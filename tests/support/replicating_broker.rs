//! Broker 1, built on the crate's `broker` module, with one topic whose partitions have the
//! replicas 1, 2 and 3.

use crate::metadata_log;
use kafka_coordination::broker::{MetadataStep, PartitionLog, Replication, ReplicationEffect};
use kafka_coordination::fetch::{CacheConfig, ChangeTracking, FetchCache, FetchParams};
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::metadata::record::{
    MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use kafka_coordination::partition::ReplicationConfig;
use kafka_coordination::producer::ProducerConfig;
use kafka_coordination::{LeaderEpochs, Monotonic, TopicId, TopicPartition};

pub(crate) const TOPIC: TopicId = TopicId::from_u128(7);
pub(crate) const BROKER_EPOCH: i64 = 1;
pub(crate) const NOW: Monotonic = Monotonic::from_millis(0);

pub(crate) struct Broker {
    pub(crate) replication: Replication,
    /// The logs, by partition index.
    pub(crate) logs: Vec<PartitionLog>,
    pub(crate) loader: MetadataLoader,
    pub(crate) cache: FetchCache,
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
}
