//! Fields that Apache Kafka 4.4.0 has and the types of `kafka-protocol` lack, as methods of those
//! types.
//!
//! | field | of | from version |
//! | --- | --- | --- |
//! | [`topic_id`](TopicIdField::topic_id) | a topic of `TxnOffsetCommit`, in the request and the response | 6 |
//! | [`transaction_version`](TransactionVersionField::transaction_version) | a marker of `WriteTxnMarkers` | 2 |
//! | [`cluster_id`, `node_id`](IntendedNodeFields) | `ApiVersions` | 5 |
//! | [`error_message`](ErrorMessageField::error_message) | a result of `DeleteGroups` | 3 |
//! | [`ack_when_committed`](AckWhenCommittedField::ack_when_committed) | `AddRaftVoter` | 1 |
//! | [`is_cordoned`](IsCordonedField::is_cordoned) | a directory of `DescribeLogDirs` | 5 |
//! | `share_acquire_mode`, `is_renew_ack`, `acquisition_lock_timeout_ms` (feature `share`) | `ShareFetch`, `ShareAcknowledge` | 2 |
//!
//! ```
//! use kafka_coordination::wire::fields::TransactionVersionField;
//! use kafka_coordination::wire::kafka_protocol::messages::write_txn_markers_request::*;
//!
//! let marker = WritableTxnMarker::default().with_transaction_version(2);
//! assert_eq!(marker.transaction_version(), 2);
//! ```
//!
//! Such a field is stored in the `unknown_tagged_fields` of its struct, under a private tag that no
//! message uses. [`decode_request`](super::decode_request) and
//! [`decode_response`](super::decode_response) store the field there.
//! [`encode_request`](super::encode_request) and [`encode_response`](super::encode_response) write
//! the field at its position in Kafka's schema, and omit it at versions that lack it. If
//! `kafka-protocol` encodes the struct directly, it writes a tagged field, which Kafka skips.

#[cfg(feature = "share")]
mod share_fetch;

#[cfg(feature = "share")]
#[cfg_attr(docsrs, doc(cfg(feature = "share")))]
pub use share_fetch::{AcquireModeField, LockTimeoutField, RenewAckField};
#[cfg(feature = "share")]
pub(super) use share_fetch::{IS_RENEW_ACK, LOCK_TIMEOUT, SHARE_ACQUIRE_MODE};

use alloc::collections::BTreeMap;
use bytes::Bytes;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
#[cfg(feature = "share")]
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponsePartition;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponseTopic;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::{AddRaftVoterRequest, ApiVersionsRequest, RequestKind};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

/// A field that `kafka-protocol` lacks, stored in `unknown_tagged_fields` under a private tag.
#[derive(Debug)]
pub(super) struct PrivateTagField {
    pub(super) tag: u32,
    /// The encoded default value, which is not stored.
    pub(super) default: &'static [u8],
}

/// The first private tag. Kafka uses no tag in this range. If a peer sends such a tag, the field is
/// dropped.
pub(super) const FIRST_PRIVATE_TAG: u32 = 0x7fff_fff0;

pub(super) const TOPIC_ID: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG, default: &[0; 16] };
pub(super) const TRANSACTION_VERSION: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 1, default: &[0] };
pub(super) const CLUSTER_ID: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 2, default: &[0] };
pub(super) const NODE_ID: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 3, default: &[0xff; 4] };
pub(super) const ERROR_MESSAGE: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 4, default: &[0] };
pub(super) const ACK_WHEN_COMMITTED: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 5, default: &[1] };
pub(super) const IS_CORDONED: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 6, default: &[0] };
#[cfg(feature = "share")]
pub(super) const DELIVERY_COMPLETE_COUNT: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 7, default: &[0xff; 4] };
#[cfg(feature = "share")]
pub(super) const LAG: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 8, default: &[0xff; 8] };

/// The unknown tagged fields of a structure.
type TaggedFields = BTreeMap<i32, Bytes>;

impl PrivateTagField {
    const fn key(&self) -> i32 {
        self.tag.cast_signed()
    }

    /// Returns the value of a fixed-size field.
    pub(super) fn get<const N: usize>(&self, tagged: &TaggedFields) -> [u8; N] {
        let bytes = tagged.get(&self.key()).map_or(self.default, |bytes| bytes);
        bytes.first_chunk().copied().unwrap_or([0; N])
    }

