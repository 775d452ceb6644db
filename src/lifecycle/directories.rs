//! Reporting to the controller which log directory holds a replica (KIP-858).

use crate::log_directory::LogDirectoryId;
use crate::metadata::ImageUpdate;
use crate::metadata::features::MV_DIRECTORIES;
use crate::topic::TopicIdPartition;
use alloc::vec::Vec;

/// An entry of an `AssignReplicasToDirs` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "a pair of protocol fields")]
pub struct DirectoryAssignment {
    /// The directory that holds the replica.
    pub directory: LogDirectoryId,
    /// The partition.
    pub partition: TopicIdPartition,
}

/// Returns the assignments for `AssignReplicasToDirs`. `directory_of` returns the directory that
/// actually holds a replica. Each of the broker's replicas in the update gets an assignment if the
/// image has a different directory for it. O(changed partitions).
///
/// Such a replica is offline until the controller has the assignment, so retry the request after an
/// error. A broker with only one directory must also send assignments whenever that directory has a
/// new id. An assignment triggers no leader election, but unfencing does: wait until the initial
/// assignments are acknowledged before calling [`ready`](super::BrokerLifecycle::ready).
pub fn directory_assignments(
    update: &ImageUpdate,
    broker: i32,
    mut directory_of: impl FnMut(TopicIdPartition) -> LogDirectoryId,
) -> Vec<DirectoryAssignment> {
    if update.image().metadata_version() < Some(MV_DIRECTORIES) {
        return Vec::new();
    }
    let is_upgrade = update.previous().metadata_version() < Some(MV_DIRECTORIES);
    let full_update = is_upgrade.then(|| update.from_empty());
    let partitions = full_update.as_ref().unwrap_or(update).partitions();
    let misplaced = partitions.filter_map(|changed| {
        let assigned = changed.after?.directory(broker)?;
        let partition = TopicIdPartition::new(changed.topic_id, changed.partition);
        let directory = directory_of(partition);
        (directory != assigned).then_some(DirectoryAssignment { directory, partition })
    });
    misplaced.collect()
}
