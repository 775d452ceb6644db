//! Control records: the records in which the quorum stores its own state.

use super::control_message::{
    KRaftVersionRecord, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord,
};
use super::record_error::{EncodeError, RecordError};
use super::voters_record::{InvalidVoter, VotersRecord};
use crate::codec::Reader;
use crate::kraft::voters::{KRaftVersion, ReplicaKey, UnknownKRaftVersion, VoterSet};
use crate::time::Timestamp;
use alloc::vec::Vec;
use thiserror::Error;

/// The type of a control record. Kafka: `ControlRecordType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
#[repr(i16)]
pub enum ControlRecordType {
    /// A transaction abort marker; not valid in the metadata log.
    Abort = 0,
    /// A transaction commit marker; not valid in the metadata log.
    Commit = 1,
    /// A new epoch's leader.
    LeaderChange = 2,
    /// The start of a snapshot.
    SnapshotHeader = 3,
    /// The end of a snapshot.
    SnapshotFooter = 4,
    /// The level of `kraft.version`.
    KRaftVersion = 5,
    /// The voters.
    KRaftVoters = 6,
}

impl ControlRecordType {
    /// The type with this type id, if Kafka defines it.
    pub const fn from_id(type_id: i16) -> Option<Self> {
        Some(match type_id {
            0 => Self::Abort,
            1 => Self::Commit,
            2 => Self::LeaderChange,
            3 => Self::SnapshotHeader,
            4 => Self::SnapshotFooter,
            5 => Self::KRaftVersion,
            6 => Self::KRaftVoters,
            _ => return None,
        })
    }

    /// The type id.
    pub const fn id(self) -> i16 {
        self as i16
    }

    /// The key of records of this type: the key version, 0, followed by the type id.
    pub const fn key(self) -> [u8; 4] {
        let [high, low] = self.id().to_be_bytes();
        [0, 0, high, low]
    }

    /// Parses the type id, known or not, from a control record's key. Keys of later versions are
    /// read as well, and their extra fields are ignored.
    ///
    /// # Errors
    /// [`RecordError::Key`], [`RecordError::KeyVersion`]: an `INVALID_RECORD`.
    pub fn id_of_key(key: &[u8]) -> Result<i16, RecordError> {
        let mut reader = Reader::new(key);
        let mut next = || reader.int16("key").map_err(|_| RecordError::Key { length: key.len() });
        let (version, type_id) = (next()?, next()?);
        if version < 0 {
            return Err(RecordError::KeyVersion { version });
        }
        Ok(type_id)
    }
}

/// A validated control record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ControlRecord {
    /// A leader starts its epoch.
    LeaderChange(LeaderChange),
    /// A snapshot starts.
    SnapshotHeader {
        /// The timestamp of the last log record that the snapshot contains.
        last_contained_log_timestamp: Timestamp,
    },
    /// A snapshot ends.
    SnapshotFooter,
    /// This level of `kraft.version` is in effect from this record on.
    KRaftVersion(KRaftVersion),
    /// This voter set is in effect from this record on.
    Voters(VoterSet),
}

/// The node ids of a new epoch's leader and of the voters that elected it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct LeaderChange {
    /// The leader.
    pub leader_id: i32,
    /// The voters at the start of the epoch.
    pub voters: Vec<i32>,
    /// The voters that granted their votes to the leader.
    pub granting_voters: Vec<i32>,
}

impl ControlRecord {
    /// The record's type, which is its key.
    pub const fn control_type(&self) -> ControlRecordType {
        match self {
            Self::LeaderChange(_) => ControlRecordType::LeaderChange,
            Self::SnapshotHeader { .. } => ControlRecordType::SnapshotHeader,
            Self::SnapshotFooter => ControlRecordType::SnapshotFooter,
            Self::KRaftVersion(_) => ControlRecordType::KRaftVersion,
            Self::Voters(_) => ControlRecordType::KRaftVoters,
        }
    }

    /// Appends the record's value to `out`, equal to what Kafka writes. O(bytes).
    ///
    /// # Errors
    /// [`EncodeError::StringTooLong`] for a voter's endpoint. Nothing is appended then.
    pub fn encode_value(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        match self {
            Self::LeaderChange(LeaderChange { leader_id, voters, granting_voters }) => {
                let keys =
                    |ids: &[i32]| ids.iter().copied().map(ReplicaKey::without_directory).collect();
                let (leader_id, voters) = (*leader_id, keys(voters));
                let granting_voters = keys(granting_voters);
                LeaderChangeMessage { version: 0, leader_id, voters, granting_voters }
                    .encode(0, out)?;
            }
            &Self::SnapshotHeader { last_contained_log_timestamp } => {
                SnapshotHeaderRecord { version: 0, last_contained_log_timestamp }.encode(out);
            }
            Self::SnapshotFooter => SnapshotFooterRecord::default().encode(out),
            Self::KRaftVersion(level) => {
                KRaftVersionRecord { version: 0, kraft_version: level.level() }.encode(out);
            }
            Self::Voters(voters) => voters.encode(out)?,
        }
        Ok(())
    }
}

