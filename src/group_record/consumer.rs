//! The record values of consumer groups (KIP-848), except for the [group
//! metadata](super::ConsumerGroupMetadataValue).

use alloc::vec::Vec;

use super::error::GroupRecordError;
use super::read_version;
use crate::codec::{
    Element, Encoding, List, Malformed, Reader, Text, put_compact_bytes, put_compact_count,
    put_tagged_field, put_tagged_field_with, put_uvarint,
};
use crate::time::Timestamp;
use crate::topic::TopicId;

/// The only version of these values.
const VERSION: i16 = 0;

/// The encoding of the arrays in these values.
const ENCODING: Encoding = Encoding { version: VERSION, is_flexible: true };

/// The first byte of a nullable struct in a tagged field: null, or present.
const NULL_MARKER: u32 = 0;
const PRESENT_MARKER: u32 = 1;

/// The metadata of a member of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ConsumerGroupMemberMetadataValue<'a> {
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Text<'a>>,
    /// The member's `client.rack`.
    pub rack_id: Option<Text<'a>>,
    /// The `client.id`.
    pub client_id: Text<'a>,
    /// The client's host address.
    pub client_host: Text<'a>,
    /// The subscribed topic names.
    pub topics: List<'a, Text<'a>>,
    /// The subscribed topic regex.
    pub regex: Option<Text<'a>>,
    /// The rebalance timeout: how long the member may take to revoke partitions, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The member's preferred server-side assignor.
    pub assignor: Option<Text<'a>>,
    /// The additional metadata of a member that uses the classic protocol. `None` if the member
    /// uses the consumer protocol.
    pub classic: Option<ClassicMemberMetadata<'a>>,
}

/// The metadata of a consumer group member that uses the classic protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ClassicMemberMetadata<'a> {
    /// The session timeout, in milliseconds.
    pub session_timeout_ms: i32,
    /// The supported protocols, each with its subscription metadata.
    pub protocols: List<'a, ClassicProtocol<'a>>,
}

/// A protocol that a classic member supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ClassicProtocol<'a> {
    /// The protocol name.
    pub name: Text<'a>,
    /// The member's encoded [`Subscription`](crate::group::protocol::Subscription).
    pub metadata: &'a [u8],
}

impl<'a> ConsumerGroupMemberMetadataValue<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION.to_be_bytes());
        put_nullable_string(self.instance_id, out);
        put_nullable_string(self.rack_id, out);
        put_string(self.client_id, out);
        put_string(self.client_host, out);
        put_strings(&self.topics, out);
        put_nullable_string(self.regex, out);
        out.extend_from_slice(&self.rebalance_timeout_ms.to_be_bytes());
        put_nullable_string(self.assignor, out);
        // As in Kafka, null is written, and the default (empty) struct is omitted.
        let has_tagged_field = self.classic != Some(ClassicMemberMetadata::default());
        put_uvarint(u32::from(has_tagged_field), out);
        if has_tagged_field {
            put_tagged_field_with(0, out, |out| match &self.classic {
                None => put_uvarint(NULL_MARKER, out),
                Some(classic) => classic.put(out),
            });
        }
    }

    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, GroupRecordError> {
        let mut reader = Reader::new(bytes);
        let reader = &mut reader;
        read_version(reader, VERSION)?;
        let mut value = Self {
            instance_id: Text::read_nullable(reader, true, "instance id")?,
            rack_id: Text::read_nullable(reader, true, "rack id")?,
            client_id: Text::read(reader, true, "client id")?,
            client_host: Text::read(reader, true, "client host")?,
            topics: List::read(reader, ENCODING, "topics")?,
            regex: Text::read_nullable(reader, true, "regular expression")?,
            rebalance_timeout_ms: reader.int32("rebalance time-out")?,
            assignor: Text::read_nullable(reader, true, "assignor")?,
            classic: Some(ClassicMemberMetadata::default()),
        };
        reader.tagged_fields(|tag, field| -> Result<(), GroupRecordError> {
            if tag == 0 {
                let is_present = field.uvarint("classic member")? != NULL_MARKER;
                value.classic =
                    is_present.then(|| ClassicMemberMetadata::read(field)).transpose()?;
            }
            Ok(())
        })?;
        Ok(value)
    }
}

