//! Encoding and decoding of the records of streams groups, each a key with its value.

use alloc::vec::Vec;

use super::StreamsGroupMetadataValue;
use super::member::{
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataValue,
    StreamsGroupTargetAssignmentMemberValue,
};
use super::topology::StreamsTopology;
use crate::codec::{Flexible, Reader, Text, TextTooLong, try_put_string};
use crate::group_record::{
    ConsumerGroupTargetAssignmentMetadataValue, GroupRecordError, put_value, read_value,
};

/// The record types, which are the first field of a key.
const METADATA: i16 = 17;
const MEMBER_METADATA: i16 = 19;
const TARGET_ASSIGNMENT_METADATA: i16 = 20;
const TARGET_ASSIGNMENT_MEMBER: i16 = 21;
const CURRENT_MEMBER_ASSIGNMENT: i16 = 22;
const TOPOLOGY: i16 = 23;

/// The metadata of a streams group's target assignment. The format is the same as for a consumer
/// group.
pub type StreamsGroupTargetAssignmentMetadataValue = ConsumerGroupTargetAssignmentMetadataValue;

/// A record of a streams group (KIP-1071). The key is borrowed, and the value is owned.
///
/// ```
/// use kafka_coordination::group_record::{StreamsGroupRecord, StreamsRecordValue, StreamsTopology};
///
/// let value = StreamsRecordValue::Topology(Some(StreamsTopology::default()));
/// let record = StreamsGroupRecord { group_id: "words", value };
/// let (mut key, mut value) = (Vec::new(), Vec::new());
/// record.encode_key(&mut key)?;
/// assert!(record.encode_value(&mut value));
/// assert_eq!(key, b"\0\x17\0\x05words");
/// assert_eq!(StreamsGroupRecord::decode(&key, Some(&value)), Ok(record));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "every record key starts with the group id")]
pub struct StreamsGroupRecord<'a> {
    /// The group's id.
    pub group_id: &'a str,
    /// The type of the record, the rest of its key, and its value.
    pub value: StreamsRecordValue<'a>,
}

/// The type and value of a streams group record. `None` is a tombstone. The variants for a member
/// also contain the member id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamsRecordValue<'a> {
    /// The group's metadata, including the group epoch.
    Metadata(Option<StreamsGroupMetadataValue>),
    /// The group's topology.
    Topology(Option<StreamsTopology>),
    /// The epoch of the target assignment.
    TargetAssignmentMetadata(Option<StreamsGroupTargetAssignmentMetadataValue>),
    /// A member's metadata.
    MemberMetadata(&'a str, Option<StreamsGroupMemberMetadataValue>),
    /// A member's target assignment.
    TargetAssignmentMember(&'a str, Option<StreamsGroupTargetAssignmentMemberValue>),
    /// A member's current assignment.
    CurrentMemberAssignment(&'a str, Option<StreamsGroupCurrentMemberAssignmentValue>),
}

impl<'a> StreamsGroupRecord<'a> {
    /// Reads a record. O(bytes), in time and in memory.
    ///
    /// As in Kafka, trailing bytes and unknown tagged fields are skipped, and invalid UTF-8 in a
    /// value's strings is replaced with `U+FFFD`.
    ///
    /// # Errors
    /// [`GroupRecordError`]: `KeyType` for any other record type, and `Text` for a group id or
    /// member id that is not UTF-8. No client can refer to such an id.
    pub fn decode(key: &'a [u8], value: Option<&[u8]>) -> Result<Self, GroupRecordError> {
        use StreamsRecordValue as Value;
        let mut key = Reader::new(key);
        let key_type = key.int16("type")?;
        let mut read_id = |field| {
            let id = Text::read(&mut key, false, field)?;
            id.as_str().ok_or(GroupRecordError::Text)
        };
        let group_id = read_id("group id");
        let value = match key_type {
            METADATA => Value::Metadata(value.map(StreamsGroupMetadataValue::read).transpose()?),
            TOPOLOGY => Value::Topology(read_value(value)?),
            TARGET_ASSIGNMENT_METADATA => Value::TargetAssignmentMetadata(
                value.map(StreamsGroupTargetAssignmentMetadataValue::read).transpose()?,
            ),
            MEMBER_METADATA => Value::MemberMetadata(read_id("member id")?, read_value(value)?),
            TARGET_ASSIGNMENT_MEMBER => {
                Value::TargetAssignmentMember(read_id("member id")?, read_value(value)?)
            }
            CURRENT_MEMBER_ASSIGNMENT => {
                Value::CurrentMemberAssignment(read_id("member id")?, read_value(value)?)
            }
            key_type => return Err(GroupRecordError::KeyType { key_type }),
        };
        Ok(Self { group_id: group_id?, value })
    }

    /// Appends the key to `out`. O(bytes).
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was written.
    pub fn encode_key(&self, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        use StreamsRecordValue as Value;
        let (key_type, member_id) = match self.value {
            Value::Metadata(_) => (METADATA, None),
            Value::Topology(_) => (TOPOLOGY, None),
            Value::TargetAssignmentMetadata(_) => (TARGET_ASSIGNMENT_METADATA, None),
            Value::MemberMetadata(id, _) => (MEMBER_METADATA, Some(id)),
            Value::TargetAssignmentMember(id, _) => (TARGET_ASSIGNMENT_MEMBER, Some(id)),
            Value::CurrentMemberAssignment(id, _) => (CURRENT_MEMBER_ASSIGNMENT, Some(id)),
        };
        let start = out.len();
        key_type.put(out);
        let mut put = |id: &str, field| try_put_string(Some(id.as_bytes()), field, out);
        put(self.group_id, "a group id")
            .and_then(|()| member_id.map_or(Ok(()), |id| put(id, "a member id")))
            .inspect_err(|_| out.truncate(start))
    }

    /// Appends the value to `out`. Returns `false` for a tombstone, which has no value. O(bytes).
    pub fn encode_value(&self, out: &mut Vec<u8>) -> bool {
        use StreamsRecordValue as Value;
        match &self.value {
            Value::Metadata(Some(value)) => value.encode(out),
            Value::Topology(Some(value)) => put_value(value, out),
            Value::TargetAssignmentMetadata(Some(value)) => value.put(out),
            Value::MemberMetadata(_, Some(value)) => put_value(value, out),
            Value::TargetAssignmentMember(_, Some(value)) => put_value(value, out),
            Value::CurrentMemberAssignment(_, Some(value)) => put_value(value, out),
            _ => return false,
        }
        true
    }
}
