//! Routing of group ids and transactional ids to their partitions, and the coordinators of the
//! partitions that this broker leads.

use alloc::collections::BTreeMap;
use thiserror::Error;

use crate::error_code::ErrorCode;
use crate::events::debug;

/// Returns the partition of `__consumer_offsets` or `__transaction_state` that a group id or
/// transactional id belongs to, by Java's `String.hashCode`. O(length).
///
/// The partition count must never change. Otherwise ids would map to other coordinators, which do
/// not have their state.
///
/// ```
/// use kafka_coordination::partition_of;
///
/// assert_eq!(partition_of("payments-0", 50), 22);
/// ```
#[doc(alias = "partitionFor")]
pub fn partition_of(id: &str, partitions: u32) -> u32 {
    // `i32::MIN` has no absolute value; Kafka's `Utils.abs` returns 0 for it.
    let hash = java_hash(id).checked_abs().unwrap_or_default().cast_unsigned();
    hash.checked_rem(partitions).unwrap_or_default()
}

/// Java's `String.hashCode`. O(length).
pub(crate) fn java_hash(string: &str) -> i32 {
    let units = string.encode_utf16();
    units.fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// The lifecycle state of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// The coordinator is replaying its partition.
    Loading,
    /// The coordinator serves requests.
    Ready,
    /// Another coordinator has taken over.
    Closed,
}

impl Status {
    /// Returns the error code for a request while the coordinator is loading or closed.
    pub(crate) const fn check_available(self) -> Result<(), ErrorCode> {
        match self {
            Self::Ready => Ok(()),
            Self::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            Self::Closed => Err(ErrorCode::NotCoordinator),
        }
    }
}

/// Why this broker cannot serve a group id or transactional id. The client retries, or rediscovers
/// the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CoordinatorError {
    /// This broker is not the coordinator, because it does not lead the partition.
    #[doc(alias = "NOT_COORDINATOR")]
    #[error("partition {partition} has its coordinator elsewhere")]
    Elsewhere {
        /// The partition of the coordinator's log.
        partition: u32,
    },
    /// The partition is being loaded.
    #[error("partition {partition} is being loaded")]
    Loading {
        /// The partition of the coordinator's log.
        partition: u32,
    },
}

impl CoordinatorError {
    /// Kafka's error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Elsewhere { .. } => ErrorCode::NotCoordinator,
            Self::Loading { .. } => ErrorCode::CoordinatorLoadInProgress,
        }
    }
}

/// A coordinator with the coordinator epoch in which it was created.
#[derive(Clone, Debug)]
struct CoordinatorEntry<M> {
    epoch: i32,
    is_loading: bool,
    coordinator: M,
}

/// The coordinators of one broker: one for each partition of `__consumer_offsets`, or of
/// `__transaction_state`, that the broker leads.
///
/// `M` is the host's handle to a coordinator: the coordinator itself, a lock around it, or the
/// sender of a channel to its task. A coordinator exists for one leader epoch of its partition.
/// Pass the results of writes and calls to the coordinator that requested them, [looked
/// up](Self::at) by partition and epoch, and drop the results if that coordinator no longer exists.
///
/// ```
/// use kafka_coordination::{CoordinatorError, Coordinators};
///
/// let mut coordinators = Coordinators::new(50);
/// let elsewhere = CoordinatorError::Elsewhere { partition: 22 };
/// assert_eq!(coordinators.find("payments-0"), Err(elsewhere));
///
/// // The broker is elected, reads the partition, and serves it.
/// coordinators.elected(22, 5, "handle");
/// let loading = CoordinatorError::Loading { partition: 22 };
/// assert_eq!(coordinators.find("payments-0"), Err(loading));
/// assert_eq!(coordinators.all().count(), 1);
/// assert!(coordinators.loaded(22, 5));
/// assert_eq!(coordinators.find("payments-0"), Ok(&mut "handle"));
/// ```
#[derive(Clone, Debug)]
pub struct Coordinators<M> {
    partitions: u32,
    elected: BTreeMap<u32, CoordinatorEntry<M>>,
    /// The highest leader epoch seen in an election or a resignation, by partition.
    epochs: BTreeMap<u32, i32>,
}

impl<M> Coordinators<M> {
    /// Creates an empty set of coordinators, for a topic with this partition count.
    pub const fn new(partitions: u32) -> Self {
        Self { partitions, elected: BTreeMap::new(), epochs: BTreeMap::new() }
    }