impl<'a> ClassicMemberMetadata<'a> {
    fn put(&self, out: &mut Vec<u8>) {
        put_uvarint(PRESENT_MARKER, out);
        out.extend_from_slice(&self.session_timeout_ms.to_be_bytes());
        put_compact_count(Some(self.protocols.len()), out);
        for protocol in &self.protocols {
            put_string(protocol.name, out);
            put_compact_bytes(Some(protocol.metadata), out);
            put_uvarint(0, out);
        }
        put_uvarint(0, out);
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let session_timeout_ms = reader.int32("session time-out")?;
        let protocols = List::read(reader, ENCODING, "protocols")?;
        reader.skip_tagged_fields()?;
        Ok(Self { session_timeout_ms, protocols })
    }
}

impl<'a> Element<'a> for ClassicProtocol<'a> {
    fn read(reader: &mut Reader<'a>, _: Encoding) -> Result<Self, Malformed> {
        let name = Text::read(reader, true, "protocol")?;
        let field = "metadata of a protocol";
        let metadata =
            reader.compact_bytes(field)?.ok_or(Malformed::InvalidLength { field, length: -1 })?;
        reader.skip_tagged_fields()?;
        Ok(Self { name, metadata })
    }
}

/// The metadata of a consumer group's target assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ConsumerGroupTargetAssignmentMetadataValue {
    /// The assignment epoch: the group epoch that the target assignment was computed for.
    pub epoch: i32,
    /// When the assignment was computed. Zero if the field is absent, as in records from brokers
    /// before Kafka 4.3. For an empty consumer group this crate writes the time one minute before
    /// the group became empty.
    pub time: Timestamp,
}

impl ConsumerGroupTargetAssignmentMetadataValue {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION.to_be_bytes());
        out.extend_from_slice(&self.epoch.to_be_bytes());
        let has_tagged_field = self.time != Timestamp::default();
        put_uvarint(u32::from(has_tagged_field), out);
        if has_tagged_field {
            put_tagged_field(0, &self.time.as_millis().to_be_bytes(), out);
        }
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self, GroupRecordError> {
        let mut reader = Reader::new(bytes);
        read_version(&mut reader, VERSION)?;
        let mut value = Self { epoch: reader.int32("epoch")?, time: Timestamp::default() };
        reader.tagged_fields(|tag, field| -> Result<(), GroupRecordError> {
            if tag == 0 {
                value.time = Timestamp::from_millis(field.int64("time")?);
            }
            Ok(())
        })?;
        Ok(value)
    }
}

/// The partitions of one topic in a member's target or current assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct AssignedPartitions<'a> {
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partitions' indexes.
    pub partitions: List<'a, i32>,
    /// The assignment epoch of each partition, in the same order. Empty in a target assignment, and
    /// in records from brokers before Kafka 4.3.
    pub epochs: List<'a, i32>,
}

impl AssignedPartitions<'_> {
    fn put(&self, has_epochs: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(self.topic_id.as_bytes());
        put_int32_array(&self.partitions, out);
        let has_tagged_field = has_epochs && !self.epochs.is_empty();
        put_uvarint(u32::from(has_tagged_field), out);
        if has_tagged_field {
            put_tagged_field_with(0, out, |out| put_int32_array(&self.epochs, out));
        }
    }
}

impl<'a> Element<'a> for AssignedPartitions<'a> {
    fn read(reader: &mut Reader<'a>, _: Encoding) -> Result<Self, Malformed> {
        let topic_id = TopicId::from_bytes(reader.array("topic id")?);
        let partitions = List::read(reader, ENCODING, "partitions")?;
        let mut epochs = List::default();
        reader.tagged_fields(|tag, field| -> Result<(), Malformed> {
            if tag == 0 {
                epochs = List::read_nullable(field, ENCODING, "epochs")?.unwrap_or_default();
            }
            Ok(())
        })?;
        Ok(Self { topic_id, partitions, epochs })
    }
}

/// The target assignment of a member of a consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ConsumerGroupTargetAssignmentMemberValue<'a> {
    /// The target partitions, without assignment epochs.
    pub partitions: List<'a, AssignedPartitions<'a>>,
}

