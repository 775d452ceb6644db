//! The conversion of logs in Kafka's format to the objects of a broker.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use bytes::Bytes;

use super::checkpoint::{Encoder, take_parts};
use super::format::{Damage, Kind, LogKey, Object, Run, TopicChange, WriteContent, WriteHeader};
use super::logs::Logs;
use super::{BrokerConfig, BrokerError};
use crate::broker::WriteQueue;
use crate::codec::{RecordBatch, RecordBatchError};
use crate::time::Timestamp;
use crate::topic::{TopicId, TopicIdPartition, TopicName, TopicPartition};

/// A write ends with the first batch that takes it beyond this size.
const WRITE_BYTES: usize = 1 << 20;

/// Converts the data of another single broker to the objects of a [`Broker`](super::Broker), by their
/// names. Store all of them in an empty storage before the broker starts. O(bytes), all in memory.
///
/// `topics` has the name, id and partition count of each topic. No producer id from `next_producer_id` on
/// may have been issued. `read` returns all record batches of a partition, in order, and is also called for
/// the partition 0 of `__consumer_offsets` and of `__transaction_state`. Only these two may be compacted,
/// and the others start at offset 0. A last batch that is incomplete is left out, as a torn write.
///
/// # Errors
/// The first error of `read`, or [`BrokerError::Damaged`] with the name of a topic or partition.
pub fn import<E: From<BrokerError>>(
    cluster_id: &str,
    topics: &[(TopicName, TopicId, i32)],
    next_producer_id: i64,
    now: Timestamp,
    mut read: impl FnMut(&TopicPartition) -> Result<Vec<u8>, E>,
) -> Result<Vec<(String, Bytes)>, E> {
    let mut import =
        Import { logs: Logs::new(&BrokerConfig::new("", 0)), objects: Vec::new(), now };
    import.logs.cluster_id = cluster_id.into();
    // The ids of the next epoch begin at this one times 2^32.
    import.logs.epoch = i32::try_from(next_producer_id.max(0) >> 32).unwrap_or(0).saturating_add(1);
    let mut keys = Vec::from([LogKey::Groups, LogKey::Transactions]);
    for &(ref name, id, partitions) in topics {
        let change =
            TopicChange::Create { id, name: name.clone(), partitions, configs: BTreeMap::new() };
        import.logs.apply(change).map_err(|damage| damage.of(name))?;
        keys.extend(
            (0..partitions).map(|index| LogKey::Partition(TopicIdPartition::new(id, index))),
        );
    }
    for key in keys {
        let Some(partition) = import.logs.log(key).map(|it| it.partition().clone()) else {
            continue;
        };
        import.add_log(key, &read(&partition)?).map_err(|damage| damage.of(&partition))?;
    }
    Ok(import.finish()?)
}

struct Import {
    logs: Logs,
    objects: Vec<(Object, Bytes)>,
    now: Timestamp,
}

impl Import {
    fn add_log(&mut self, key: LogKey, mut bytes: &[u8]) -> Result<(), Damage> {
        loop {
            let batches = take_batches(&mut bytes)?;
            if batches.is_empty() {
                break;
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
        if let Some(log) = self.logs.log(key) {
            // This accepts the gaps that compaction has left.
            WriteQueue::new(1).open_compacted(log, 0)?;
        }
        Ok(())
    }

    fn add_write(&mut self, log: LogKey, batches: &[RecordBatch<'_>]) -> Result<(), Damage> {
        let number = self.logs.next_write;
        let base_offset = batches.first().map_or(0, |batch| batch.header().base_offset);
        let runs = [Run { log, base_offset, batches: batches.len() }].into();
        let content = WriteContent::Batches { runs, changes: Vec::new() };
        // No replay accepts the epoch 0: only the checkpoint has the topics and the coordinators.
        let mut object = WriteHeader { epoch: 0, first_unstored: number, content }.encode(number);
        for batch in batches {
            let position = object.len();
            object.extend_from_slice(batch.bytes());
            self.logs.replay_batch(log, batch, position..object.len(), self.now)?;
        }
        self.objects.push((Object(Kind::Write, number), object.into()));
        self.logs.end_write();
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<(String, Bytes)>, BrokerError> {
        // With this gap, a load that cannot use the checkpoint fails, even if there is no write.
        self.logs.next_write += 1;
        let object = Object(Kind::Checkpoint, self.logs.next_write);
        self.objects.extend(take_parts(&mut self.logs, 1, &mut 0));
        let mut encoder = Encoder::new(&self.logs);
        while !encoder.step(&self.logs).map_err(|error| Damage::from(error).of(&object))? {}
        self.objects.push((object, encoder.finish(&self.logs)));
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