    /// Reports that this broker leads a partition from this leader epoch on, and marks the
    /// partition as loading. `coordinator` is its new coordinator. Returns the coordinator that the
    /// host must close: the previous one, or `coordinator` itself if the election is stale. An
    /// election with the current epoch reloads the partition. O(log partitions), like the methods
    /// below.
    ///
    /// Deviation: elections and resignations of an earlier epoch are ignored, as by Kafka's group
    /// coordinator. Kafka's transaction coordinator acts on them.
    #[doc(alias = "onElection")]
    pub fn elected(&mut self, partition: u32, epoch: i32, coordinator: M) -> Option<M> {
        let latest = self.epochs.entry(partition).or_insert(epoch);
        if epoch < *latest {
            debug!(partition, epoch, latest, "stale coordinator election ignored");
            return Some(coordinator);
        }
        *latest = epoch;
        let elected = CoordinatorEntry { epoch, is_loading: true, coordinator };
        self.elected.insert(partition, elected).map(|previous| previous.coordinator)
    }

    /// Marks a partition as loaded. Returns whether the coordinator of this epoch was still
    /// loading. If not, there was another election in the meantime.
    pub fn loaded(&mut self, partition: u32, epoch: i32) -> bool {
        match self.elected.get_mut(&partition) {
            Some(elected) if elected.epoch == epoch && elected.is_loading => {
                elected.is_loading = false;
                true
            }
            _ => false,
        }
    }

    /// Reports that another broker leads the partition from this epoch on, or that the partition is
    /// deleted (`None`). Returns the coordinator, which the host must close.
    ///
    /// If the coordinator has this epoch or a later epoch, the resignation is stale and the
    /// coordinator is kept. After `None`, the partition's leader epochs may restart from 0.
    #[doc(alias = "onResignation")]
    pub fn resigned(&mut self, partition: u32, epoch: Option<i32>) -> Option<M> {
        if let Some(epoch) = epoch {
            let latest = self.epochs.entry(partition).or_insert(epoch);
            *latest = epoch.max(*latest);
            if self.elected.get(&partition)?.epoch >= epoch {
                debug!(partition, epoch, latest, "stale coordinator resignation ignored");
                return None;
            }
        } else {
            self.epochs.remove(&partition);
        }
        self.elected.remove(&partition).map(|elected| elected.coordinator)
    }

    /// Returns the coordinator of a group id or transactional id.
    ///
    /// # Errors
    /// [`CoordinatorError`] if the coordinator is on another broker, or not loaded yet.
    pub fn find(&mut self, id: &str) -> Result<&mut M, CoordinatorError> {
        self.get(partition_of(id, self.partitions))
    }

    /// The coordinator of a partition, for a request that is already routed.
    ///
    /// # Errors
    /// [`CoordinatorError`] if the coordinator is on another broker, or not loaded yet.
    pub fn get(&mut self, partition: u32) -> Result<&mut M, CoordinatorError> {
        match self.elected.get_mut(&partition) {
            None => Err(CoordinatorError::Elsewhere { partition }),
            Some(CoordinatorEntry { is_loading: true, .. }) => {
                Err(CoordinatorError::Loading { partition })
            }
            Some(elected) => Ok(&mut elected.coordinator),
        }
    }

    /// The coordinator of a partition in this epoch, loaded or not.
    pub fn at(&mut self, partition: u32, epoch: i32) -> Option<&mut M> {
        let elected = self.elected.get_mut(&partition).filter(|elected| elected.epoch == epoch);
        elected.map(|elected| &mut elected.coordinator)
    }

    /// Iterates over the loaded coordinators, each with its partition and epoch, for example to
    /// merge their lists of groups or transactions, or to find the earliest deadline.
    pub fn ready(&mut self) -> impl Iterator<Item = (u32, i32, &mut M)> {
        let ready = self.elected.iter_mut().filter(|(_, elected)| !elected.is_loading);
        ready.map(|(&partition, elected)| (partition, elected.epoch, &mut elected.coordinator))
    }

    /// Iterates over all coordinators, loaded or not, by partition. Each must receive metadata
    /// updates.
    pub fn all(&mut self) -> impl Iterator<Item = &mut M> {
        self.elected.values_mut().map(|elected| &mut elected.coordinator)
    }

    /// Whether any partition is being loaded. Listings of groups or transactions are then
    /// incomplete.
    pub fn is_loading(&self) -> bool {
        self.elected.values().any(|elected| elected.is_loading)
    }
}
