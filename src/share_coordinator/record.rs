//! The records of `__share_group_state`: `ShareSnapshot` and `ShareUpdate`.

use alloc::sync::Arc;
use alloc::vec::Vec;
use thiserror::Error;

use super::batches;
use crate::codec::{
    Flexible, Malformed, Reader, TextTooLong, flexible_struct, put_tagged_field, put_uvarint,
    try_put_string,
};
use crate::journal::{Records, RecordsSize};
use crate::share_state::{ShareState, StateBatch};
use crate::time::Timestamp;
use crate::topic::{TopicId, TopicIdPartition};

/// The key types.
const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
/// The only version of both values.
const VERSION: i16 = 0;
const DELIVERY_COMPLETE_COUNT_TAG: u32 = 0;

flexible_struct!(StateBatch: first_offset, last_offset, delivery_state, delivery_count);

/// A share partition. Keys sort by topic first, so that those of a deleted topic are adjacent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) topic_id: TopicId,
    pub(super) group_id: Arc<str>,
    pub(super) partition: i32,
}

impl Key {
    pub(super) fn new(group_id: &Arc<str>, partition: TopicIdPartition) -> Self {
        let TopicIdPartition { topic_id, partition } = partition;
        Self { topic_id, group_id: Arc::clone(group_id), partition }
    }

    /// An upper bound on the size of a record with this key and this many batches.
    pub(super) fn record_size(&self, batches: usize) -> RecordsSize {
        const KEY_BYTES: usize = 24;
        const VALUE_BYTES: usize = 50;
        const BATCH_BYTES: usize = 20;
        RecordsSize::record(KEY_BYTES + self.group_id.len() + VALUE_BYTES + batches * BATCH_BYTES)
    }
}

/// The fields of a record. An update has no state epoch and no times; they are 0.
#[derive(Clone, Debug, Default)]
pub(super) struct Value {
    pub(super) snapshot_epoch: i32,
    pub(super) state: ShareState,
    pub(super) create_time: Timestamp,
    pub(super) write_time: Timestamp,
}

/// A record, whose batches are valid, sorted and disjoint.
#[derive(Debug)]
pub(super) enum Record {
    Snapshot(Value),
    Update(Value),
    Tombstone,
}

/// Why a stored record is skipped.
#[derive(Debug, Error)]
pub(super) enum RecordError {
    #[error("the record is malformed: {0:?}")]
    Malformed(Malformed),
    #[error("the value has the unknown version {0}")]
    Version(i16),
    #[error("an update has no value")]
    UpdateTombstone,
    #[error("a state batch has invalid offsets")]
    Batch,
}

impl From<Malformed> for RecordError {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed)
    }
}

impl Record {
    /// Decodes a record. Returns `None` for a key type of a later version of Kafka.
    pub(super) fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(Key, Self)>, RecordError> {
        let key = &mut Reader::new(key);
        let is_snapshot = match i16::read(key)? {
            SNAPSHOT => true,
            UPDATE => false,
            _ => return Ok(None),
        };
        let group_id = key.string("the group id")?.into();
        let topic_id = TopicId::from_bytes(key.array("the topic id")?);
        let key = Key { topic_id, group_id, partition: i32::read(key)? };
        let record = match (value, is_snapshot) {
            (Some(value), true) => Self::Snapshot(Value::decode(value, is_snapshot)?),
            (Some(value), false) => Self::Update(Value::decode(value, is_snapshot)?),
            (None, true) => Self::Tombstone,
            (None, false) => return Err(RecordError::UpdateTombstone),
        };
        Ok(Some((key, record)))
    }

    /// Adds the record to `records`, unless the group id does not fit into a key.
    pub(super) fn encode(&self, key: &Key, records: &mut Records) -> Result<(), TextTooLong> {
        let (key_type, value) = match self {
            Self::Snapshot(value) => (SNAPSHOT, Some(value)),
            Self::Update(value) => (UPDATE, Some(value)),
            Self::Tombstone => (SNAPSHOT, None),
        };
        let put_key = |out: &mut Vec<u8>| {
            key_type.put(out);
            try_put_string(Some(key.group_id.as_bytes()), "group id", out)?;
            out.extend_from_slice(key.topic_id.as_bytes());
            key.partition.put(out);
            Ok(())
        };
        records.put(put_key, |out| {
            Ok(value.map(|value| value.encode(key_type == SNAPSHOT, out)).is_some())
        })
    }
}

impl Value {
    fn decode(bytes: &[u8], is_snapshot: bool) -> Result<Self, RecordError> {
        let reader = &mut Reader::new(bytes);
        let version = i16::read(reader)?;
        if version != VERSION {
            return Err(RecordError::Version(version));
        }
        let mut value = Self { snapshot_epoch: i32::read(reader)?, ..Self::default() };
        let state = &mut value.state;
        if is_snapshot {
            state.state_epoch = i32::read(reader)?;
        }
        state.leader_epoch = i32::read(reader)?;
        state.start_offset = i64::read(reader)?;
        if is_snapshot {
            value.create_time = Timestamp::from_millis(i64::read(reader)?);
            value.write_time = Timestamp::from_millis(i64::read(reader)?);
        }
        let batches = Vec::<StateBatch>::read(reader)?;
        if !batches.iter().all(batches::is_range) {
            return Err(RecordError::Batch);
        }
        state.batches = batches::combine(&batches, state.start_offset);
        reader.tagged_fields(|tag, field| {
            if tag == DELIVERY_COMPLETE_COUNT_TAG {
                state.delivery_complete_count = i32::read(field)?;
            }
            Ok::<_, Malformed>(())
        })?;
        Ok(value)
    }

    fn encode(&self, is_snapshot: bool, out: &mut Vec<u8>) {
        let state = &self.state;
        VERSION.put(out);
        self.snapshot_epoch.put(out);
        if is_snapshot {
            state.state_epoch.put(out);
        }
        state.leader_epoch.put(out);
        state.start_offset.put(out);
        if is_snapshot {
            self.create_time.as_millis().put(out);
            self.write_time.as_millis().put(out);
        }
        state.batches.put(out);
        let count = state.delivery_complete_count;
        put_uvarint((count != -1).into(), out);
        if count != -1 {
            put_tagged_field(DELIVERY_COMPLETE_COUNT_TAG, &count.to_be_bytes(), out);
        }
    }
}
