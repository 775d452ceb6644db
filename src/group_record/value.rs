//! The values of the metadata records of consumer groups and share groups.

use super::error::GroupRecordError;
use super::read_version;
use super::strict_reader::{StrictReader, put_version_and_epoch};
use crate::codec::{self, put_tagged_field, put_uvarint};
use alloc::vec::Vec;

/// The value of a consumer group's metadata record.
///
/// ```
/// use kafka_coordination::group_record::{ConsumerGroupMetadataValue, GroupRecordError};
///
/// let value = ConsumerGroupMetadataValue { epoch: 11, metadata_hash: 1 };
/// let mut bytes = Vec::new();
/// value.encode(&mut bytes);
/// assert_eq!(bytes, [0, 0, 0, 0, 0, 11, 1, 0, 8, 0, 0, 0, 0, 0, 0, 0, 1]);
/// assert_eq!(ConsumerGroupMetadataValue::decode(&bytes), Ok(value));
/// // A value that ends before its tagged fields.
/// assert_eq!(ConsumerGroupMetadataValue::decode(&bytes[..6]), Err(GroupRecordError::Truncated));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ConsumerGroupMetadataValue {
    /// The group epoch.
    pub epoch: i32,
    /// The metadata hash. 0 means none, and is not written.
    pub metadata_hash: i64,
}

impl ConsumerGroupMetadataValue {
    /// Appends the value's bytes to `out`, its version first.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_version_and_epoch(out, self.epoch);
        let hash = (self.metadata_hash != 0).then_some(self.metadata_hash.to_be_bytes());
        put_uvarint(u32::from(hash.is_some()), out);
        if let Some(hash) = hash {
            put_tagged_field(0, &hash, out);
        }
    }

    /// Reads a value, its version first.
    ///
    /// # Errors
    /// [`GroupRecordError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, GroupRecordError> {
        let mut reader = StrictReader(bytes);
        let mut value = Self { epoch: reader.version_and_epoch()?, metadata_hash: 0 };
        reader.tagged_fields(|tag, field| {
            if tag == 0 {
                value.metadata_hash = i64::from_be_bytes(field.array()?);
            }
            Ok(tag == 0)
        })?;
        reader.expect_end()?;
        Ok(value)
    }

    /// Decodes a value while a coordinator loads. Unlike `decode`, it is as lenient as Kafka.
    pub(super) fn read(bytes: &[u8]) -> Result<Self, GroupRecordError> {
        let mut reader = codec::Reader::new(bytes);
        read_version(&mut reader, 0)?;
        let mut value = Self { epoch: reader.int32("epoch")?, metadata_hash: 0 };
        reader.tagged_fields(|tag, field| -> Result<(), GroupRecordError> {
            if tag == 0 {
                value.metadata_hash = field.int64("metadata hash")?;
            }
            Ok(())
        })?;
        Ok(value)
    }
}

/// The value of a share group's metadata record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ShareGroupMetadataValue {
    /// The group epoch.
    pub epoch: i32,
    /// The metadata hash; 0 for none.
    pub metadata_hash: i64,
}

impl ShareGroupMetadataValue {
    /// Appends the value's bytes to `out`, its version first.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_version_and_epoch(out, self.epoch);
        out.extend_from_slice(&self.metadata_hash.to_be_bytes());
        put_uvarint(0, out);
    }

    /// Reads a value, its version first.
    ///
    /// # Errors
    /// [`GroupRecordError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, GroupRecordError> {
        let mut reader = StrictReader(bytes);
        let epoch = reader.version_and_epoch()?;
        let metadata_hash = i64::from_be_bytes(reader.array()?);
        reader.tagged_fields(|_, _| Ok(false))?;
        reader.expect_end()?;
        Ok(Self { epoch, metadata_hash })
    }
}
