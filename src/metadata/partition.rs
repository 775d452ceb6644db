//! A partition in the image.

use super::error::ReplayError;
use super::record::{List, PartitionChangeRecord, PartitionRecord};
use crate::log_directory::LogDirectoryId;
use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt;

/// The maximum number of replicas that are stored inline, without an allocation.
const MAX_INLINE_REPLICAS: usize = 3;

/// The controller's state of a partition: its replicas, leader, ISR and epochs.
#[derive(Clone, PartialEq, Eq)]
pub struct PartitionRegistration {
    leader: i32,
    leader_epoch: i32,
    partition_epoch: i32,
    is_recovering: bool,
    lists: StoredLists,
}

/// The replica lists and directories of a partition, with one directory for each replica.
///
/// Invariant: `Inline` whenever the lists are within its capacity, with zeros in unused slots, so
/// that equal lists have equal representations.
#[derive(Clone, PartialEq, Eq)]
enum StoredLists {
    /// The usual partition: up to three replicas, no reassignment and no ELR.
    Inline {
        replica_count: u8,
        isr_count: u8,
        replicas: [i32; MAX_INLINE_REPLICAS],
        isr: [i32; MAX_INLINE_REPLICAS],
        directories: [LogDirectoryId; MAX_INLINE_REPLICAS],
    },
    Boxed {
        /// The lists of [`ReplicaLists::brokers`], concatenated.
        brokers: Box<[i32]>,
        /// Where each list ends in `brokers`.
        list_ends: [u32; 6],
        directories: Box<[LogDirectoryId]>,
    },
}

/// The replica lists and directories of a partition, borrowed from a record or a registration.
#[derive(Default)]
struct ReplicaLists<'a> {
    replicas: List<'a, i32>,
    isr: List<'a, i32>,
    removing: List<'a, i32>,
    adding: List<'a, i32>,
    elr: List<'a, i32>,
    last_known_elr: List<'a, i32>,
    /// One for each replica, or empty if all are [`LogDirectoryId::MIGRATING`].
    directories: List<'a, LogDirectoryId>,
}

impl<'a> ReplicaLists<'a> {
    const fn brokers(&self) -> [&List<'a, i32>; 6] {
        [&self.replicas, &self.isr, &self.removing, &self.adding, &self.elr, &self.last_known_elr]
    }

    #[inline]
    fn to_stored(&self) -> StoredLists {
        let [replicas, isr, others @ ..] = self.brokers();
        let inline_count = |list: &List<'_, i32>| {
            u8::try_from(list.len()).ok().filter(|_| list.len() <= MAX_INLINE_REPLICAS)
        };
        if let (Some(replica_count), Some(isr_count)) = (inline_count(replicas), inline_count(isr))
            && others.iter().all(|list| list.is_empty())
        {
            return StoredLists::Inline {
                replica_count,
                isr_count,
                replicas: to_inline_array(replicas.iter()),
                isr: to_inline_array(isr.iter()),
                directories: to_inline_array(self.directories.iter()),
            };
        }
        let mut end = 0_u32;
        let list_ends = self.brokers().map(|list| {
            end = end.saturating_add(list.len().try_into().unwrap_or(u32::MAX));
            end
        });
        let migrating = core::iter::repeat(LogDirectoryId::MIGRATING);
        StoredLists::Boxed {
            brokers: self.brokers().into_iter().flatten().collect(),
            list_ends,
            directories: self.directories.iter().chain(migrating).take(replicas.len()).collect(),
        }
    }

    /// Checks that the directories match the replicas. Directories that are all `MIGRATING` match
    /// any number of replicas, unless one record has both lists (`is_from_one_record`).
    #[inline]
    fn check_directories(&mut self, is_from_one_record: bool) -> Result<(), ReplayError> {
        let (directories, replicas) = (self.directories.len(), self.replicas.len());
        if directories == replicas || directories == 0 {
            return Ok(());
        }
        if is_from_one_record || self.directories.iter().any(|id| id != LogDirectoryId::MIGRATING) {
            return Err(ReplayError::DirectoryCount { directories, replicas });
        }
        self.directories = List::default();
        Ok(())
    }
}

#[inline]
fn to_inline_array<T: Copy + Default>(values: impl Iterator<Item = T>) -> [T; MAX_INLINE_REPLICAS] {
    let mut array = [T::default(); MAX_INLINE_REPLICAS];
    for (target, value) in array.iter_mut().zip(values) {
        *target = value;
    }
    array
}

const fn is_recovering(state: i8) -> Result<bool, ReplayError> {
    match state {
        0 | 1 => Ok(state == 1),
        value => Err(ReplayError::InvalidValue { field: "leader_recovery_state", value }),
    }
}

impl PartitionRegistration {
    /// The brokers that hold a replica, the preferred leader first.
    #[inline]
    pub fn replicas(&self) -> &[i32] {
        self.list(0)
    }

    /// The in-sync replicas.
    pub fn isr(&self) -> &[i32] {
        self.list(1)
    }

    /// The replicas that a reassignment is removing.
    pub fn removing_replicas(&self) -> &[i32] {
        self.list(2)
    }

    /// The replicas that a reassignment is adding.
    pub fn adding_replicas(&self) -> &[i32] {
        self.list(3)
    }

    /// The eligible leader replicas (KIP-966): out of the ISR, but with all committed records.
    pub fn elr(&self) -> &[i32] {
        self.list(4)
    }

