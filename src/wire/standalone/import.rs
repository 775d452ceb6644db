//! The conversion of logs in Kafka's format to the objects of a broker.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use bytes::Bytes;

use super::checkpoint::Encoder;
use super::config::as_pairs;
use super::format::{Damage, Kind, LogKey, Object, Run, TopicChange, WriteContent, WriteHeader};
use super::logs::Logs;
use super::{BrokerConfig, BrokerError};
use crate::broker::WriteQueue;
use crate::codec::{RecordBatch, RecordBatchError};
use crate::log::TopicConfig;
use crate::time::Timestamp;
use crate::topic::{TopicId, TopicPartition};

/// A write ends with the first batch that takes it beyond this size.
const WRITE_BYTES: usize = 1 << 20;

/// Converts the logs of another single broker to the objects of a [`Broker`](super::Broker).
///
/// Add each topic, and then the batches of its partitions. Add those of the partitions 0 of
/// `__consumer_offsets` and `__transaction_state` too. Then store the [objects](Self::finish) in an empty
/// storage, before the broker starts. A broker with several partitions of these two cannot be imported.
///
/// ```
/// use kafka_coordination::producer::{BatchHeader, encode_records};
/// use kafka_coordination::wire::standalone::Import;
/// use kafka_coordination::{Timestamp, TopicId, TopicPartition};
///
/// let now = Timestamp::from_millis(1_700_000_000_000);
/// let file = encode_records(BatchHeader::new(now), [(&b"key"[..], None)])?;
///
/// let mut import = Import::new("my-cluster", 1_000, now);
/// import.add_topic("orders", TopicId::from_u128(7), 1, [("retention.ms", "60000")])?;
/// let incomplete = import.add_batches(&TopicPartition::new("orders", 0), &file)?;
/// assert!(incomplete.is_empty());
/// assert!(import.finish()?.iter().any(|(name, _)| name.starts_with("journal/")));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Import {
    logs: Logs,
    objects: Vec<(Object, Bytes)>,
    now: Timestamp,
    /// A call that fails may have added a part of its input, so no objects must come of it.
    error: Option<BrokerError>,
}

impl Import {
    /// Begins an import. No producer id from `next_producer_id` on may have been issued. Retention by time
    /// takes `now` for the time at which each batch was written. Like any new store, the result
    /// [compacts](super#compaction) the topics that have that policy.
    pub fn new(cluster_id: &str, next_producer_id: i64, now: Timestamp) -> Self {
        let mut logs = Logs::new(&BrokerConfig::new("", 0));
        logs.cluster_id = cluster_id.into();
        logs.upgrade_time = Some(now);
        logs.compacts = true;
        // The ids of the next epoch begin at this one times 2^32.
        logs.epoch = i32::try_from(next_producer_id >> 32).unwrap_or(0).max(0).saturating_add(1);
        Self { logs, objects: Vec::new(), now, error: None }
    }

    /// Adds a topic, with the names and values of its configs.
    ///
    /// # Errors
    /// [`BrokerError::Damaged`], if any of these is invalid. Then [`finish`](Self::finish) fails too.
    pub fn add_topic<'a>(
        &mut self,
        name: &str,
        id: TopicId,
        partitions: i32,
        configs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<(), BrokerError> {
        let configs =
            configs.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let checked = TopicConfig::new(as_pairs(&configs), |_| None).map_err(Damage::from);
        let change = TopicChange::Create { id, name: name.into(), partitions, configs };
        let applied = checked.and_then(|_| self.logs.apply(change));
        applied.map(drop).map_err(|damage| self.fail(damage.of(&name)))
    }

