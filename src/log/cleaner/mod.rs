//! Log compaction: a round plans, maps the keys, and filters the batches of each group of segments.

mod filter;
mod keys;
mod offset_map;
mod plan;
mod progress;
mod rewrite;
mod transactions;

use alloc::string::String;
use thiserror::Error;

use super::records::{DecodeError, StreamCodec};
use crate::codec::{RecordBatch, RecordBatchError};

pub use filter::{CleanedGroup, Cleaner};
pub use offset_map::OffsetMap;
pub use plan::CleaningPlan;
pub use transactions::LastRecord;

/// Why a round of the cleaner has failed.
///
/// Keep the current group and the checkpoint as they are; groups that were replaced stay replaced.
/// A round cannot skip a batch: the batch may hold a value whose tombstone the round would remove.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum CleanerError {
    /// The batch is corrupt, has the format 0 or 1, or is compressed and there is no codec.
    #[error(transparent)]
    Batch(#[from] RecordBatchError),
    /// The [`StreamCodec`] has failed.
    #[error("{message}")]
    Codec { message: String },
    /// A batch or a record does not follow the previous one, or is outside of the requested offsets
    /// or of its batch.
    #[error("offset {offset} is out of order")]
    OutOfOrder { offset: i64 },
    /// The batches that were passed are not those of the segments.
    #[error("the round has read {actual} bytes of batches instead of {expected}")]
    Incomplete { expected: u64, actual: u64 },
    /// The plan reaches beyond the log's last stable offset: it is outdated, or of another log.
    #[error("the plan reaches beyond the last stable offset")]
    StalePlan,
    /// An earlier call has failed, or all groups are finished.
    #[error("the round has ended")]
    Ended,
}

impl CleanerError {
    /// Whether the batch is intact as far as the codec can tell, and needs more memory than it has.
    fn is_limit(&self, batch: &RecordBatch<'_>, codec: Option<&dyn StreamCodec>) -> bool {
        matches!(self, Self::Codec { .. }) && codec.is_some_and(|it| it.exceeds_limit(batch))
    }
}

impl From<DecodeError> for CleanerError {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Batch(error) => Self::Batch(error),
            DecodeError::Codec(message) => Self::Codec { message },
        }
    }
}
