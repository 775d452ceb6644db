//! The control records of the metadata log: the state that they define, and their serialisation.
//!
//! | | |
//! | --- | --- |
//! | [`ControlLog`] | the history of the voter set and of `kraft.version` in the log |
//! | [`ControlRecord`] | one control record |
//! | [`encode_control_batch`], [`encode_data_batch`], [`MetadataBatches`] | encoding and decoding of batches, byte-identical to Kafka's |
//! | [`encode_snapshot_header`], [`encode_snapshot_footer`], [`SnapshotReader`] | encoding and decoding of snapshots |
//! | [`ControlMessage`], [`VotersRecord`] and others | control records as decoded, valid or not |
#![cfg_attr(
    feature = "raft",
    doc = "| [`LogIndex`] | the start and end offsets, epochs, snapshots and high watermark of a replica's log |
| [`encode_log_batch`], [`decode_log_batches`] | encoding and decoding of the batches that a replica appends |"
)]

mod batch;
mod control_log;
mod control_message;
mod control_record;
mod history;
#[cfg(feature = "raft")]
mod log_batch;
#[cfg(feature = "raft")]
mod log_index;
mod record_error;
mod snapshot;
mod voters_record;

pub use crate::leader_epoch::OffsetAndEpoch;
#[doc(hidden)]
pub use batch::ControlBatch;
pub use batch::{
    BatchError, MetadataBatch, MetadataBatches, encode_control_batch, encode_data_batch,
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
pub use history::HistoryError;
#[doc(hidden)]
pub use history::{LogHistory, VoterHistory};
#[cfg(feature = "raft")]
#[cfg_attr(docsrs, doc(cfg(feature = "raft")))]
pub use log_batch::{decode_log_batches, encode_log_batch};
#[cfg(feature = "raft")]
#[cfg_attr(docsrs, doc(cfg(feature = "raft")))]
pub use log_index::{BelowHighWatermark, LogIndex, LogPosition};
pub use record_error::{EncodeError, RecordError};
pub use snapshot::{
    MetadataSnapshotError, SnapshotReader, encode_snapshot_footer, encode_snapshot_header,
};
#[doc(hidden)]
pub use voters_record::encode_voters;
pub use voters_record::{InvalidVoter, RecordEndpoint, RecordEndpoints, RecordVoter, VotersRecord};
