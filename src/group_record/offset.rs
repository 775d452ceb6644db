//! The records of committed offsets.

use alloc::vec::Vec;

use super::error::GroupRecordError;
use crate::codec::{
    Reader, Text, TextTooLong, put_compact_bytes, put_compact_count, try_put_string,
};
use crate::time::Timestamp;
use crate::topic::TopicId;

/// The highest version of a value, and the first one with tagged fields.
pub(super) const FLEXIBLE_VERSION: i16 = 4;

/// The version of a value with an expire timestamp.
const EXPIRE_TIME_VERSION: i16 = 1;

/// The first version of a value with a leader epoch.
const LEADER_EPOCH_VERSION: i16 = 3;

/// The sentinel for no leader epoch.
const NO_LEADER_EPOCH: i32 = -1;

/// The sentinel for no expire timestamp.
const NO_TIMESTAMP: i64 = -1;

/// The key of a committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "the fields of Kafka's record keys")]
pub struct OffsetCommitKey<'a> {
    /// The group's id.
    pub group_id: Text<'a>,
    /// The topic's name.
    pub topic: Text<'a>,
    /// The partition's index.
    pub partition: i32,
}

impl<'a> OffsetCommitKey<'a> {
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, GroupRecordError> {
        Ok(Self {
            group_id: Text::read(reader, false, "group id")?,
            topic: Text::read(reader, false, "topic")?,
            partition: reader.int32("partition")?,
        })
    }

    /// Appends the key to `out`. After an error, `out` may contain a part of the key.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        out.extend_from_slice(&super::record::OFFSET_COMMIT.to_be_bytes());
        self.put(out)
    }

    /// Appends the key to `out`, without the record type.
    pub(super) fn put(&self, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        try_put_string(Some(self.group_id.as_bytes()), "a group id", out)?;
        try_put_string(Some(self.topic.as_bytes()), "a topic", out)?;
        out.extend_from_slice(&self.partition.to_be_bytes());
        Ok(())
    }
}

/// A group's committed offset for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of all versions")]
pub struct OffsetCommitValue<'a> {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last record that was read. Versions 3 and up have it.
    pub leader_epoch: Option<i32>,
    /// The metadata string that the consumer committed with the offset.
    pub metadata: Text<'a>,
    /// The commit timestamp, which the coordinator sets.
    pub commit_time: Timestamp,
    /// When the offset expires, regardless of the group's state. Only version 1 has this field.
    pub expire_time: Option<Timestamp>,
    /// The topic's id; zero if it is not known. Only version 4 has this field.
    pub topic_id: TopicId,
}

impl<'a> OffsetCommitValue<'a> {
    /// The version that Kafka writes: 1 if there is an expire timestamp, otherwise 4.
    pub const fn version(&self) -> i16 {
        if self.expire_time.is_some() { EXPIRE_TIME_VERSION } else { FLEXIBLE_VERSION }
    }

    /// Returns the partition index, offset and leader epoch, which differ between the records of
    /// one offset commit.
    pub(crate) const fn partition_fields(&self, partition: i32) -> PartitionFields {
        PartitionFields { partition, offset: self.offset, leader_epoch: self.leader_epoch }
    }

    /// Returns the value after a round trip through its [record version](Self::version): a value
    /// with an expire timestamp loses its leader epoch and topic id.
    #[must_use]
    pub const fn as_written(mut self) -> Self {
        if self.expire_time.is_some() {
            self.leader_epoch = None;
            self.topic_id = TopicId::ZERO;
        }
        self
    }

