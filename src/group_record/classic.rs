//! The `GroupMetadata` record, which holds a whole classic group in one value.

use alloc::vec::Vec;

use super::error::GroupRecordError;
use super::read_version;
use crate::codec::{
    Element, Encoding, List, Malformed, Reader, Text, TextTooLong, put_bytes, put_compact_bytes,
    put_compact_count, put_count, put_uvarint, try_put_string,
};
use crate::time::Timestamp;

/// The version that Kafka writes.
const WRITE_VERSION: i16 = 3;

/// The highest version of a value, and the first one with tagged fields.
const FLEXIBLE_VERSION: i16 = 4;

/// The rebalance timeout of a version 0 value, which lacks the field.
const NO_REBALANCE_TIMEOUT: i32 = -1;

/// The sentinel for no state timestamp. Versions 0 and 1 lack the field.
const NO_TIMESTAMP: i64 = -1;

/// A classic group at the end of a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of all versions")]
pub struct GroupMetadataValue<'a> {
    /// The protocol type, `consumer` for consumers; empty if the group has none.
    pub protocol_type: Text<'a>,
    /// The generation id.
    pub generation: i32,
    /// The selected protocol, which for consumers is an assignor name.
    pub protocol: Option<Text<'a>>,
    /// The member id of the group leader.
    pub leader: Option<Text<'a>>,
    /// When the group's state last changed, from version 2 on. Kafka: `CurrentStateTimestamp`.
    #[doc(alias = "CurrentStateTimestamp")]
    pub state_time: Option<Timestamp>,
    /// The members, in the order in which they joined.
    pub members: List<'a, GroupMetadataMember<'a>>,
}

/// A member of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of all versions")]
pub struct GroupMetadataMember<'a> {
    /// The member's id.
    pub member_id: Text<'a>,
    /// The `group.instance.id` of a static member, from version 3 on.
    pub instance_id: Option<Text<'a>>,
    /// The `client.id`.
    pub client_id: Text<'a>,
    /// The client's host address.
    pub client_host: Text<'a>,
    /// The rebalance timeout, in milliseconds; -1 in version 0, which lacks the field.
    pub rebalance_timeout_ms: i32,
    /// The session timeout, in milliseconds.
    pub session_timeout_ms: i32,
    /// The member's subscription, as the client encoded it
    /// ([`Subscription`](crate::group::protocol::Subscription)).
    pub subscription: &'a [u8],
    /// The member's assignment, as the group leader encoded it
    /// ([`Assignment`](crate::group::protocol::Assignment)).
    pub assignment: &'a [u8],
}

impl<'a> GroupMetadataValue<'a> {
    /// The version that Kafka writes.
    pub const VERSION: i16 = WRITE_VERSION;

    /// Appends the value to `out` without the fields that this version lacks. `version` is clamped
    /// to `0..=4`. O(bytes).
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was written.
    pub fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        let start = out.len();
        self.put(version.clamp(0, FLEXIBLE_VERSION), out).inspect_err(|_| out.truncate(start))
    }

    fn put(&self, version: i16, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        out.extend_from_slice(&version.to_be_bytes());
        put_string(version, Some(self.protocol_type), "a protocol type", out)?;
        out.extend_from_slice(&self.generation.to_be_bytes());
        put_string(version, self.protocol, "a protocol", out)?;
        put_string(version, self.leader, "a member id", out)?;
        if version >= 2 {
            let time = self.state_time.map_or(NO_TIMESTAMP, Timestamp::as_millis);
            out.extend_from_slice(&time.to_be_bytes());
        }
        if version == FLEXIBLE_VERSION {
            put_compact_count(Some(self.members.len()), out);
        } else {
            put_count(self.members.len(), out);
        }
        for member in &self.members {
            member.put(version, out)?;
        }
        if version == FLEXIBLE_VERSION {
            put_uvarint(0, out);
        }
        Ok(())
    }

    pub(super) fn read(bytes: &'a [u8]) -> Result<Self, GroupRecordError> {
        let mut reader = Reader::new(bytes);
        let reader = &mut reader;
        let version = read_version(reader, FLEXIBLE_VERSION)?;
        let is_flexible = version == FLEXIBLE_VERSION;
        let protocol_type = Text::read(reader, is_flexible, "protocol type")?;
        let generation = reader.int32("generation")?;
        let protocol = Text::read_nullable(reader, is_flexible, "protocol")?;
        let leader = Text::read_nullable(reader, is_flexible, "leader")?;
        let state_time = if version >= 2 { reader.int64("state time")? } else { NO_TIMESTAMP };
        let state_time = (state_time != NO_TIMESTAMP).then(|| Timestamp::from_millis(state_time));
        let members = List::read(reader, Encoding { version, is_flexible }, "members")?;
        if is_flexible {
            reader.skip_tagged_fields()?;
        }
        Ok(Self { protocol_type, generation, protocol, leader, state_time, members })
    }
}

impl GroupMetadataMember<'_> {
    fn put(&self, version: i16, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        put_string(version, Some(self.member_id), "a member id", out)?;
        if version >= 3 {
            put_string(version, self.instance_id, "an instance id", out)?;
        }
        put_string(version, Some(self.client_id), "a client id", out)?;
        put_string(version, Some(self.client_host), "a client's host", out)?;
        if version >= 1 {
            out.extend_from_slice(&self.rebalance_timeout_ms.to_be_bytes());
        }
        out.extend_from_slice(&self.session_timeout_ms.to_be_bytes());
        for bytes in [self.subscription, self.assignment] {
            if version == FLEXIBLE_VERSION {
                put_compact_bytes(Some(bytes), out);
            } else {
                put_bytes(Some(bytes), out);
            }
        }
        if version == FLEXIBLE_VERSION {
            put_uvarint(0, out);
        }
        Ok(())
    }
}

impl<'a> Element<'a> for GroupMetadataMember<'a> {
    fn read(reader: &mut Reader<'a>, encoding: Encoding) -> Result<Self, Malformed> {
        let Encoding { version, is_flexible } = encoding;
        let member_id = Text::read(reader, is_flexible, "member id")?;
        let instance_id = if version >= 3 {
            Text::read_nullable(reader, is_flexible, "instance id")?
        } else {
            None
        };
        let client_id = Text::read(reader, is_flexible, "client id")?;
        let client_host = Text::read(reader, is_flexible, "client host")?;
        let rebalance_timeout_ms =
            if version >= 1 { reader.int32("rebalance time-out")? } else { NO_REBALANCE_TIMEOUT };
        let session_timeout_ms = reader.int32("session time-out")?;
        let mut bytes = |field| {
            let bytes = if is_flexible {
                reader.compact_bytes(field)
            } else {
                reader.nullable_bytes(field)
            };
            bytes?.ok_or(Malformed::InvalidLength { field, length: -1 })
        };
        let (subscription, assignment) = (bytes("subscription")?, bytes("assignment")?);
        if is_flexible {
            reader.skip_tagged_fields()?;
        }
        Ok(Self {
            member_id,
            instance_id,
            client_id,
            client_host,
            rebalance_timeout_ms,
            session_timeout_ms,
            subscription,
            assignment,
        })
    }
}

#[inline]
fn put_string(
    version: i16,
    string: Option<Text<'_>>,
    field: &'static str,
    out: &mut Vec<u8>,
) -> Result<(), TextTooLong> {
    let string = string.map(Text::as_bytes);
    if version == FLEXIBLE_VERSION {
        put_compact_bytes(string, out);
        return Ok(());
    }
    try_put_string(string, field, out)
}
