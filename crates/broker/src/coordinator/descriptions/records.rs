//! The records of the topic of topology descriptions, and the index of one partition.
//!
//! | key | value |
//! | --- | --- |
//! | `group:` and a group id | version (`int16`, 0), topology epoch (`int32`), the description as `StreamsGroupDescribe` encodes it; or a tombstone |
//! | `coordinator` | version (`int16`, 0), topic id of `__consumer_offsets` (`uuid`), leader epoch (`int32`), write id (`uint64`) |
//!
//! Each batch has the producer id [`PRODUCER_ID`], and ends with a `coordinator` record. Batches of
//! other producers and records with other keys are ignored.

use crate::coordinator::plugin::{MAX_DESCRIPTION_BYTES, check_capacity, stored_size};
use crate::records::{Codec, invalid};
use kafka_coordination::group::streams::TopologyDescription;
use kafka_coordination::producer::{
    BatchHeader, RecordBatch, RecordBatchError, encode_records, increment, last_sequence,
};
use kafka_coordination::topology::TopologyEpoch;
use kafka_coordination::{Timestamp, TopicId};
use std::collections::BTreeMap;
use std::io;
use tracing::warn;

/// The producer id of all coordinators. The controller allocates producer ids from 0 upwards, and
/// never gets this far.
pub(super) const PRODUCER_ID: i64 = 1 << 62;

const GROUP_PREFIX: &[u8] = b"group:";
const FENCE_KEY: &[u8] = b"coordinator";
const VERSION: [u8; 2] = [0, 0];

/// The value of a `coordinator` record, which names the coordinator that wrote the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fence {
    /// Leader epochs start again at 0 if `__consumer_offsets` is deleted and recreated.
    pub(super) offsets_topic_id: TopicId,
    pub(super) leader_epoch: i32,
    /// Differs for each batch.
    pub(super) write_id: u64,
}

impl Fence {
    /// Whether this is from a later coordinator than `other`.
    pub(super) fn supersedes(self, other: Self) -> bool {
        self.offsets_topic_id == other.offsets_topic_id && self.leader_epoch > other.leader_epoch
    }

    fn encode(self) -> Vec<u8> {
        let (epoch, write_id) = (self.leader_epoch.to_be_bytes(), self.write_id.to_be_bytes());
        [&VERSION[..], self.offsets_topic_id.as_bytes(), &epoch, &write_id].concat()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (topic_id, rest) = value.strip_prefix(&VERSION)?.split_first_chunk()?;
        let (epoch, rest) = rest.split_first_chunk()?;
        Some(Self {
            offsets_topic_id: TopicId::from_bytes(*topic_id),
            leader_epoch: i32::from_be_bytes(*epoch),
            write_id: u64::from_be_bytes(*rest.first_chunk()?),
        })
    }
}

/// A record that stores or deletes a group's description.
#[derive(Debug)]
pub(super) struct GroupRecord {
    pub(super) group_id: Box<str>,
    /// The topology epoch and the encoded description; `None` for a tombstone.
    pub(super) value: Option<(TopologyEpoch, Vec<u8>)>,
}

impl GroupRecord {
    /// The size that counts against the limits. It is above the encoded size of a batch with this
    /// record.
    pub(super) fn size(&self) -> usize {
        stored_size(&self.group_id, self.value.as_ref().map_or(&[], |(_, bytes)| bytes))
    }
}

/// Splits a value into the topology epoch and the encoded description.
fn decode_value(value: &[u8]) -> Option<(TopologyEpoch, &[u8])> {
    let (epoch, description) = value.strip_prefix(&VERSION)?.split_first_chunk()?;
    Some((TopologyEpoch::new(i32::from_be_bytes(*epoch))?, description))
}

/// The position of a group's description.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) offset: i64,
    pub(super) epoch: TopologyEpoch,
    size: usize,
}

/// The state of a partition up to an offset. The descriptions themselves stay in the log.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) next_offset: i64,
    pub(super) groups: BTreeMap<Box<str>, Entry>,
    /// The size of all descriptions.
    pub(super) bytes: usize,
    /// The fence of the last batch.
    pub(super) fence: Option<Fence>,
    next_sequence: i32,
}

impl Index {
    pub(super) fn starting_at(next_offset: i64) -> Self {
        Self { next_offset, ..Self::default() }
    }

