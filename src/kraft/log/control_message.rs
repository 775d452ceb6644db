//! The values of control records, as they are serialised in a log.

use super::record_error::{
    EncodeError, NO_TAGGED_FIELDS, RecordError, put_length, read_count, write_or_roll_back,
};
use crate::codec::Reader;
use crate::kraft::voters::ReplicaKey;
use crate::time::Timestamp;
use alloc::vec::Vec;

/// The leader of a new epoch, and the voters that elected it. Kafka: `LeaderChangeMessage`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct LeaderChangeMessage {
    /// Written as 0 by Kafka, and ignored.
    pub version: i16,
    /// The leader.
    pub leader_id: i32,
    /// The voters at the start of the epoch.
    pub voters: Vec<ReplicaKey>,
    /// The voters that granted their votes to the leader.
    pub granting_voters: Vec<ReplicaKey>,
}

impl LeaderChangeMessage {
    /// Appends the message to `out` in version 0, which is the version written to logs, or in
    /// version 1, which has directory ids.
    ///
    /// # Errors
    /// [`EncodeError::Version`]; [`EncodeError::DirectoryId`] in version 0. Nothing is appended
    /// then.
    pub fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let with_directories = match version {
            0 => false,
            1 => true,
            _ => return Err(EncodeError::Version { version }),
        };
        write_or_roll_back(out, |out| {
            out.extend_from_slice(&self.version.to_be_bytes());
            out.extend_from_slice(&self.leader_id.to_be_bytes());
            for voters in [&self.voters, &self.granting_voters] {
                put_length(voters.len(), out)?;
                for voter in voters {
                    let id = voter.id;
                    out.extend_from_slice(&id.to_be_bytes());
                    if with_directories {
                        out.extend_from_slice(&voter.directory_bits().to_be_bytes());
                    } else if voter.directory_id.is_some() {
                        return Err(EncodeError::DirectoryId { id });
                    }
                    out.push(NO_TAGGED_FIELDS);
                }
            }
            out.push(NO_TAGGED_FIELDS);
            Ok(())
        })
    }

    /// Decodes a message of version 0 or 1 from the start of `bytes`, and advances `bytes`.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(version: i16, bytes: &mut &[u8]) -> Result<Self, RecordError> {
        let with_directories = match version {
            0 => false,
            1 => true,
            _ => return Err(RecordError::Version { version }),
        };
        let mut reader = Reader::new(bytes);
        let version = reader.int16("version")?;
        let leader_id = reader.int32("leader id")?;
        let mut voters = |field| {
            let count = read_count(&mut reader, field, if with_directories { 21 } else { 5 })?;
            let mut voters = Vec::with_capacity(count);
            for _ in 0..count {
                let id = reader.int32("voter id")?;
                let directory_id = if with_directories {
                    u128::from_be_bytes(reader.array("voter directory id")?)
                } else {
                    0
                };
                reader.skip_tagged_fields()?;
                voters.push(ReplicaKey::from_wire(id, directory_id));
            }
            Ok::<_, RecordError>(voters)
        };
        let (voters, granting_voters) = (voters("voters")?, voters("granting voters")?);
        reader.skip_tagged_fields()?;
        *bytes = reader.rest();
        Ok(Self { version, leader_id, voters, granting_voters })
    }
}

/// The level of `kraft.version`. Kafka: `KRaftVersionRecord`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct KRaftVersionRecord {
    /// Written as 0 by Kafka, and ignored.
    pub version: i16,
    /// The feature level, which is not validated and may be unsupported.
    pub kraft_version: i16,
}

impl KRaftVersionRecord {
    /// Appends the message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.version.to_be_bytes());
        out.extend_from_slice(&self.kraft_version.to_be_bytes());
        out.push(NO_TAGGED_FIELDS);
    }

    /// Decodes a message from the start of `bytes`, and advances `bytes`.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(bytes: &mut &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader::new(bytes);
        let version = reader.int16("version")?;
        let kraft_version = reader.int16("kraft.version")?;
        reader.skip_tagged_fields()?;
        *bytes = reader.rest();
        Ok(Self { version, kraft_version })
    }
}

/// The start of a snapshot. Kafka: `SnapshotHeaderRecord`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct SnapshotHeaderRecord {
    /// Written as 0 by Kafka, and ignored.
    pub version: i16,
    /// The timestamp of the last log record that the snapshot contains.
    pub last_contained_log_timestamp: Timestamp,
}

impl SnapshotHeaderRecord {
    /// Appends the message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.version.to_be_bytes());
        out.extend_from_slice(&self.last_contained_log_timestamp.as_millis().to_be_bytes());
        out.push(NO_TAGGED_FIELDS);
    }

    /// Decodes a message from the start of `bytes`, and advances `bytes`.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(bytes: &mut &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader::new(bytes);
        let version = reader.int16("version")?;
        let last_contained_log_timestamp = Timestamp::from_millis(reader.int64("timestamp")?);
        reader.skip_tagged_fields()?;
        *bytes = reader.rest();
        Ok(Self { version, last_contained_log_timestamp })
    }
}

/// The end of a snapshot. Kafka: `SnapshotFooterRecord`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct SnapshotFooterRecord {
    /// Written as 0 by Kafka, and ignored.
    pub version: i16,
}

impl SnapshotFooterRecord {
    /// Appends the message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.version.to_be_bytes());
        out.push(NO_TAGGED_FIELDS);
    }

    /// Decodes a message from the start of `bytes`, and advances `bytes`.
    ///
    /// # Errors
    /// [`RecordError`].
    pub fn decode(bytes: &mut &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader::new(bytes);
        let version = reader.int16("version")?;
        reader.skip_tagged_fields()?;
        *bytes = reader.rest();
        Ok(Self { version })
    }
}