    /// The last known eligible leader replicas.
    pub fn last_known_elr(&self) -> &[i32] {
        self.list(5)
    }

    /// The log directory of each replica, in the order of [`replicas`](Self::replicas).
    pub fn directories(&self) -> &[LogDirectoryId] {
        match &self.lists {
            StoredLists::Inline { replica_count, directories, .. } => {
                directories.get(..usize::from(*replica_count)).unwrap_or_default()
            }
            StoredLists::Boxed { directories, .. } => directories,
        }
    }

    /// The log directory of the replica on `broker`, if that broker has a replica.
    pub fn directory(&self, broker: i32) -> Option<LogDirectoryId> {
        let index = self.replicas().iter().position(|&replica| replica == broker)?;
        self.directories().get(index).copied()
    }

    /// The leader, if there is one.
    pub const fn leader(&self) -> Option<i32> {
        if self.leader == -1 { None } else { Some(self.leader) }
    }

    /// The leader epoch, which each election increments.
    pub const fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// The partition epoch, which each change increments.
    pub const fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    /// Whether the leader was elected uncleanly and has not recovered yet (KIP-704).
    pub const fn is_recovering(&self) -> bool {
        self.is_recovering
    }

    /// The list at this index of [`ReplicaLists::brokers`].
    #[inline]
    fn list(&self, index: usize) -> &[i32] {
        let list = match (&self.lists, index) {
            (StoredLists::Inline { replica_count: count, replicas: list, .. }, 0)
            | (StoredLists::Inline { isr_count: count, isr: list, .. }, 1) => {
                list.get(..usize::from(*count))
            }
            (StoredLists::Inline { .. }, _) => None,
            (StoredLists::Boxed { brokers, list_ends, .. }, _) => {
                let end = |index: usize| list_ends.get(index).map_or(0, |&end| end as usize);
                brokers.get(index.checked_sub(1).map_or(0, end)..end(index))
            }
        };
        list.unwrap_or_default()
    }

    /// The registration for a partition of an [`ImageDelta`](super::ImageDelta): all replicas are
    /// in sync, and the first is the leader.
    pub(super) fn with_replicas(replicas: &Arc<[i32]>) -> Self {
        let list = List::from(&**replicas);
        Self {
            leader: replicas.first().copied().unwrap_or(-1),
            leader_epoch: 0,
            partition_epoch: 0,
            is_recovering: false,
            lists: ReplicaLists { replicas: list, isr: list, ..ReplicaLists::default() }
                .to_stored(),
        }
    }

    #[inline]
    pub(super) fn from_record(record: &PartitionRecord<'_>) -> Result<Self, ReplayError> {
        let mut lists = ReplicaLists {
            replicas: record.replicas,
            isr: record.isr,
            removing: record.removing_replicas,
            adding: record.adding_replicas,
            elr: record.eligible_leader_replicas.unwrap_or_default(),
            last_known_elr: record.last_known_elr.unwrap_or_default(),
            directories: record.directories,
        };
        lists.check_directories(true)?;
        Ok(Self {
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            is_recovering: is_recovering(record.leader_recovery_state)?,
            lists: lists.to_stored(),
        })
    }

    /// Returns the registration with a change record applied. The record has no epochs: they are
    /// incremented here.
    pub(super) fn merge(&self, record: &PartitionChangeRecord<'_>) -> Result<Self, ReplayError> {
        let mut lists = ReplicaLists {
            replicas: record.replicas.unwrap_or_else(|| self.replicas().into()),
            isr: record.isr.unwrap_or_else(|| self.isr().into()),
            removing: record.removing_replicas.unwrap_or_else(|| self.removing_replicas().into()),
            adding: record.adding_replicas.unwrap_or_else(|| self.adding_replicas().into()),
            elr: record.eligible_leader_replicas.unwrap_or_else(|| self.elr().into()),
            last_known_elr: record.last_known_elr.unwrap_or_else(|| self.last_known_elr().into()),
            directories: record.directories.unwrap_or_else(|| self.directories().into()),
        };
        lists.check_directories(record.replicas.is_some() && record.directories.is_some())?;
        let is_election = record.leader != PartitionChangeRecord::NO_LEADER_CHANGE;
        Ok(Self {
            leader: if is_election { record.leader } else { self.leader },
            leader_epoch: self.leader_epoch.wrapping_add(is_election.into()),
            partition_epoch: self.partition_epoch.wrapping_add(1),
            is_recovering: match record.leader_recovery_state {
                PartitionChangeRecord::NO_RECOVERY_CHANGE => self.is_recovering,
                state => is_recovering(state)?,
            },
            lists: lists.to_stored(),
        })
    }
}

impl fmt::Debug for PartitionRegistration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartitionRegistration")
            .field("leader", &self.leader)
            .field("leader_epoch", &self.leader_epoch)
            .field("partition_epoch", &self.partition_epoch)
            .field("is_recovering", &self.is_recovering)
            .field("replicas", &self.replicas())
            .field("isr", &self.isr())
            .field("removing_replicas", &self.removing_replicas())
            .field("adding_replicas", &self.adding_replicas())
            .field("elr", &self.elr())
            .field("last_known_elr", &self.last_known_elr())
            .field("directories", &self.directories())
            .finish_non_exhaustive()
    }
}