/// A control record as it was decoded from a log, valid or not.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ControlMessage<'a> {
    /// A leader starts its epoch.
    LeaderChange(LeaderChangeMessage),
    /// A snapshot starts.
    SnapshotHeader(SnapshotHeaderRecord),
    /// A snapshot ends.
    SnapshotFooter(SnapshotFooterRecord),
    /// A `KRaftVersionRecord`, whose feature level may be unsupported.
    KRaftVersion(KRaftVersionRecord),
    /// The voters, and the result of their [`to_voter_set`](VotersRecord::to_voter_set).
    Voters(VotersRecord<'a>, Result<VoterSet, InvalidVoter>),
}

impl<'a> ControlMessage<'a> {
    /// Reads a control record of the quorum's log or of its snapshots. Bytes after the message are
    /// ignored, as in Kafka.
    ///
    /// Only a leader change and voters allocate, bounded by the size of the value. O(bytes).
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(key: &[u8], mut value: &'a [u8]) -> Result<Self, RecordError> {
        let type_id = ControlRecordType::id_of_key(key)?;
        let value = &mut value;
        Ok(match ControlRecordType::from_id(type_id) {
            Some(ControlRecordType::LeaderChange) => {
                Self::LeaderChange(LeaderChangeMessage::decode(0, value)?)
            }
            Some(ControlRecordType::SnapshotHeader) => {
                Self::SnapshotHeader(SnapshotHeaderRecord::decode(value)?)
            }
            Some(ControlRecordType::SnapshotFooter) => {
                Self::SnapshotFooter(SnapshotFooterRecord::decode(value)?)
            }
            Some(ControlRecordType::KRaftVersion) => {
                Self::KRaftVersion(KRaftVersionRecord::decode(value)?)
            }
            Some(ControlRecordType::KRaftVoters) => {
                let (record, voters) = VotersRecord::decode_with_set(value)?;
                Self::Voters(record, voters)
            }
            Some(ControlRecordType::Abort | ControlRecordType::Commit) | None => {
                return Err(RecordError::Type { type_id });
            }
        })
    }

    /// The record's type.
    pub const fn control_type(&self) -> ControlRecordType {
        match self {
            Self::LeaderChange(_) => ControlRecordType::LeaderChange,
            Self::SnapshotHeader(_) => ControlRecordType::SnapshotHeader,
            Self::SnapshotFooter(_) => ControlRecordType::SnapshotFooter,
            Self::KRaftVersion(_) => ControlRecordType::KRaftVersion,
            Self::Voters(..) => ControlRecordType::KRaftVoters,
        }
    }

    /// Validates the message, and converts it to a [`ControlRecord`].
    ///
    /// # Errors
    /// [`InvalidControlRecord`]: an unknown `kraft.version`, or an invalid voter set.
    pub fn to_record(&self) -> Result<ControlRecord, InvalidControlRecord> {
        Ok(match self {
            Self::LeaderChange(message) => {
                let ids = |keys: &[ReplicaKey]| keys.iter().map(|key| key.id).collect();
                ControlRecord::LeaderChange(LeaderChange {
                    leader_id: message.leader_id,
                    voters: ids(&message.voters),
                    granting_voters: ids(&message.granting_voters),
                })
            }
            Self::SnapshotHeader(header) => ControlRecord::SnapshotHeader {
                last_contained_log_timestamp: header.last_contained_log_timestamp,
            },
            Self::SnapshotFooter(_) => ControlRecord::SnapshotFooter,
            Self::KRaftVersion(record) => {
                ControlRecord::KRaftVersion(KRaftVersion::from_level(record.kraft_version)?)
            }
            Self::Voters(_, voters) => ControlRecord::Voters(voters.clone()?),
        })
    }
}

/// Why a decoded control record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InvalidControlRecord {
    /// The level of `kraft.version` is not known.
    #[error(transparent)]
    Version(#[from] UnknownKRaftVersion),
    /// The voters are not a valid voter set.
    #[error(transparent)]
    Voters(#[from] InvalidVoter),
}

/// The first batch of a snapshot, with the state of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct SnapshotHeader {
    /// The timestamp of the last log record that the snapshot contains.
    pub last_contained_log_timestamp: Timestamp,
    /// The `kraft.version` at that record; `kraft.version` 0 is not written.
    pub kraft_version: KRaftVersion,
    /// The voter set at that record, if the log had one.
    pub voters: Option<VoterSet>,
}

impl SnapshotHeader {
    /// The records of the header, in the order in which they are written.
    ///
    /// # Errors
    /// [`EncodeError::VotersAtLevelZero`].
    pub fn to_records(&self) -> Result<Vec<ControlRecord>, EncodeError> {
        let last_contained_log_timestamp = self.last_contained_log_timestamp;
        let mut records =
            Vec::from([ControlRecord::SnapshotHeader { last_contained_log_timestamp }]);
        if self.kraft_version.is_reconfiguration_supported() {
            records.push(ControlRecord::KRaftVersion(self.kraft_version));
            records.extend(self.voters.clone().map(ControlRecord::Voters));
        } else if self.voters.is_some() {
            return Err(EncodeError::VotersAtLevelZero);
        }
        Ok(records)
    }
}
