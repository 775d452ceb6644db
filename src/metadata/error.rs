//! Why the metadata log cannot be loaded, and why a record cannot be replayed.

use super::delta::ImageError;
use super::record::{MetadataRecordError, RecordType};
use crate::codec::RecordBatchError;
use crate::topic::TopicName;
use thiserror::Error;
use uuid::Uuid;

/// Why a batch or a snapshot cannot be loaded. The loader is unchanged.
///
/// This is fatal for a broker: it cannot replay the log beyond that point, and must shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum LoadError {
    /// The bytes are not an intact, uncompressed batch. In a snapshot, `offset` counts from the
    /// start of the file, as in `kafka-dump-log`.
    #[error("the batch at offset {offset} is invalid: {source}")]
    Batch { offset: i64, source: RecordBatchError },
    /// A record cannot be decoded. In a snapshot, `offset` counts from the start of the file.
    #[error("the record at offset {offset} is invalid: {source}")]
    Record { offset: i64, source: MetadataRecordError },
    /// Records are missing. Leader and partition epochs are derived by counting records, so they
    /// would be wrong from here on.
    #[error("a batch at offset {base_offset} does not follow a log that ends at {next_offset}")]
    Gap { base_offset: i64, next_offset: i64 },
    /// A snapshot does not start with its header, or does not end with its footer.
    ///
    /// Deviation: Kafka loads a snapshot without its footer, and therefore a truncated snapshot
    /// too.
    #[error("the snapshot lacks its {missing}")]
    IncompleteSnapshot { missing: &'static str },
}

/// A metadata loading fault: a record that was decoded but cannot be applied. It was skipped, and
/// changed nothing.
///
/// Controllers do not write such records. The image may now differ from the controller's image, so
/// report the fault to the operator. Kafka counts faults in `metadata-load-error-count`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{record_type} at offset {offset} was skipped: {error}")]
#[non_exhaustive]
pub struct Fault {
    /// The record's offset. In a snapshot it counts from the start of the file.
    pub offset: i64,
    /// The record's type.
    pub record_type: RecordType,
    /// The reason.
    #[source]
    pub error: ReplayError,
}

/// Why a record cannot be applied to the image.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum ReplayError {
    /// The record refers to a topic, partition or broker that does not exist, or conflicts with the
    /// content of the image.
    ///
    /// Deviation: Kafka overwrites a topic whose id or name is in use, and accepts a zero topic id,
    /// an empty name, gaps between partitions, and negative or duplicate replicas.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// No topic has this name.
    #[error("no topic has the name {name}")]
    UnknownTopicName { name: TopicName },
    /// A broker's listener has no name.
    #[error("a listener has an empty name")]
    EmptyListenerName,
    /// The record is for another epoch of the broker.
    #[error("broker {broker} has the epoch {registered}, not {epoch}")]
    BrokerEpoch { broker: i32, epoch: i64, registered: i64 },
    /// An enumerated field has an unknown value.
    #[error("{field} cannot be {value}")]
    InvalidValue { field: &'static str, value: i8 },
    /// A partition would not have one directory for each replica.
    #[error("{directories} directories for {replicas} replicas")]
    DirectoryCount { directories: usize, replicas: usize },
    /// The level of `metadata.version` is not among [`METADATA_VERSIONS`](super::METADATA_VERSIONS).
    ///
    /// Deviation: Kafka also accepts the unstable level 34.
    #[error("metadata.version {level} is not supported")]
    UnsupportedMetadataVersion { level: i16 },
    /// No ACL has this id.
    #[error("no ACL has the id {id}")]
    UnknownAcl { id: Uuid },
    /// A metadata transaction begins while another is open, or ends while none is open. A snapshot
    /// must not contain transactions.
    #[error("it does not fit the state of the metadata transaction")]
    Transaction,
    /// A string is too long after its invalid UTF-8 is replaced with U+FFFD.
    #[error(transparent)]
    Unencodable(#[from] MetadataRecordError),
}