impl<'a> ConsumerGroupTargetAssignmentMemberValue<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION.to_be_bytes());
        put_assignment(&self.partitions, false, out);
        put_uvarint(0, out);
    }

    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, GroupRecordError> {
        let mut reader = Reader::new(bytes);
        read_version(&mut reader, VERSION)?;
        let partitions = List::read(&mut reader, ENCODING, "assigned partitions")?;
        reader.skip_tagged_fields()?;
        Ok(Self { partitions })
    }
}

/// The current assignment of a member of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ConsumerGroupCurrentMemberAssignmentValue<'a> {
    /// The member epoch.
    pub epoch: i32,
    /// The previous member epoch.
    #[doc(alias = "PreviousMemberEpoch")]
    pub former_epoch: i32,
    /// The member's reconciliation state. Kafka: `MemberState`.
    pub state: i8,
    /// The assigned partitions.
    pub assigned: List<'a, AssignedPartitions<'a>>,
    /// The partitions pending revocation.
    #[doc(alias = "PartitionsPendingRevocation")]
    pub revoking: List<'a, AssignedPartitions<'a>>,
}

impl<'a> ConsumerGroupCurrentMemberAssignmentValue<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION.to_be_bytes());
        out.extend_from_slice(&self.epoch.to_be_bytes());
        out.extend_from_slice(&self.former_epoch.to_be_bytes());
        out.extend_from_slice(&self.state.to_be_bytes());
        put_assignment(&self.assigned, true, out);
        put_assignment(&self.revoking, true, out);
        put_uvarint(0, out);
    }

    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, GroupRecordError> {
        let mut reader = Reader::new(bytes);
        let reader = &mut reader;
        read_version(reader, VERSION)?;
        let value = Self {
            epoch: reader.int32("epoch")?,
            former_epoch: reader.int32("former epoch")?,
            state: reader.int8("state")?,
            assigned: List::read(reader, ENCODING, "assigned partitions")?,
            revoking: List::read(reader, ENCODING, "partitions to give up")?,
        };
        reader.skip_tagged_fields()?;
        Ok(value)
    }
}

/// The topics that a regular expression of a consumer group matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct ConsumerGroupRegularExpressionValue<'a> {
    /// The names of the matching topics, sorted by UTF-16 code units.
    pub topics: List<'a, Text<'a>>,
    /// The version of the metadata image that the regex was resolved against.
    pub version: i64,
    /// When the regex was resolved.
    pub time: Timestamp,
}

impl<'a> ConsumerGroupRegularExpressionValue<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION.to_be_bytes());
        put_strings(&self.topics, out);
        out.extend_from_slice(&self.version.to_be_bytes());
        out.extend_from_slice(&self.time.as_millis().to_be_bytes());
        put_uvarint(0, out);
    }

    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, GroupRecordError> {
        let mut reader = Reader::new(bytes);
        let reader = &mut reader;
        read_version(reader, VERSION)?;
        let value = Self {
            topics: List::read(reader, ENCODING, "topics")?,
            version: reader.int64("version")?,
            time: Timestamp::from_millis(reader.int64("time")?),
        };
        reader.skip_tagged_fields()?;
        Ok(value)
    }
}

fn put_string(string: Text<'_>, out: &mut Vec<u8>) {
    put_compact_bytes(Some(string.as_bytes()), out);
}

fn put_nullable_string(string: Option<Text<'_>>, out: &mut Vec<u8>) {
    put_compact_bytes(string.map(Text::as_bytes), out);
}

fn put_strings(strings: &List<'_, Text<'_>>, out: &mut Vec<u8>) {
    put_compact_count(Some(strings.len()), out);
    for string in strings {
        put_string(string, out);
    }
}

fn put_int32_array(values: &List<'_, i32>, out: &mut Vec<u8>) {
    put_compact_count(Some(values.len()), out);
    for value in values {
        out.extend_from_slice(&value.to_be_bytes());
    }
}

fn put_assignment(topics: &List<'_, AssignedPartitions<'_>>, has_epochs: bool, out: &mut Vec<u8>) {
    put_compact_count(Some(topics.len()), out);
    for topic in topics {
        topic.put(has_epochs, out);
    }
}
