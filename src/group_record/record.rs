//! Encoding and decoding of `__consumer_offsets` records, each a key with its value.

use alloc::vec::Vec;

use super::classic::GroupMetadataValue;
use super::consumer::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataValue,
};
use super::error::GroupRecordError;
use super::offset::{self, OffsetCommitKey, OffsetCommitValue};
use super::value::ConsumerGroupMetadataValue;
use crate::codec::{Reader, Text, TextTooLong, try_put_string};

/// The record types, which are the first field of a key.
const LEGACY_OFFSET_COMMIT: i16 = 0;
pub(super) const OFFSET_COMMIT: i16 = 1;
const GROUP_METADATA: i16 = 2;
const CONSUMER_GROUP_METADATA: i16 = 3;
const CONSUMER_GROUP_PARTITION_METADATA: i16 = 4;
const CONSUMER_GROUP_MEMBER_METADATA: i16 = 5;
const CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA: i16 = 6;
const CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER: i16 = 7;
const CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT: i16 = 8;
const SHARE_GROUP_METADATA: i16 = 11;
const CONSUMER_GROUP_REGULAR_EXPRESSION: i16 = 16;
const STREAMS_GROUP_METADATA: i16 = 17;

/// A record of `__consumer_offsets`, borrowed from its bytes or from the state that it stores.
///
/// A record without a value is a tombstone, which deletes its key. The names of variants and of
/// values are those of Kafka's message formats.
///
/// ```
/// use kafka_coordination::group_record::{GroupRecord, OffsetCommitKey, OffsetCommitValue};
/// use kafka_coordination::{Timestamp, TopicId};
///
/// let key = OffsetCommitKey { group_id: "billing".into(), topic: "orders".into(), partition: 3 };
/// let value = OffsetCommitValue {
///     offset: 42,
///     leader_epoch: Some(5),
///     metadata: "".into(),
///     commit_time: Timestamp::from_millis(1_700_000_000_000),
///     expire_time: None,
///     topic_id: TopicId::from_u128(1),
/// };
/// let record = GroupRecord::OffsetCommit { key, value: Some(value) };
/// let (mut key, mut value) = (Vec::new(), Vec::new());
/// record.encode_key(&mut key)?;
/// record.encode_value(&mut value)?;
/// assert_eq!(GroupRecord::decode(&key, Some(&value)), Ok(record));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupRecord<'a> {
    /// A committed offset.
    OffsetCommit {
        /// The group, topic and partition.
        key: OffsetCommitKey<'a>,
        /// The offset.
        value: Option<OffsetCommitValue<'a>>,
    },
    /// A committed offset as brokers before Kafka 0.9 wrote it. It is treated like `OffsetCommit`.
    LegacyOffsetCommit {
        /// The group, topic and partition.
        key: OffsetCommitKey<'a>,
        /// The offset.
        value: Option<OffsetCommitValue<'a>>,
    },
    /// A classic group.
    GroupMetadata {
        /// The group's id.
        group_id: Text<'a>,
        /// The group with its members.
        value: Option<GroupMetadataValue<'a>>,
    },
    /// The metadata of a consumer group.
    ConsumerGroupMetadata {
        /// The group's id.
        group_id: Text<'a>,
        /// The group epoch and the metadata hash.
        value: Option<ConsumerGroupMetadataValue>,
    },
    /// Kafka 4.0's subscription metadata, which the metadata hash replaced. Only the tombstone is
    /// written.
    ConsumerGroupPartitionMetadata {
        /// The group's id.
        group_id: Text<'a>,
        /// Whether the record has a value. The value itself is not decoded.
        is_present: bool,
    },
    /// A member of a consumer group.
    ConsumerGroupMemberMetadata {
        /// The group's id.
        group_id: Text<'a>,
        /// The member's id.
        member_id: Text<'a>,
        /// The member's metadata.
        value: Option<ConsumerGroupMemberMetadataValue<'a>>,
    },
    /// The metadata of a consumer group's target assignment.
    ConsumerGroupTargetAssignmentMetadata {
        /// The group's id.
        group_id: Text<'a>,
        /// The assignment epoch and timestamp.
        value: Option<ConsumerGroupTargetAssignmentMetadataValue>,
    },
    /// The target assignment of a member of a consumer group.
    ConsumerGroupTargetAssignmentMember {
        /// The group's id.
        group_id: Text<'a>,
        /// The member's id.
        member_id: Text<'a>,
        /// The member's target assignment.
        value: Option<ConsumerGroupTargetAssignmentMemberValue<'a>>,
    },
    /// The current assignment of a member of a consumer group.
    ConsumerGroupCurrentMemberAssignment {
        /// The group's id.
        group_id: Text<'a>,
        /// The member's id.
        member_id: Text<'a>,
        /// The member's current assignment.
        value: Option<ConsumerGroupCurrentMemberAssignmentValue<'a>>,
    },
    /// A regular expression of a consumer group.
    ConsumerGroupRegularExpression {
        /// The group's id.
        group_id: Text<'a>,
        /// The regex.
        regex: Text<'a>,
        /// The topics that the regex matches.
        value: Option<ConsumerGroupRegularExpressionValue<'a>>,
    },
    /// The metadata of a share group. Decode its value separately, with
    /// [`ShareGroupMetadataValue`](super::ShareGroupMetadataValue).
    ShareGroupMetadata {
        /// The group's id.
        group_id: Text<'a>,
        /// Whether the record has a value. `false` for a tombstone.
        is_present: bool,
    },
    /// The metadata of a streams group. Decode its value separately, with
    /// [`StreamsGroupMetadataValue`](super::StreamsGroupMetadataValue).
    StreamsGroupMetadata {
        /// The group's id.
        group_id: Text<'a>,
        /// Whether the record has a value. `false` for a tombstone.
        is_present: bool,
    },
}

