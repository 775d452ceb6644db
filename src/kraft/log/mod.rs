//! The metadata log: its index, the state that its control records define, and their serialisation.
//!
//! | | |
//! | --- | --- |
//! | [`LogIndex`] | where the log starts and ends, its epochs, its snapshots, what is committed |
//! | [`ControlLog`] | the history of the voter set and of `kraft.version` in the log |
//! | [`ControlRecord`] | one control record |
//! | `encode_log_batch`, `MetadataBatches` | the bytes of batches, equal to Kafka's |
//! | `encode_snapshot_header`, `encode_snapshot_footer`, `SnapshotReader` | the bytes of snapshots |
//! | [`ControlMessage`], [`VotersRecord`] and others | control records as decoded, valid or not |

mod batch;
mod control_log;
mod control_message;
mod control_record;
mod history;
mod log_index;
mod record_error;
mod snapshot;
mod voters_record;

pub use crate::leader_epoch::OffsetAndEpoch;
pub use batch::{
    BatchError, ControlBatch, MetadataBatch, MetadataBatches, encode_control_batch,
    encode_data_batch, encode_log_batch,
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
pub use history::{HistoryError, LogHistory, VoterHistory};
pub use log_index::{BelowHighWatermark, LogIndex, LogPosition};
pub use record_error::{EncodeError, RecordError};
pub use snapshot::{
    MetadataSnapshotError, SnapshotReader, encode_snapshot_footer, encode_snapshot_header,
};
pub use voters_record::{
    InvalidVoter, RecordEndpoint, RecordEndpoints, RecordVoter, VotersRecord, encode_voters,
};