    pub(super) fn set(&self, tagged: &mut TaggedFields, value: &[u8]) {
        if value == self.default {
            tagged.remove(&self.key());
        } else {
            tagged.insert(self.key(), Bytes::copy_from_slice(value));
        }
    }

    /// Removes and returns the value of a fixed-size field.
    fn take<const N: usize>(&self, tagged: &mut TaggedFields) -> [u8; N] {
        let value = self.get(tagged);
        tagged.remove(&self.key());
        value
    }

    /// Returns the value of a string field; `None` for null.
    fn string(&self, tagged: &TaggedFields) -> Option<StrBytes> {
        StrBytes::from_utf8(tagged.get(&self.key())?.clone()).ok()
    }

    fn set_string(&self, tagged: &mut TaggedFields, string: Option<StrBytes>) {
        match string {
            Some(string) => tagged.insert(self.key(), string.into_bytes()),
            None => tagged.remove(&self.key()),
        };
    }
}

/// The topic id in `TxnOffsetCommit`. It replaces the topic name from version 6 on, and is zero in
/// earlier versions.
///
/// The topic types of `OffsetCommit` and `OffsetFetch` already have a `topic_id` field.
pub trait TopicIdField: Sized {
    /// The topic's id.
    fn topic_id(&self) -> Uuid;

    /// Sets the topic's id.
    #[must_use]
    fn with_topic_id(self, topic_id: Uuid) -> Self;
}

macro_rules! topic_id_field {
    ($($topic:ty),*) => {$(
        impl TopicIdField for $topic {
            fn topic_id(&self) -> Uuid {
                Uuid::from_bytes(TOPIC_ID.get(&self.unknown_tagged_fields))
            }

            fn with_topic_id(mut self, topic_id: Uuid) -> Self {
                TOPIC_ID.set(&mut self.unknown_tagged_fields, topic_id.as_bytes());
                self
            }
        }
    )*};
}

topic_id_field!(TxnOffsetCommitRequestTopic, TxnOffsetCommitResponseTopic);

/// The transaction version of a marker in `WriteTxnMarkers` from version 2 on (KIP-1228); 0 in
/// earlier versions.
pub trait TransactionVersionField: Sized {
    /// The transaction version. 0 and 1 are legacy; from 2 on every transaction bumps the epoch.
    fn transaction_version(&self) -> i8;

    /// Sets the transaction version.
    #[must_use]
    fn with_transaction_version(self, version: i8) -> Self;
}

impl TransactionVersionField for WritableTxnMarker {
    fn transaction_version(&self) -> i8 {
        i8::from_be_bytes(TRANSACTION_VERSION.get(&self.unknown_tagged_fields))
    }

    fn with_transaction_version(mut self, version: i8) -> Self {
        TRANSACTION_VERSION.set(&mut self.unknown_tagged_fields, &version.to_be_bytes());
        self
    }
}

/// The intended recipient of an `ApiVersions` request, from version 5 on (KIP-1242).
pub trait IntendedNodeFields: Sized {
    /// The cluster id that the client expects, if known.
    fn cluster_id(&self) -> Option<StrBytes>;

    /// The node id that the client expects; -1 if unknown.
    fn node_id(&self) -> i32;

    /// Sets the cluster id and the node id.
    #[must_use]
    fn with_intended_node(self, cluster_id: Option<StrBytes>, node_id: i32) -> Self;
}

impl IntendedNodeFields for ApiVersionsRequest {
    fn cluster_id(&self) -> Option<StrBytes> {
        CLUSTER_ID.string(&self.unknown_tagged_fields)
    }

    fn node_id(&self) -> i32 {
        i32::from_be_bytes(NODE_ID.get(&self.unknown_tagged_fields))
    }

    fn with_intended_node(mut self, cluster_id: Option<StrBytes>, node_id: i32) -> Self {
        CLUSTER_ID.set_string(&mut self.unknown_tagged_fields, cluster_id);
        NODE_ID.set(&mut self.unknown_tagged_fields, &node_id.to_be_bytes());
        self
    }
}

/// The error message of a group in a `DeleteGroups` response, from version 3 on.
pub trait ErrorMessageField: Sized {
    /// The message, if there is one.
    fn error_message(&self) -> Option<StrBytes>;

    /// Sets the message.
    #[must_use]
    fn with_error_message(self, message: Option<StrBytes>) -> Self;
}

impl ErrorMessageField for DeletableGroupResult {
    fn error_message(&self) -> Option<StrBytes> {
        ERROR_MESSAGE.string(&self.unknown_tagged_fields)
    }