impl<'a> GroupRecord<'a> {
    /// Reads a record. Nothing is allocated. O(bytes).
    ///
    /// As in Kafka, trailing bytes and unknown tagged fields are skipped.
    ///
    /// # Errors
    /// [`GroupRecordError`]; `KeyType` for the other records of share groups and of [streams
    /// groups](super::StreamsGroupRecord), and for record types of newer brokers. Deviation: a
    /// tagged field whose declared size is too small for its content is rejected, where Kafka reads
    /// on into the following bytes.
    pub fn decode(key: &'a [u8], value: Option<&'a [u8]>) -> Result<Self, GroupRecordError> {
        let mut reader = Reader::new(key);
        let key = &mut reader;
        let key_type = key.int16("type")?;
        if key_type == LEGACY_OFFSET_COMMIT || key_type == OFFSET_COMMIT {
            let is_legacy = key_type == LEGACY_OFFSET_COMMIT;
            let key = OffsetCommitKey::read(key)?;
            let max_version = if is_legacy { 0 } else { offset::FLEXIBLE_VERSION };
            let value =
                value.map(|value| OffsetCommitValue::read(value, max_version)).transpose()?;
            return Ok(if is_legacy {
                Self::LegacyOffsetCommit { key, value }
            } else {
                Self::OffsetCommit { key, value }
            });
        }
        let group_id = Text::read(key, false, "group id");
        let is_present = value.is_some();
        Ok(match key_type {
            GROUP_METADATA => Self::GroupMetadata {
                group_id: group_id?,
                value: value.map(GroupMetadataValue::read).transpose()?,
            },
            CONSUMER_GROUP_METADATA => Self::ConsumerGroupMetadata {
                group_id: group_id?,
                value: value.map(ConsumerGroupMetadataValue::read).transpose()?,
            },
            CONSUMER_GROUP_PARTITION_METADATA => {
                Self::ConsumerGroupPartitionMetadata { group_id: group_id?, is_present }
            }
            CONSUMER_GROUP_MEMBER_METADATA => Self::ConsumerGroupMemberMetadata {
                group_id: group_id?,
                member_id: Text::read(key, false, "member id")?,
                value: value.map(ConsumerGroupMemberMetadataValue::read).transpose()?,
            },
            CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA => {
                Self::ConsumerGroupTargetAssignmentMetadata {
                    group_id: group_id?,
                    value: value
                        .map(ConsumerGroupTargetAssignmentMetadataValue::read)
                        .transpose()?,
                }
            }
            CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER => Self::ConsumerGroupTargetAssignmentMember {
                group_id: group_id?,
                member_id: Text::read(key, false, "member id")?,
                value: value.map(ConsumerGroupTargetAssignmentMemberValue::read).transpose()?,
            },
            CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT => {
                Self::ConsumerGroupCurrentMemberAssignment {
                    group_id: group_id?,
                    member_id: Text::read(key, false, "member id")?,
                    value: value
                        .map(ConsumerGroupCurrentMemberAssignmentValue::read)
                        .transpose()?,
                }
            }
            CONSUMER_GROUP_REGULAR_EXPRESSION => Self::ConsumerGroupRegularExpression {
                group_id: group_id?,
                regex: Text::read(key, false, "regular expression")?,
                value: value.map(ConsumerGroupRegularExpressionValue::read).transpose()?,
            },
            SHARE_GROUP_METADATA => Self::ShareGroupMetadata { group_id: group_id?, is_present },
            STREAMS_GROUP_METADATA => {
                Self::StreamsGroupMetadata { group_id: group_id?, is_present }
            }
            key_type => return Err(GroupRecordError::KeyType { key_type }),
        })
    }

