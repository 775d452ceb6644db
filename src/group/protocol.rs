//! The consumer protocol: the subscriptions and assignments that classic consumers exchange through
//! their coordinator.
//!
//! A consumer puts its [`Subscription`] into its `JoinGroup` request, and the leader of the group
//! puts an [`Assignment`] for each member into its `SyncGroup` request. In a classic group the
//! coordinator passes these bytes through; only offset expiration reads the
//! topics. When classic members are in a consumer group (KIP-848), the
//! coordinator reads their subscriptions and writes their assignments itself.
//!
//! ```
//! use kafka_coordination::group::protocol::{Assignment, Subscription, TopicPartitions};
//! use kafka_coordination::group_record::List;
//!
//! // Version 0, the topic "orders", no user data.
//! let bytes = [0, 0, 0, 0, 0, 1, 0, 6, b'o', b'r', b'd', b'e', b'r', b's', 255, 255, 255, 255];
//! let subscription = Subscription::decode(&bytes)?;
//! assert!(subscription.topics.iter().eq(["orders"]));
//!
//! let orders = [TopicPartitions { topic: "orders".into(), partitions: List::from(&[0, 1]) }];
//! let partitions = List::from(&orders);
//! let assignment = Assignment { version: subscription.version, partitions, user_data: None };
//! let mut bytes = Vec::new();
//! assignment.encode(&mut bytes)?;
//! assert_eq!(Assignment::decode(&bytes)?, assignment);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use alloc::vec::Vec;
use thiserror::Error;

use crate::codec::{
    Element, Encoding, List, Malformed, Reader, Text, TextTooLong, put_bytes, put_count,
    try_put_string,
};

/// The highest version of subscriptions and assignments.
#[doc(hidden)]
pub const HIGHEST_VERSION: i16 = 3;

/// The protocol type of consumers.
pub(super) const CONSUMER: &str = "consumer";

/// How lists are written, in all versions.
const ENCODING: Encoding = Encoding { version: 0, is_flexible: false };

/// Why a member's bytes are not a subscription or an assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ProtocolError {
    /// The bytes end within a field.
    #[error("the bytes end within {field}")]
    Truncated {
        /// The field's name.
        field: &'static str,
    },
    /// A length is negative, or a non-nullable field is null.
    #[error("{field} without a length")]
    Length {
        /// The field's name.
        field: &'static str,
    },
    /// The version is negative.
    #[error("version {version}")]
    Version {
        /// The version.
        version: i16,
    },
}

impl From<Malformed> for ProtocolError {
    fn from(malformed: Malformed) -> Self {
        match malformed {
            Malformed::Truncated { field, .. } => Self::Truncated { field },
            Malformed::VarintTooLong { field }
            | Malformed::InvalidLength { field, .. }
            | Malformed::NotUtf8 { field } => Self::Length { field },
        }
    }
}

/// Partitions of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of all versions")]
pub struct TopicPartitions<'a> {
    /// The topic's name.
    pub topic: Text<'a>,
    /// The partition indexes, which are not validated.
    pub partitions: List<'a, i32>,
}

impl<'a> Element<'a> for TopicPartitions<'a> {
    fn read(reader: &mut Reader<'a>, encoding: Encoding) -> Result<Self, Malformed> {
        let topic = Text::read(reader, encoding.is_flexible, "a topic")?;
        let partitions = List::read(reader, ENCODING, "partitions")?;
        Ok(Self { topic, partitions })
    }
}

/// A consumer's subscribed topics and owned partitions: Kafka's `ConsumerProtocolSubscription`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of all versions")]
#[doc(alias = "ConsumerProtocolSubscription")]
pub struct Subscription<'a> {
    /// The version that the consumer wrote. A version above 3 is decoded with the
    /// fields of the highest version.
    pub version: i16,
    /// The topics' names.
    pub topics: List<'a, Text<'a>>,
    /// The user data of the client-side assignor.
    pub user_data: Option<&'a [u8]>,
    /// The partitions that the consumer owns, from version 1. A topic may occur more than once.
    pub owned: List<'a, TopicPartitions<'a>>,
    /// The generation in which the owned partitions were assigned, from version 2; -1 if unknown.
    pub generation: i32,
    /// The consumer's rack, from version 3. An empty string means no rack.
    pub rack_id: Option<Text<'a>>,
}