    fn with_error_message(mut self, message: Option<StrBytes>) -> Self {
        ERROR_MESSAGE.set_string(&mut self.unknown_tagged_fields, message);
        self
    }
}

/// The `AckWhenCommitted` field of `AddRaftVoter`, from version 1 on (KIP-1186).
pub trait AckWhenCommittedField: Sized {
    /// Whether the leader responds only after the new voter set is committed, as in version 0.
    fn ack_when_committed(&self) -> bool;

    /// Sets whether the leader waits for the commit.
    #[must_use]
    fn with_ack_when_committed(self, ack_when_committed: bool) -> Self;
}

impl AckWhenCommittedField for AddRaftVoterRequest {
    fn ack_when_committed(&self) -> bool {
        ACK_WHEN_COMMITTED.get(&self.unknown_tagged_fields) != [0]
    }

    fn with_ack_when_committed(mut self, ack_when_committed: bool) -> Self {
        ACK_WHEN_COMMITTED.set(&mut self.unknown_tagged_fields, &[ack_when_committed.into()]);
        self
    }
}

/// The `IsCordoned` field of a log directory in a `DescribeLogDirs` response, from version 5 on
/// (KIP-1066).
pub trait IsCordonedField: Sized {
    /// Whether the directory is cordoned: it gets no new partitions.
    fn is_cordoned(&self) -> bool;

    /// Sets whether the directory is cordoned.
    #[must_use]
    fn with_is_cordoned(self, is_cordoned: bool) -> Self;
}

impl IsCordonedField for DescribeLogDirsResult {
    fn is_cordoned(&self) -> bool {
        IS_CORDONED.get(&self.unknown_tagged_fields) != [0]
    }

    fn with_is_cordoned(mut self, is_cordoned: bool) -> Self {
        IS_CORDONED.set(&mut self.unknown_tagged_fields, &[is_cordoned.into()]);
        self
    }
}

/// The `Lag` field of a partition in a `DescribeShareGroupOffsets` response, from version 1 on
/// (KIP-1226).
#[cfg(feature = "share")]
#[cfg_attr(docsrs, doc(cfg(feature = "share")))]
pub trait LagField: Sized {
    /// How many records the group has not finished; -1 if unknown.
    fn lag(&self) -> i64;

    /// Sets the lag.
    #[must_use]
    fn with_lag(self, lag: i64) -> Self;
}

#[cfg(feature = "share")]
impl LagField for DescribeShareGroupOffsetsResponsePartition {
    fn lag(&self) -> i64 {
        i64::from_be_bytes(LAG.get(&self.unknown_tagged_fields))
    }

    fn with_lag(mut self, lag: i64) -> Self {
        LAG.set(&mut self.unknown_tagged_fields, &lag.to_be_bytes());
        self
    }
}

/// Moves topic ids from their private tag into the `topic_id` fields of a decoded request, where
/// its type has them.
pub(super) fn move_topic_ids_from_tags(request: &mut RequestKind) {
    let take_id =
        |id: &mut Uuid, tagged: &mut TaggedFields| *id = Uuid::from_bytes(TOPIC_ID.take(tagged));
    match request {
        RequestKind::OffsetCommit(request) => {
            for topic in &mut request.topics {
                take_id(&mut topic.topic_id, &mut topic.unknown_tagged_fields);
            }
        }
        RequestKind::OffsetFetch(request) => {
            for topic in request.groups.iter_mut().flat_map(|group| &mut group.topics).flatten() {
                take_id(&mut topic.topic_id, &mut topic.unknown_tagged_fields);
            }
        }
        _ => {}
    }
}

/// The reverse of [`move_topic_ids_from_tags`], before a request is encoded.
pub(super) fn move_topic_ids_to_tags(request: &mut RequestKind) {
    let put_id = |id: Uuid, tagged: &mut TaggedFields| TOPIC_ID.set(tagged, id.as_bytes());
    match request {
        RequestKind::OffsetCommit(request) => {
            for topic in &mut request.topics {
                put_id(topic.topic_id, &mut topic.unknown_tagged_fields);
            }
        }
        RequestKind::OffsetFetch(request) => {
            for topic in request.groups.iter_mut().flat_map(|group| &mut group.topics).flatten() {
                put_id(topic.topic_id, &mut topic.unknown_tagged_fields);
            }
        }
        _ => {}
    }
}
