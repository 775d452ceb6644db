//! The keys of group metadata records.

use super::error::{GroupIdTooLong, GroupRecordError};
use super::strict_reader::StrictReader;
use alloc::vec::Vec;

/// The type of a group metadata record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum GroupRecordType {
    /// `ConsumerGroupMetadata`: the value is a
    /// [`ConsumerGroupMetadataValue`](super::ConsumerGroupMetadataValue).
    ConsumerGroupMetadata,
    /// `ConsumerGroupPartitionMetadata`, Kafka 4.0's subscription metadata, which the metadata hash
    /// replaced. Only tombstones are written.
    ConsumerGroupPartitionMetadata,
    /// `ShareGroupMetadata`: the value is a
    /// [`ShareGroupMetadataValue`](super::ShareGroupMetadataValue).
    ShareGroupMetadata,
    /// `StreamsGroupMetadata`: the value is a
    /// [`StreamsGroupMetadataValue`](super::StreamsGroupMetadataValue).
    StreamsGroupMetadata,
}

impl GroupRecordType {
    const fn key_type(self) -> i16 {
        match self {
            Self::ConsumerGroupMetadata => 3,
            Self::ConsumerGroupPartitionMetadata => 4,
            Self::ShareGroupMetadata => 11,
            Self::StreamsGroupMetadata => 17,
        }
    }
}

/// The key of a group metadata record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the fields of Kafka's record keys")]
pub struct GroupRecordKey<'a> {
    /// The record's type.
    pub record_type: GroupRecordType,
    /// The group's id.
    pub group_id: &'a str,
}

impl<'a> GroupRecordKey<'a> {
    /// Appends the key's bytes to `out`.
    ///
    /// # Errors
    /// [`GroupIdTooLong`].
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), GroupIdTooLong> {
        let bytes = self.group_id.len();
        let length = i16::try_from(bytes).map_err(|_| GroupIdTooLong { bytes })?;
        out.extend_from_slice(&self.record_type.key_type().to_be_bytes());
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(self.group_id.as_bytes());
        Ok(())
    }

    /// Reads a key.
    ///
    /// # Errors
    /// [`GroupRecordError`]; `KeyType` for any other record type of `__consumer_offsets`.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, GroupRecordError> {
        let mut reader = StrictReader(bytes);
        let record_type = match i16::from_be_bytes(reader.array()?) {
            3 => GroupRecordType::ConsumerGroupMetadata,
            4 => GroupRecordType::ConsumerGroupPartitionMetadata,
            11 => GroupRecordType::ShareGroupMetadata,
            17 => GroupRecordType::StreamsGroupMetadata,
            key_type => return Err(GroupRecordError::KeyType { key_type }),
        };
        let length = i16::from_be_bytes(reader.array()?);
        let length = usize::try_from(length).map_err(|_| GroupRecordError::Length)?;
        let group_id = reader.string(length)?;
        reader.expect_end()?;
        Ok(Self { record_type, group_id })
    }
}