    /// The id of the record's group.
    pub const fn group_id(&self) -> Text<'a> {
        match self {
            Self::OffsetCommit { key, .. } | Self::LegacyOffsetCommit { key, .. } => key.group_id,
            Self::GroupMetadata { group_id, .. }
            | Self::ConsumerGroupMetadata { group_id, .. }
            | Self::ConsumerGroupPartitionMetadata { group_id, .. }
            | Self::ConsumerGroupMemberMetadata { group_id, .. }
            | Self::ConsumerGroupTargetAssignmentMetadata { group_id, .. }
            | Self::ConsumerGroupTargetAssignmentMember { group_id, .. }
            | Self::ConsumerGroupCurrentMemberAssignment { group_id, .. }
            | Self::ConsumerGroupRegularExpression { group_id, .. }
            | Self::ShareGroupMetadata { group_id, .. }
            | Self::StreamsGroupMetadata { group_id, .. } => *group_id,
        }
    }

    /// Appends the key to `out`. O(bytes).
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was written.
    pub fn encode_key(&self, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        let start = out.len();
        self.put_key(out).inspect_err(|_| out.truncate(start))
    }

    fn put_key(&self, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        let (key_type, key_suffix) = match self {
            Self::OffsetCommit { key, .. } => return key.encode(out),
            Self::LegacyOffsetCommit { key, .. } => {
                out.extend_from_slice(&LEGACY_OFFSET_COMMIT.to_be_bytes());
                return key.put(out);
            }
            Self::GroupMetadata { .. } => (GROUP_METADATA, None),
            Self::ConsumerGroupMetadata { .. } => (CONSUMER_GROUP_METADATA, None),
            Self::ConsumerGroupPartitionMetadata { .. } => {
                (CONSUMER_GROUP_PARTITION_METADATA, None)
            }
            Self::ConsumerGroupMemberMetadata { member_id, .. } => {
                (CONSUMER_GROUP_MEMBER_METADATA, Some((member_id, "a member id")))
            }
            Self::ConsumerGroupTargetAssignmentMetadata { .. } => {
                (CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA, None)
            }
            Self::ConsumerGroupTargetAssignmentMember { member_id, .. } => {
                (CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER, Some((member_id, "a member id")))
            }
            Self::ConsumerGroupCurrentMemberAssignment { member_id, .. } => {
                (CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT, Some((member_id, "a member id")))
            }
            Self::ConsumerGroupRegularExpression { regex, .. } => {
                (CONSUMER_GROUP_REGULAR_EXPRESSION, Some((regex, "a regular expression")))
            }
            Self::ShareGroupMetadata { .. } => (SHARE_GROUP_METADATA, None),
            Self::StreamsGroupMetadata { .. } => (STREAMS_GROUP_METADATA, None),
        };
        out.extend_from_slice(&key_type.to_be_bytes());
        try_put_string(Some(self.group_id().as_bytes()), "a group id", out)?;
        key_suffix.map_or(Ok(()), |(text, field)| try_put_string(Some(text.as_bytes()), field, out))
    }

    /// Appends the value to `out`, in the version that Kafka writes. Returns whether a value was
    /// written: `false` for a tombstone, and for the variants that only have `is_present`.
    /// O(bytes).
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was written.
    pub fn encode_value(&self, out: &mut Vec<u8>) -> Result<bool, TextTooLong> {
        let start = out.len();
        match self {
            Self::OffsetCommit { value: Some(value), .. } => value.encode(value.version(), out)?,
            Self::LegacyOffsetCommit { value: Some(value), .. } => value.encode(0, out)?,
            Self::GroupMetadata { value: Some(value), .. } => {
                value.encode(GroupMetadataValue::VERSION, out)?;
            }
            Self::ConsumerGroupMetadata { value: Some(value), .. } => value.encode(out),
            Self::ConsumerGroupMemberMetadata { value: Some(value), .. } => value.put(out),
            Self::ConsumerGroupTargetAssignmentMetadata { value: Some(value), .. } => {
                value.put(out);
            }
            Self::ConsumerGroupTargetAssignmentMember { value: Some(value), .. } => value.put(out),
            Self::ConsumerGroupCurrentMemberAssignment { value: Some(value), .. } => {
                value.put(out);
            }
            Self::ConsumerGroupRegularExpression { value: Some(value), .. } => value.put(out),
            _ => {}
        }
        Ok(out.len() > start)
    }
}
