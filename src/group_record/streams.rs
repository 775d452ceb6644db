//! The records of streams groups (KIP-1071).

mod member;
mod record;
mod topology;

pub use member::{
    Endpoint, StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataValue,
    StreamsGroupTargetAssignmentMemberValue, TaskIds,
};
pub use record::{
    StreamsGroupRecord, StreamsGroupTargetAssignmentMetadataValue, StreamsRecordValue,
};
pub use topology::{CopartitionGroup, InternalTopic, StreamsTopology, Subtopology};

use super::error::GroupRecordError;
use super::read_version;
use super::strict_reader::{StrictReader, put_version_and_epoch};
use crate::codec::{self, Flexible, flexible_struct, put_tagged_field, put_uvarint};
use alloc::string::String;
use alloc::vec::Vec;

/// The sentinel for no topology epoch, and the default of the tagged epoch fields.
const NO_EPOCH: i32 = -1;

/// The value of a streams group's metadata record (KIP-1071, KIP-1331).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct StreamsGroupMetadataValue {
    /// The group epoch.
    pub epoch: i32,
    /// The metadata hash; 0 for none.
    pub metadata_hash: i64,
    /// The last validated topology epoch; -1 for none.
    pub validated_topology_epoch: i32,
    /// The configs of the last assignment. Kafka always writes a list, even an empty one, and reads
    /// a missing list as empty.
    pub last_assignment_configs: Option<Vec<AssignmentConfig>>,
    /// The epoch of the topology whose description the topology description plugin has stored; -1
    /// for none, -2 if it is unknown whether the plugin has a description.
    pub stored_description_topology_epoch: i32,
    /// The epoch of the topology whose description the plugin rejected permanently; -1 for none.
    pub failed_description_topology_epoch: i32,
}

/// One config of an assignment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct AssignmentConfig {
    /// The config name.
    pub key: String,
    /// The config value.
    pub value: String,
}

flexible_struct!(AssignmentConfig: key, value);

impl StreamsGroupMetadataValue {
    /// Creates a value whose tagged fields have their defaults.
    pub(crate) const fn new(epoch: i32, metadata_hash: i64) -> Self {
        Self {
            epoch,
            metadata_hash,
            validated_topology_epoch: NO_EPOCH,
            last_assignment_configs: None,
            stored_description_topology_epoch: NO_EPOCH,
            failed_description_topology_epoch: NO_EPOCH,
        }
    }

    /// Appends the value's bytes to `out`, its version first.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_version_and_epoch(out, self.epoch);
        out.extend_from_slice(&self.metadata_hash.to_be_bytes());
        let epoch = |epoch: i32| (epoch != NO_EPOCH).then(|| epoch.to_be_bytes().to_vec());
        let fields = [
            epoch(self.validated_topology_epoch),
            self.last_assignment_configs.as_ref().map(|configs| {
                let mut field = Vec::new();
                configs.put(&mut field);
                field
            }),
            epoch(self.stored_description_topology_epoch),
            epoch(self.failed_description_topology_epoch),
        ];
        put_uvarint(fields.iter().flatten().map(|_| 1).sum(), out);
        for (tag, field) in (0..).zip(fields) {
            if let Some(field) = field {
                put_tagged_field(tag, &field, out);
            }
        }
    }

    /// Reads a value, its version first.
    ///
    /// # Errors
    /// [`GroupRecordError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, GroupRecordError> {
        let mut reader = StrictReader(bytes);
        let mut value = Self::new(reader.version_and_epoch()?, i64::from_be_bytes(reader.array()?));
        reader.tagged_fields(|tag, field| {
            let epoch = match tag {
                0 => &mut value.validated_topology_epoch,
                1 => {
                    value.last_assignment_configs = read_configs(field)?;
                    return Ok(true);
                }
                2 => &mut value.stored_description_topology_epoch,
                3 => &mut value.failed_description_topology_epoch,
                _ => return Ok(false),
            };
            *epoch = i32::from_be_bytes(field.array()?);
            Ok(true)
        })?;
        reader.expect_end()?;
        Ok(value)
    }

    /// Decodes a value while a coordinator loads. Unlike `decode`, it is as lenient as Kafka.
    fn read(bytes: &[u8]) -> Result<Self, GroupRecordError> {
        let mut reader = codec::Reader::new(bytes);
        read_version(&mut reader, 0)?;
        let mut value = Self::new(reader.int32("epoch")?, reader.int64("metadata hash")?);
        reader.tagged_fields(|tag, field| -> Result<(), GroupRecordError> {
            match tag {
                0 => value.validated_topology_epoch = Flexible::read(field)?,
                1 => value.last_assignment_configs = Flexible::read(field)?,
                2 => value.stored_description_topology_epoch = Flexible::read(field)?,
                3 => value.failed_description_topology_epoch = Flexible::read(field)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(value)
    }
}

fn read_configs(
    field: &mut StrictReader<'_>,
) -> Result<Option<Vec<AssignmentConfig>>, GroupRecordError> {
    let Some(count) = field.compact_length()? else { return Ok(None) };
    let mut configs = Vec::new();
    for _ in 0..count {
        let [key, value] = [field.compact_string()?, field.compact_string()?].map(String::from);
        field.tagged_fields(|_, _| Ok(false))?;
        configs.push(AssignmentConfig { key, value });
    }
    Ok(Some(configs))
}