    /// Appends the value to `out` without the fields that this version lacks. `version` is clamped
    /// to `0..=4`.
    ///
    /// # Errors
    /// [`TextTooLong`], if the metadata string is too long for this version. Nothing was written.
    #[inline]
    pub fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        if version >= FLEXIBLE_VERSION {
            self.put_flexible(out);
            return Ok(());
        }
        self.put_non_flexible(version.max(0), out)
    }

    fn put_non_flexible(&self, version: i16, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        let start = out.len();
        out.extend_from_slice(&version.to_be_bytes());
        out.extend_from_slice(&self.offset.to_be_bytes());
        if version >= LEADER_EPOCH_VERSION {
            out.extend_from_slice(&self.leader_epoch.unwrap_or(NO_LEADER_EPOCH).to_be_bytes());
        }
        try_put_string(Some(self.metadata.as_bytes()), "metadata", out)
            .inspect_err(|_| out.truncate(start))?;
        out.extend_from_slice(&self.commit_time.as_millis().to_be_bytes());
        if version == EXPIRE_TIME_VERSION {
            let expire_timestamp = self.expire_time.map_or(NO_TIMESTAMP, Timestamp::as_millis);
            out.extend_from_slice(&expire_timestamp.to_be_bytes());
        }
        Ok(())
    }

    /// Writes version 4, which nearly all commits use, with few appends to `out`.
    fn put_flexible(&self, out: &mut Vec<u8>) {
        let mut before_metadata = [0; 14];
        before_metadata[..2].copy_from_slice(&FLEXIBLE_VERSION.to_be_bytes());
        before_metadata[2..10].copy_from_slice(&self.offset.to_be_bytes());
        before_metadata[10..]
            .copy_from_slice(&self.leader_epoch.unwrap_or(NO_LEADER_EPOCH).to_be_bytes());
        out.extend_from_slice(&before_metadata);
        match self.metadata.as_bytes() {
            // The common case.
            [] => put_compact_count(Some(0), out),
            metadata => put_compact_bytes(Some(metadata), out),
        }
        let mut after_metadata = [0; 27];
        after_metadata[..8].copy_from_slice(&self.commit_time.as_millis().to_be_bytes());
        if self.topic_id.is_zero() {
            // No tagged fields.
            return out.extend_from_slice(&after_metadata[..9]);
        }
        // One tagged field: tag 0, 16 bytes.
        after_metadata[8..11].copy_from_slice(&[1, 0, 16]);
        after_metadata[11..].copy_from_slice(self.topic_id.as_bytes());
        out.extend_from_slice(&after_metadata);
    }

    /// Decodes a value. `max_version` is 0 for the legacy record type.
    pub(super) fn read(bytes: &'a [u8], max_version: i16) -> Result<Self, GroupRecordError> {
        let mut reader = Reader::new(bytes);
        let reader = &mut reader;
        let version = super::read_version(reader, max_version)?;
        let offset = reader.int64("offset")?;
        let leader_epoch = if version >= LEADER_EPOCH_VERSION {
            reader.int32("leader epoch")?
        } else {
            NO_LEADER_EPOCH
        };
        let metadata = Text::read(reader, version == FLEXIBLE_VERSION, "metadata")?;
        let commit_time = Timestamp::from_millis(reader.int64("commit time")?);
        let expire_timestamp = if version == EXPIRE_TIME_VERSION {
            reader.int64("expiry time")?
        } else {
            NO_TIMESTAMP
        };
        let mut topic_id = TopicId::ZERO;
        if version == FLEXIBLE_VERSION {
            reader.tagged_fields(|tag, field| -> Result<(), GroupRecordError> {
                if tag == 0 {
                    topic_id = TopicId::from_bytes(field.array("topic id")?);
                }
                Ok(())
            })?;
        }
        Ok(Self {
            offset,
            leader_epoch: Some(leader_epoch).filter(|&epoch| epoch != NO_LEADER_EPOCH),
            metadata,
            commit_time,
            expire_time: (expire_timestamp != NO_TIMESTAMP)
                .then(|| Timestamp::from_millis(expire_timestamp)),
            topic_id,
        })
    }
}

/// The fields that differ between the records of one offset commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionFields {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<i32>,
}

impl PartitionFields {
    /// Overwrites these fields in an encoded record. `bytes` spans the last 4 bytes of the key and
    /// the first 14 bytes of the value. `version` is the version of the value.
    #[inline]
    pub(crate) fn overwrite(&self, version: i16, bytes: &mut [u8; 18]) {
        bytes[..4].copy_from_slice(&self.partition.to_be_bytes());
        bytes[6..14].copy_from_slice(&self.offset.to_be_bytes());
        if version >= LEADER_EPOCH_VERSION {
            bytes[14..]
                .copy_from_slice(&self.leader_epoch.unwrap_or(NO_LEADER_EPOCH).to_be_bytes());
        }
    }
}