impl<'a> Subscription<'a> {
    /// Decodes the protocol metadata of a consumer's `JoinGroup` request. Nothing is allocated.
    /// O(bytes).
    ///
    /// # Errors
    /// [`ProtocolError`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, ProtocolError> {
        let reader = &mut Reader::new(bytes);
        let version = read_version(reader)?;
        let topics = List::read(reader, ENCODING, "topics")?;
        let user_data = reader.nullable_bytes("user data")?;
        let owned = match version {
            0 => List::default(),
            _ => List::read(reader, ENCODING, "owned partitions")?,
        };
        let generation = if version >= 2 { reader.int32("generation")? } else { -1 };
        let rack_id = if version >= 3 { reader.nullable_string_bytes("rack id")? } else { None };
        Ok(Self { version, topics, user_data, owned, generation, rack_id: rack_id.map(Text::from) })
    }

    /// Appends the subscription to `out` without the fields that its version lacks. O(bytes).
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was written.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        let start = out.len();
        self.encode_fields(out).inspect_err(|_| out.truncate(start))
    }

    fn encode_fields(&self, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        out.extend_from_slice(&self.version.to_be_bytes());
        put_count(self.topics.len(), out);
        for topic in &self.topics {
            try_put_string(Some(topic.as_bytes()), "a topic", out)?;
        }
        put_bytes(self.user_data, out);
        if self.version >= 1 {
            put_partitions(&self.owned, out)?;
        }
        if self.version >= 2 {
            out.extend_from_slice(&self.generation.to_be_bytes());
        }
        if self.version >= 3 {
            try_put_string(self.rack_id.map(Text::as_bytes), "a rack id", out)?;
        }
        Ok(())
    }
}

/// Decodes only the topics of a subscription, whatever its version. This is all that a classic
/// group knows about what its members consume.
///
/// # Errors
/// [`ProtocolError`]. Kafka then treats the group as subscribed to every topic.
#[doc(hidden)]
pub fn subscribed_topics(bytes: &[u8]) -> Result<List<'_, Text<'_>>, ProtocolError> {
    let mut reader = Reader::new(bytes);
    reader.int16("version")?;
    let topics = List::read(&mut reader, ENCODING, "topics")?;
    reader.nullable_bytes("user data")?;
    Ok(topics)
}

/// The partitions that the group leader, or the coordinator, assigns to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of all versions")]
#[doc(alias = "ConsumerProtocolAssignment")]
pub struct Assignment<'a> {
    /// The version. The coordinator writes the version of the member's [`Subscription`], at most
    /// 3. All versions have the same layout.
    pub version: i16,
    /// The partitions. If a topic occurs twice, its last entry wins.
    pub partitions: List<'a, TopicPartitions<'a>>,
    /// The user data of the client-side assignor.
    pub user_data: Option<&'a [u8]>,
}

impl<'a> Assignment<'a> {
    /// Decodes a member's assignment from the leader's `SyncGroup` request. Nothing is allocated.
    /// O(bytes).
    ///
    /// # Errors
    /// [`ProtocolError`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, ProtocolError> {
        let reader = &mut Reader::new(bytes);
        Ok(Self {
            version: read_version(reader)?,
            partitions: List::read(reader, ENCODING, "assigned partitions")?,
            user_data: reader.nullable_bytes("user data")?,
        })
    }

    /// Appends the assignment to `out`. O(bytes).
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was written.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        let start = out.len();
        out.extend_from_slice(&self.version.to_be_bytes());
        put_partitions(&self.partitions, out).inspect_err(|_| out.truncate(start))?;
        put_bytes(self.user_data, out);
        Ok(())
    }
}

fn put_partitions(
    topics: &List<'_, TopicPartitions<'_>>,
    out: &mut Vec<u8>,
) -> Result<(), TextTooLong> {
    put_count(topics.len(), out);
    for topic in topics {
        try_put_string(Some(topic.topic.as_bytes()), "a topic", out)?;
        put_count(topic.partitions.len(), out);
        for partition in topic.partitions {
            out.extend_from_slice(&partition.to_be_bytes());
        }
    }
    Ok(())
}

fn read_version(reader: &mut Reader<'_>) -> Result<i16, ProtocolError> {
    let version = reader.int16("version")?;
    if version < 0 { Err(ProtocolError::Version { version }) } else { Ok(version) }
}
