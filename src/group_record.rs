//! The records of groups: what the log `__consumer_offsets` holds.
//!
//! Keys and values are Kafka's, byte for byte. A record without a value is a tombstone.
//! [`GroupRecord`] reads and writes all that classic and consumer groups keep there:
//!
//! | type | record | value |
//! | --- | --- | --- |
//! | 0, 1 | a committed offset | [`OffsetCommitValue`], versions 0 to 4 |
//! | 2 | a classic group with its members | [`GroupMetadataValue`], versions 0 to 4 |
//! | 3 | a consumer group's epoch | [`ConsumerGroupMetadataValue`] |
//! | 4 | what the hash in type 3 has replaced | only tombstones are written |
//! | 5 | a member of a consumer group | [`ConsumerGroupMemberMetadataValue`] |
//! | 6 | the epoch of an assignment | [`ConsumerGroupTargetAssignmentMetadataValue`] |
//! | 7 | a member's part of it | [`ConsumerGroupTargetAssignmentMemberValue`] |
//! | 8 | what a member has | [`ConsumerGroupCurrentMemberAssignmentValue`] |
//! | 16 | the topics that a regular expression matches | [`ConsumerGroupRegularExpressionValue`] |
//!
//! Values borrow: [`Text`] and [`List`] point into the bytes that were read, or into the state that
//! is to be written. A string that is not UTF-8 stays as it is, so that a tombstone meets the record
//! that it is for. Deviation: Kafka reads it as `U+FFFD`, and two keys may become one.
//!
//! # Streams groups
//!
//! [`StreamsGroupRecord`] reads and writes their records. Its values are owned.
//!
//! | type | record | value |
//! | --- | --- | --- |
//! | 17 | a streams group's epoch | [`StreamsGroupMetadataValue`] |
//! | 19 | a member | [`StreamsGroupMemberMetadataValue`] |
//! | 20 | the epoch of an assignment | [`StreamsGroupTargetAssignmentMetadataValue`] |
//! | 21 | a member's part of it | [`StreamsGroupTargetAssignmentMemberValue`] |
//! | 22 | what a member has | [`StreamsGroupCurrentMemberAssignmentValue`] |
//! | 23 | the topology | [`StreamsTopology`] |
//!
//! # Epochs alone
//!
//! A host that only watches the epochs of groups reads [`GroupRecordKey`], and then
//! [`ConsumerGroupMetadataValue`], [`ShareGroupMetadataValue`] or [`StreamsGroupMetadataValue`].
//! These refuse bytes that Kafka would not have written (behind the end, tags out of order or
//! twice, sizes that do not fit, strings that are not UTF-8). Deviation: Kafka's reader takes those
//! that it can make sense of.

mod classic;
mod consumer;
mod error;
mod format;
mod key;
mod offset;
mod record;
mod streams;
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
pub(crate) use offset::OffsetNumbers;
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

use crate::codec::Reader;

/// The version of a value, from 0 to `highest`.
fn read_version(reader: &mut Reader<'_>, highest: i16) -> Result<i16, GroupRecordError> {
    let version = reader.int16("version")?;
    let is_known = (0..=highest).contains(&version);
    if is_known { Ok(version) } else { Err(GroupRecordError::Version { version }) }
}