    /// Adds the next record batches of a partition, and keeps a copy in memory. Those of a topic begin at
    /// offset 0 and have no gaps, and those of a coordinator may be compacted. O(bytes).
    ///
    /// Returns the bytes after the last whole batch. They are a torn write, or begin with a damaged length.
    ///
    /// # Errors
    /// [`BrokerError::Damaged`], for an unknown partition, or a batch that is damaged or out of order. Then
    /// [`finish`](Self::finish) fails too.
    pub fn add_batches<'a>(
        &mut self,
        partition: &TopicPartition,
        bytes: &'a [u8],
    ) -> Result<&'a [u8], BrokerError> {
        self.try_add_batches(partition, bytes).map_err(|damage| self.fail(damage.of(partition)))
    }

    fn fail(&mut self, error: BrokerError) -> BrokerError {
        self.error.get_or_insert_with(|| error.clone());
        error
    }

    fn try_add_batches<'a>(
        &mut self,
        partition: &TopicPartition,
        mut bytes: &'a [u8],
    ) -> Result<&'a [u8], Damage> {
        let key = self.logs.key_of(partition).filter(|key| self.logs.log(*key).is_some());
        let key = key.ok_or("there is no such partition")?;
        loop {
            let batches = take_batches(&mut bytes)?;
            if batches.is_empty() {
                return Ok(bytes);
            }
            for batch in &batches {
                // A partition's epochs must never fall.
                self.logs.epoch = self.logs.epoch.max(batch.header().partition_leader_epoch);
            }
            if let LogKey::Partition(_) = key {
                self.add_write(key, &batches)?;
            } else if let Some(log) = self.logs.log(key) {
                batches.iter().try_for_each(|batch| log.replay(batch, self.now))?;
            }
        }
    }

    fn add_write(&mut self, log: LogKey, batches: &[RecordBatch<'_>]) -> Result<(), Damage> {
        let number = self.logs.next_write;
        let base_offset = batches.first().map_or(0, |batch| batch.header().base_offset);
        let runs = [Run { log, base_offset, batches: batches.len() }].into();
        let content = WriteContent::Batches { runs, changes: Vec::new() };
        let time = self.now.as_millis();
        // No replay accepts the epoch 0: only the checkpoint has the topics and the coordinators.
        let mut object =
            WriteHeader { epoch: 0, first_unstored: number, time, content }.encode(number, 0);
        for batch in batches {
            let position = object.len();
            object.extend_from_slice(batch.bytes());
            self.logs.replay_batch(log, batch, position..object.len(), time, self.now)?;
        }
        self.logs.end_write(object.len());
        self.objects.push((Object(Kind::Write, number), object.into()));
        Ok(())
    }

    /// Returns the objects with their names. The last is the checkpoint: store it after the others.
    ///
    /// # Errors
    /// The first error of the other calls, or [`BrokerError::Damaged`] if the checkpoint exceeds 2 GiB.
    pub fn finish(mut self) -> Result<Vec<(String, Bytes)>, BrokerError> {
        self.error.take().map_or(Ok(()), Err)?;
        for log in [&mut self.logs.groups, &mut self.logs.transactions] {
            // This accepts the gaps that compaction has left.
            let opened = WriteQueue::new(1).open_compacted(log, 0);
            opened.map_err(|error| Damage::from(error).of(log.partition()))?;
        }
        // With this gap, a load that cannot use the checkpoint fails, even if there is no write.
        self.logs.next_write += 1;
        let object = Object(Kind::Checkpoint, self.logs.next_write);
        let parts = self.logs.take_parts(1, &mut 0);
        self.objects.extend(parts.iter().map(|part| (part.object, part.encode())));
        let mut encoder = Encoder::new(&self.logs);
        while !encoder.step(&mut self.logs).map_err(|error| Damage::from(error).of(&object))? {}
        let too_large = |_| Damage::from("it is larger than 2 GiB").of(&object);
        let buffers = encoder.finish(&self.logs).map_err(too_large)?.step(usize::MAX);
        self.objects.extend(buffers.map(|it| (object, it.concat().into())));
        Ok(self.objects.into_iter().map(|(object, bytes)| (object.to_string(), bytes)).collect())
    }
}

/// Splits off the batches for one write. There are none at the end.
fn take_batches<'a>(bytes: &mut &'a [u8]) -> Result<Vec<RecordBatch<'a>>, RecordBatchError> {
    let mut batches = Vec::new();
    let start_len = bytes.len();
    while start_len - bytes.len() < WRITE_BYTES {
        let (batch, rest) = match RecordBatch::read_first(bytes) {
            Err(RecordBatchError::Incomplete { .. }) => break,
            result => result?,
        };
        batches.push(batch);
        *bytes = rest;
    }
    Ok(batches)
}
