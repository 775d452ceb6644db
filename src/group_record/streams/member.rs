//! The three records of a member of a streams group.

use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::{
    Flexible, Malformed, Nullable, Reader, flexible_struct, put_long_tag, put_uvarint,
};

/// The metadata of a member of a streams group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct StreamsGroupMemberMetadataValue {
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// Its rack.
    pub rack_id: Option<String>,
    /// The client id of its requests.
    pub client_id: String,
    /// Where it connects from.
    pub client_host: String,
    /// How long it may take to revoke tasks, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The epoch of the topology that it has joined with.
    pub topology_epoch: i32,
    /// The instance of the application that it is a thread of.
    pub process_id: String,
    /// Where its process serves interactive queries.
    pub user_endpoint: Option<Endpoint>,
    /// Its tags, by key.
    pub client_tags: Vec<(String, String)>,
}

/// Where a process serves interactive queries: the client's `application.server`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct Endpoint {
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// Tasks of one subtopology.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct TaskIds {
    /// The subtopology.
    pub subtopology_id: String,
    /// The partition of each task.
    pub partitions: Vec<i32>,
    /// The epochs at which the member got them, in the same order. Only the active tasks of a
    /// current assignment have them, and older brokers do not write them.
    pub assignment_epochs: Option<Vec<i32>>,
}

/// The tasks that a member of a streams group is to have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct StreamsGroupTargetAssignmentMemberValue {
    /// The tasks to process.
    pub active_tasks: Vec<TaskIds>,
    /// The tasks whose state to replicate.
    pub standby_tasks: Vec<TaskIds>,
    /// The tasks whose state to restore, before they become active.
    pub warmup_tasks: Vec<TaskIds>,
}

/// The tasks that a member of a streams group has now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct StreamsGroupCurrentMemberAssignmentValue {
    /// The member's epoch.
    pub epoch: i32,
    /// Its previous epoch.
    pub previous_epoch: i32,
    /// 1 if it is stable, 2 if it has tasks to revoke, 3 if it waits for tasks of other members.
    pub state: i8,
    /// The tasks that it processes.
    pub active_tasks: Vec<TaskIds>,
    /// The tasks whose state it replicates.
    pub standby_tasks: Vec<TaskIds>,
    /// The tasks whose state it restores.
    pub warmup_tasks: Vec<TaskIds>,
    /// The active tasks that it has to revoke.
    pub active_tasks_pending_revocation: Vec<TaskIds>,
    /// The standby tasks that it has to revoke.
    pub standby_tasks_pending_revocation: Vec<TaskIds>,
    /// The warm-up tasks that it has to revoke.
    pub warmup_tasks_pending_revocation: Vec<TaskIds>,
}

flexible_struct!(StreamsGroupMemberMetadataValue:
    instance_id, rack_id, client_id, client_host, rebalance_timeout_ms, topology_epoch, process_id,
    user_endpoint, client_tags
);
flexible_struct!(Endpoint: host, port);
flexible_struct!(StreamsGroupTargetAssignmentMemberValue: active_tasks, standby_tasks, warmup_tasks);
flexible_struct!(StreamsGroupCurrentMemberAssignmentValue:
    epoch, previous_epoch, state, active_tasks, standby_tasks, warmup_tasks,
    active_tasks_pending_revocation, standby_tasks_pending_revocation,
    warmup_tasks_pending_revocation
);

impl Nullable for Endpoint {}

impl Flexible for TaskIds {
    fn put(&self, out: &mut Vec<u8>) {
        self.subtopology_id.put(out);
        self.partitions.put(out);
        put_uvarint(u32::from(self.assignment_epochs.is_some()), out);
        if let Some(epochs) = &self.assignment_epochs {
            put_long_tag(0, out, |out| epochs.put(out));
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (subtopology_id, partitions) = (String::read(reader)?, Vec::read(reader)?);
        let mut assignment_epochs = None;
        reader.tagged_fields(|tag, field| -> Result<(), Malformed> {
            if tag == 0 {
                assignment_epochs = Flexible::read(field)?;
            }
            Ok(())
        })?;
        Ok(Self { subtopology_id, partitions, assignment_epochs })
    }
}
