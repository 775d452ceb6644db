//! The record values of a streams group member: metadata, target assignment and current assignment.

use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::{
    Flexible, Malformed, Nullable, Reader, flexible_struct, put_tagged_field_with, put_uvarint,
};

/// The metadata of a member of a streams group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct StreamsGroupMemberMetadataValue {
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's rack id.
    pub rack_id: Option<String>,
    /// The `client.id`.
    pub client_id: String,
    /// The client's host address.
    pub client_host: String,
    /// The rebalance timeout: how long the member may take to revoke tasks, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The topology epoch that the member joined with.
    pub topology_epoch: i32,
    /// The process id of the application instance in which the member is a stream thread.
    pub process_id: String,
    /// The endpoint at which the member's process serves interactive queries.
    pub user_endpoint: Option<Endpoint>,
    /// The client tags, as keys and values.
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
    /// The assignment epoch of each task, in the same order. Only the active tasks of a current
    /// assignment have these epochs, and older brokers do not write them.
    pub assignment_epochs: Option<Vec<i32>>,
}

/// The target assignment of a member of a streams group.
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

/// The current assignment of a member of a streams group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct StreamsGroupCurrentMemberAssignmentValue {
    /// The member epoch.
    pub epoch: i32,
    /// The previous member epoch.
    pub previous_epoch: i32,
    /// The member state: 1 for stable, 2 for unrevoked tasks, 3 for unreleased tasks, which other
    /// members still own.
    pub state: i8,
    /// The assigned active tasks.
    pub active_tasks: Vec<TaskIds>,
    /// The assigned standby tasks.
    pub standby_tasks: Vec<TaskIds>,
    /// The assigned warm-up tasks.
    pub warmup_tasks: Vec<TaskIds>,
    /// The active tasks that the member has to revoke.
    pub active_tasks_pending_revocation: Vec<TaskIds>,
    /// The standby tasks that the member has to revoke.
    pub standby_tasks_pending_revocation: Vec<TaskIds>,
    /// The warm-up tasks that the member has to revoke.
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
            put_tagged_field_with(0, out, |out| epochs.put(out));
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