    /// The size of a group's description, or 0.
    pub(super) fn size_of(&self, group_id: &str) -> usize {
        self.groups.get(group_id).map_or(0, |entry| entry.size)
    }

    /// Encodes a batch that the leader appends only if no coordinator has written since
    /// `next_offset`.
    pub(super) fn next_batch<'a>(
        &self,
        records: impl Iterator<Item = &'a GroupRecord>,
        fence: Fence,
        timestamp: Timestamp,
    ) -> Result<Vec<u8>, RecordBatchError> {
        let records = records.map(|GroupRecord { group_id, value }| {
            let value = value.as_ref().map(|(epoch, description)| {
                [&VERSION[..], &epoch.get().to_be_bytes(), description].concat()
            });
            ([GROUP_PREFIX, group_id.as_bytes()].concat(), value)
        });
        let records: Vec<_> = records.chain([(FENCE_KEY.into(), Some(fence.encode()))]).collect();
        let header = BatchHeader {
            producer_id: PRODUCER_ID,
            producer_epoch: 0,
            base_sequence: self.next_sequence,
            ..BatchHeader::new(timestamp)
        };
        encode_records(header, records.iter().map(|(key, value)| (&key[..], value.as_deref())))
    }

    /// Applies the batches of a fetch at `next_offset`. Corrupt records are skipped.
    pub(super) fn replay(&mut self, mut batches: &[u8]) -> Result<(), RecordBatchError> {
        loop {
            let (batch, rest) = match RecordBatch::read_first(batches) {
                Err(RecordBatchError::Incomplete { .. }) => return Ok(()),
                result => result?,
            };
            let header = batch.header();
            if header.producer_id == PRODUCER_ID {
                let last = last_sequence(header.base_sequence, header.last_offset_delta);
                self.next_sequence = increment(last, 1);
                let applied = for_each_record(&batch, |offset, key, value| {
                    self.apply(offset, key, value);
                });
                if let Err(error) = applied {
                    warn!(offset = header.base_offset, "topology descriptions skipped: {error}");
                }
            }
            self.next_offset = self.next_offset.max(header.last_offset().saturating_add(1));
            batches = rest;
        }
    }

    fn apply(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) {
        if key == FENCE_KEY {
            self.fence = value.and_then(Fence::decode).or(self.fence);
        }
        let Some(Ok(group_id)) = key.strip_prefix(GROUP_PREFIX).map(str::from_utf8) else { return };
        self.bytes -= self.groups.remove(group_id).map_or(0, |entry| entry.size);
        if let Some((epoch, description)) = value.and_then(decode_value) {
            let size = stored_size(group_id, description);
            // No coordinator writes beyond the limits, so this drops only forged records.
            if check_capacity(size, self.bytes).is_ok() {
                self.bytes += size;
                self.groups.insert(group_id.into(), Entry { offset, epoch, size });
            }
        }
    }
}

/// Decodes the description at `offset` from the batches of a fetch at that offset. Returns `None`
/// if the record is corrupt, or if compaction has removed it in favor of another producer's record.
pub(super) fn description_at(batches: &[u8], offset: i64) -> Option<TopologyDescription> {
    let ((batch, _), mut description) = (RecordBatch::read_first(batches).ok()?, None);
    let read = for_each_record(&batch, |record_offset, _, value| {
        if record_offset == offset {
            let value = value.and_then(decode_value);
            description = value.and_then(|(_, bytes)| TopologyDescription::from_bytes(bytes));
        }
    });
    read.ok().and(description)
}

/// Calls `on_record` with the offset, key and value of each record.
fn for_each_record(
    batch: &RecordBatch<'_>,
    mut on_record: impl FnMut(i64, &[u8], Option<&[u8]>),
) -> io::Result<()> {
    batch.check_checksum().map_err(invalid)?;
    let header = batch.header();
    // The leader compresses the batches if the topic's `compression.type` was changed.
    let uncompressed = Codec(MAX_DESCRIPTION_BYTES).uncompressed(batch)?;
    let records = RecordBatch::read(&uncompressed).and_then(|batch| batch.records());
    for record in records.map_err(invalid)? {
        let record = record.map_err(invalid)?;
        let offset = header.base_offset.saturating_add(record.offset_delta.into());
        on_record(offset, record.key.unwrap_or_default(), record.value);
    }
    Ok(())
}
