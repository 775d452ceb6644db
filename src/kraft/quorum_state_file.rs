//! The quorum-state file: an [`ElectionState`] as a line of JSON, byte-identical to Kafka's.

use crate::kraft::election_state::ElectionState;
use crate::kraft::voters::{DirectoryId, KRaftVersion, ParseDirectoryIdError, ReplicaKey};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use serde_json::{Map, Value};
use thiserror::Error;

/// The maximum line length in bytes. It exceeds any valid file, and bounds the cost of parsing a
/// corrupt one.
const MAX_LINE_BYTES: usize = 1 << 20;

/// The string for "no directory id".
const NO_DIRECTORY: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// The id for "no node".
const NO_NODE: i32 = -1;

/// A quorum-state file cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum QuorumStateError {
    /// The first line exceeds the maximum length of a valid file.
    #[error("the first line has {length} bytes, at most {MAX_LINE_BYTES} are read")]
    Length {
        /// The first line's length.
        length: usize,
    },
    /// The first line is not a JSON object.
    #[error("the first line is not a JSON object: {reason}")]
    NotAnObject {
        /// The JSON parser's message.
        reason: String,
    },
    /// The object has no version.
    #[error("the object has no data_version")]
    NoVersion,
    /// The file has an unknown version (KAFKA-15412: it must not be read as a known one).
    #[error("data_version {version} is not supported")]
    UnsupportedVersion {
        /// The file's version.
        version: i64,
    },
    /// A field is missing, of another type, or out of range.
    #[error("field {field} is missing or invalid")]
    Field {
        /// The field's name.
        field: &'static str,
    },
    /// `votedDirectoryId` is not a valid directory id.
    #[error("votedDirectoryId: {0}")]
    Directory(ParseDirectoryIdError),
}

impl ElectionState {
    /// Serialises the quorum-state file: in file version 0 at `kraft.version` 0, and in file
    /// version 1 otherwise.
    ///
    /// Version 0 does not store the voted directory id. Version 1 does not store the voter ids.
    pub fn to_file(&self, version: KRaftVersion) -> String {
        let leader_id = self.leader_id.unwrap_or(NO_NODE);
        let epoch = self.epoch;
        let voted_id = self.voted_key.map_or(NO_NODE, |key| key.id);
        match version {
            KRaftVersion::V0 => {
                let voters: Vec<_> =
                    self.voters.iter().map(|id| format!(r#"{{"voterId":{id}}}"#)).collect();
                let voters = voters.join(",");
                format!(
                    r#"{{"clusterId":"","leaderId":{leader_id},"leaderEpoch":{epoch},"votedId":{voted_id},"appliedOffset":0,"currentVoters":[{voters}],"data_version":0}}"#
                )
            }
            KRaftVersion::V1 => {
                let directory = self.voted_key.and_then(|key| key.directory_id);
                let directory =
                    directory.map_or_else(|| NO_DIRECTORY.to_string(), |id| id.to_string());
                format!(
                    r#"{{"leaderId":{leader_id},"leaderEpoch":{epoch},"votedId":{voted_id},"votedDirectoryId":"{directory}","data_version":1}}"#
                )
            }
        }
    }

    /// Parses a file of either version. Only the first line is read, and unknown fields are
    /// ignored.
    ///
    /// It is stricter than Kafka's reader, but only on content that no replica writes: numbers must
    /// be integers, ids at least -1, and nothing may follow the object on its line.
    ///
    /// # Errors
    ///
    /// The first line is not a valid quorum-state object.
    pub fn from_file(content: &[u8]) -> Result<Self, QuorumStateError> {
        let line = content.split(|byte| matches!(byte, b'\n' | b'\r')).next().unwrap_or_default();
        if line.len() > MAX_LINE_BYTES {
            return Err(QuorumStateError::Length { length: line.len() });
        }
        let fields: Map<String, Value> = serde_json::from_slice(line)
            .map_err(|error| QuorumStateError::NotAnObject { reason: error.to_string() })?;
        let fields = JsonFields(&fields);

        let version = fields.0.get("data_version").ok_or(QuorumStateError::NoVersion)?;
        let version = version.as_i64().ok_or(QuorumStateError::Field { field: "data_version" })?;
        let voters = match version {
            0 => {
                fields.string("clusterId")?;
                fields.integer("appliedOffset")?;
                fields.voters()?
            }
            1 if fields.0.contains_key("currentVoters") && !fields.voters()?.is_empty() => {
                return Err(QuorumStateError::Field { field: "currentVoters" });
            }
            1 => Vec::new(),
            version => return Err(QuorumStateError::UnsupportedVersion { version }),
        };
        let directory_id = fields.directory(version)?;
        let leader_id = fields.node_id("leaderId")?;
        let voted_id = fields.node_id("votedId")?;
        Ok(Self::new(
            fields.int32_at_least("leaderEpoch", i32::MIN)?,
            leader_id,
            voted_id.map(|id| ReplicaKey { id, directory_id }),
            voters,
        ))
    }
}

/// The fields of the file's object.
struct JsonFields<'a>(&'a Map<String, Value>);

impl JsonFields<'_> {
    fn get(&self, field: &'static str) -> Result<&Value, QuorumStateError> {
        self.0.get(field).ok_or(QuorumStateError::Field { field })
    }

    fn string(&self, field: &'static str) -> Result<&str, QuorumStateError> {
        self.get(field)?.as_str().ok_or(QuorumStateError::Field { field })
    }

    fn integer(&self, field: &'static str) -> Result<i64, QuorumStateError> {
        self.get(field)?.as_i64().ok_or(QuorumStateError::Field { field })
    }

    fn int32_at_least(&self, field: &'static str, min: i32) -> Result<i32, QuorumStateError> {
        let number = i32::try_from(self.integer(field)?).ok().filter(|number| *number >= min);
        number.ok_or(QuorumStateError::Field { field })
    }

    fn node_id(&self, field: &'static str) -> Result<Option<i32>, QuorumStateError> {
        Ok(Some(self.int32_at_least(field, NO_NODE)?).filter(|id| *id != NO_NODE))
    }

    fn voters(&self) -> Result<Vec<i32>, QuorumStateError> {
        let field = "currentVoters";
        let voters = self.get(field)?.as_array().ok_or(QuorumStateError::Field { field })?;
        let ids = voters
            .iter()
            .map(|voter| JsonFields(voter.as_object()?).int32_at_least("voterId", 0).ok());
        ids.collect::<Option<_>>().ok_or(QuorumStateError::Field { field })
    }

    /// Reads `votedDirectoryId`, which is required in version 1 and optional in version 0.
    fn directory(&self, version: i64) -> Result<Option<DirectoryId>, QuorumStateError> {
        let field = "votedDirectoryId";
        if version == 0 && !self.0.contains_key(field) {
            return Ok(None);
        }
        match self.string(field)?.parse() {
            Ok(id) => Ok(Some(id)),
            Err(ParseDirectoryIdError::Zero) => Ok(None),
            Err(error) => Err(QuorumStateError::Directory(error)),
        }
    }
}
