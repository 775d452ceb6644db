//! The records of groups in `__consumer_offsets`.
//!
//! Keys and values are byte-compatible with Kafka's. A record without a value is a tombstone.
//! [`GroupRecord`] reads and writes all records of classic and consumer groups:
//!
//! | type | record | value |
//! | --- | --- | --- |
//! | 0, 1 | a committed offset | [`OffsetCommitValue`], versions 0 to 4 |
//! | 2 | a classic group with its members | [`GroupMetadataValue`], versions 0 to 4 |
//! | 3 | a consumer group's epoch and metadata hash | [`ConsumerGroupMetadataValue`] |
//! | 4 | the subscription metadata, which the hash in type 3 replaced | only tombstones are written |
//! | 5 | a member of a consumer group | [`ConsumerGroupMemberMetadataValue`] |
//! | 6 | the target assignment's epoch | [`ConsumerGroupTargetAssignmentMetadataValue`] |
//! | 7 | a member's target assignment | [`ConsumerGroupTargetAssignmentMemberValue`] |
//! | 8 | a member's current assignment | [`ConsumerGroupCurrentMemberAssignmentValue`] |
//! | 16 | the topics that a regular expression matches | [`ConsumerGroupRegularExpressionValue`] |
//!
//! Values are borrowed: [`Text`] and [`List`] point into the decoded bytes, or into the state that
//! is being encoded. A string that is not UTF-8 is kept as it is, so that a tombstone's key matches
//! the key of the record that it deletes. Deviation: Kafka decodes invalid UTF-8 as `U+FFFD`, so
//! two keys may collide.
//!
//! # Streams groups
//!
//! [`StreamsGroupRecord`] reads and writes the records of streams groups. Its values are owned.
//!
//! | type | record | value |
//! | --- | --- | --- |
//! | 17 | a streams group's epoch | [`StreamsGroupMetadataValue`] |
//! | 19 | a member | [`StreamsGroupMemberMetadataValue`] |
//! | 20 | the target assignment's epoch | [`StreamsGroupTargetAssignmentMetadataValue`] |
//! | 21 | a member's target assignment | [`StreamsGroupTargetAssignmentMemberValue`] |
//! | 22 | a member's current assignment | [`StreamsGroupCurrentMemberAssignmentValue`] |
//! | 23 | the topology | [`StreamsTopology`] |
//!
//! # Reading only the group epochs
//!
//! A broker that only tracks group epochs reads [`GroupRecordKey`], and then
//! [`ConsumerGroupMetadataValue`], [`ShareGroupMetadataValue`] or [`StreamsGroupMetadataValue`].
//! These decoders reject bytes that Kafka would not have written: trailing bytes, unordered or
//! duplicate tags, wrong tag sizes, and strings that are not UTF-8. Deviation: Kafka's reader
//! accepts such bytes if it can parse them.

mod classic;
mod consumer;
mod error;
mod key;
mod offset;
mod record;
mod streams;
mod strict_reader;
mod value;

pub use crate::codec::{Element, List, ListIter, Text, TextTooLong};
pub use classic::{GroupMetadataMember, GroupMetadataValue};
pub use consumer::{
    AssignedPartitions, ClassicMemberMetadata, ClassicProtocol,
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataValue,
};
pub use error::{GroupIdTooLong, GroupRecordError};
pub use key::{GroupRecordKey, GroupRecordType};
pub(crate) use offset::PartitionFields;
pub use offset::{OffsetCommitKey, OffsetCommitValue};
pub use record::GroupRecord;
pub use streams::{
    AssignmentConfig, CopartitionGroup, Endpoint, InternalTopic,
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataValue,
    StreamsGroupMetadataValue, StreamsGroupRecord, StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataValue, StreamsRecordValue, StreamsTopology, Subtopology,
    TaskIds,
};
pub use value::{ConsumerGroupMetadataValue, ShareGroupMetadataValue};

use alloc::vec::Vec;

use crate::codec::{Flexible, Reader};

/// Reads the version of a value, and checks that it is in `0..=max_version`.
fn read_version(reader: &mut Reader<'_>, max_version: i16) -> Result<i16, GroupRecordError> {
    let version = reader.int16("version")?;
    let is_known = (0..=max_version).contains(&version);
    if is_known { Ok(version) } else { Err(GroupRecordError::Version { version }) }
}

/// Reads a value whose only version is 0; `None` for a tombstone.
pub(crate) fn read_value<T: Flexible>(value: Option<&[u8]>) -> Result<Option<T>, GroupRecordError> {
    let Some(value) = value else { return Ok(None) };
    let mut reader = Reader::new(value);
    read_version(&mut reader, 0)?;
    Ok(Some(T::read(&mut reader)?))
}

/// Appends a value whose only version is 0.
pub(crate) fn put_value(value: &impl Flexible, out: &mut Vec<u8>) {
    0_i16.put(out);
    value.put(out);
}
