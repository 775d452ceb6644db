//! The metadata log: its index, the state that its control records define, and their serialisation.
//!
//! | | |
//! | --- | --- |
//! | [`LogIndex`] | the log's start and end offsets, epochs, snapshots and high watermark |
//! | [`ControlLog`] | the history of the voter set and of `kraft.version` in the log |
//! | [`ControlRecord`] | one control record |
//! | [`encode_log_batch`], [`decode_log_batches`] | encoding and decoding of batches, byte-identical to Kafka's |
//! | [`encode_snapshot_header`], [`encode_snapshot_footer`], [`SnapshotReader`] | encoding and decoding of snapshots |
//! | [`ControlMessage`], [`VotersRecord`] and others | control records as decoded, valid or not |

mod batch;
mod control_log;
mod control_message;
mod control_record;
mod decode;
mod history;
mod log_index;
mod record_error;
mod snapshot;
mod voters_record;

pub use crate::leader_epoch::OffsetAndEpoch;
#[doc(hidden)]
pub use batch::ControlBatch;
pub use batch::{
    BatchError, MetadataBatch, MetadataBatches, encode_control_batch, encode_data_batch,
    encode_log_batch,
};
pub use control_log::{
    ControlLog, ControlLogError, EpochStartError, LogVoters, NextRead, NotReadError,
};
pub use control_message::{
    KRaftVersionRecord, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord,
};
pub use control_record::{
    ControlMessage, ControlRecord, ControlRecordType, InvalidControlRecord, LeaderChange,
    SnapshotHeader,
};
pub use decode::decode_log_batches;
pub use history::HistoryError;
#[doc(hidden)]
pub use history::{LogHistory, VoterHistory};
pub use log_index::{BelowHighWatermark, LogIndex, LogPosition};
pub use record_error::{EncodeError, RecordError};
pub use snapshot::{
    MetadataSnapshotError, SnapshotReader, encode_snapshot_footer, encode_snapshot_header,
};
#[doc(hidden)]
pub use voters_record::encode_voters;
pub use voters_record::{InvalidVoter, RecordEndpoint, RecordEndpoints, RecordVoter, VotersRecord};
