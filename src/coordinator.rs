//! Which broker coordinates an id: the partition of the id, and the coordinators of the partitions
//! that this broker leads.

use alloc::collections::BTreeMap;
use thiserror::Error;
use tracing::debug;

use crate::error_code::ErrorCode;

/// The partition of a coordinator's log that a group id or transactional id belongs to, by Java's
/// hash of the string. O(length).
///
/// The number of partitions must never change. Ids would get other coordinators, which do not know
/// them.
///
/// ```
/// use kafka_coordination::partition_of;
///
/// assert_eq!(partition_of("payments-0", 50), 22);
/// ```
pub fn partition_of(id: &str, partitions: u32) -> u32 {
    // Java has no positive counterpart of the lowest number; Kafka takes 0.
    let hash = java_hash(id).checked_abs().unwrap_or_default().cast_unsigned();
    hash.checked_rem(partitions).unwrap_or_default()
}

/// Java's hash of a string. O(length).
pub(crate) fn java_hash(text: &str) -> i32 {
    let units = text.encode_utf16();
    units.fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// The lifecycle state of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// It reads the partition.
    Loading,
    /// It serves requests.
    Ready,
    /// Another one has taken over.
    Closed,
}

impl Status {
    /// The code for requests that come too early or too late.
    pub(crate) const fn serve(self) -> Result<(), ErrorCode> {
        match self {
            Self::Ready => Ok(()),
            Self::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            Self::Closed => Err(ErrorCode::NotCoordinator),
        }
    }
}

/// The reason why there is no coordinator for an id on this broker. The client tries again, or
/// looks for the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CoordinatorError {
    /// This broker does not lead the partition.
    #[error("partition {partition} has its coordinator elsewhere")]
    Elsewhere {
        /// The partition of the coordinator's log.
        partition: u32,
    },
    /// The partition is being read.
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

/// A machine with the coordinator epoch under which it was made.
#[derive(Clone, Debug)]
struct Elected<M> {
    epoch: i32,
    is_loading: bool,
    machine: M,
}

/// The coordinators of one broker: one for each partition of their log that the broker leads.
///
/// `M` is what the host keeps a coordinator in: the coordinator itself, a lock around it, or the
/// sender to its task. A coordinator exists for one leader epoch of its partition. Hand results of
/// writes and calls to the coordinator that asked for them, [found](Self::at) by partition and
/// epoch, and drop them if it is gone.
///
/// ```
/// use kafka_coordination::{CoordinatorError, Coordinators};
///
/// let mut coordinators = Coordinators::new(50);
/// let elsewhere = CoordinatorError::Elsewhere { partition: 22 };
/// assert_eq!(coordinators.find("payments-0"), Err(elsewhere));
///
/// // The broker is elected, reads the partition, and serves it.
/// coordinators.elected(22, 5, "machine");
/// let loading = CoordinatorError::Loading { partition: 22 };
/// assert_eq!(coordinators.find("payments-0"), Err(loading));
/// assert_eq!(coordinators.all().count(), 1);
/// assert!(coordinators.loaded(22, 5));
/// assert_eq!(coordinators.find("payments-0"), Ok(&mut "machine"));
/// ```
#[derive(Clone, Debug)]
pub struct Coordinators<M> {
    partitions: u32,
    elected: BTreeMap<u32, Elected<M>>,
    /// The highest leader epoch that an election or a resignation has named, by partition.
    epochs: BTreeMap<u32, i32>,
}

impl<M> Coordinators<M> {
    /// No coordinators, for a log with so many partitions.
    pub const fn new(partitions: u32) -> Self {
        Self { partitions, elected: BTreeMap::new(), epochs: BTreeMap::new() }
    }

    /// This broker leads a partition from this epoch on, and begins to load it. Returns the
    /// coordinator that the host closes: the one that was there, or `machine` itself if the
    /// election is stale. An equal epoch loads the partition again. O(log partitions), like the
    /// methods below.
    ///
    /// Deviation: elections and resignations of an earlier epoch are ignored, as by Kafka's group
    /// coordinator. Its transaction coordinator follows them.
    pub fn elected(&mut self, partition: u32, epoch: i32, machine: M) -> Option<M> {
        let latest = self.epochs.entry(partition).or_insert(epoch);
        if epoch < *latest {
            debug!(partition, epoch, latest, "stale coordinator election ignored");
            return Some(machine);
        }
        *latest = epoch;
        let elected = Elected { epoch, is_loading: true, machine };
        self.elected.insert(partition, elected).map(|former| former.machine)
    }

    /// A partition is loaded. Returns whether its coordinator is still the one of this epoch. If
    /// not, there was another election in the meantime.
    pub fn loaded(&mut self, partition: u32, epoch: i32) -> bool {
        match self.elected.get_mut(&partition) {
            Some(elected) if elected.epoch == epoch && elected.is_loading => {
                elected.is_loading = false;
                true
            }
            _ => false,
        }
    }

    /// Another broker leads the partition from this epoch on, or the partition is deleted (`None`).
    /// Returns the coordinator, which the host closes.
    ///
    /// A coordinator of this epoch or a later one stays: the resignation is stale. After `None`,
    /// epochs may start over.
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
        self.elected.remove(&partition).map(|elected| elected.machine)
    }

    /// The coordinator of an id.
    ///
    /// # Errors
    /// [`CoordinatorError`] if it is on another broker, or not loaded yet.
    pub fn find(&mut self, id: &str) -> Result<&mut M, CoordinatorError> {
        self.get(partition_of(id, self.partitions))
    }

    /// The coordinator of a partition, for a request that is already routed.
    ///
    /// # Errors
    /// [`CoordinatorError`] if it is on another broker, or not loaded yet.
    pub fn get(&mut self, partition: u32) -> Result<&mut M, CoordinatorError> {
        match self.elected.get_mut(&partition) {
            None => Err(CoordinatorError::Elsewhere { partition }),
            Some(Elected { is_loading: true, .. }) => Err(CoordinatorError::Loading { partition }),
            Some(elected) => Ok(&mut elected.machine),
        }
    }

    /// The coordinator of a partition in this epoch, loaded or not.
    pub fn at(&mut self, partition: u32, epoch: i32) -> Option<&mut M> {
        let elected = self.elected.get_mut(&partition).filter(|elected| elected.epoch == epoch);
        elected.map(|elected| &mut elected.machine)
    }

    /// The machines that are ready, by partition, each with its epoch: to merge lists and
    /// deadlines.
    pub fn ready(&mut self) -> impl Iterator<Item = (u32, i32, &mut M)> {
        let ready = self.elected.iter_mut().filter(|(_, elected)| !elected.is_loading);
        ready.map(|(&partition, elected)| (partition, elected.epoch, &mut elected.machine))
    }

    /// All machines, loaded or not, by partition: each has to get the updates of the metadata.
    pub fn all(&mut self) -> impl Iterator<Item = &mut M> {
        self.elected.values_mut().map(|elected| &mut elected.machine)
    }

    /// Whether any partition is being loaded: lists of all ids are not complete then.
    pub fn is_loading(&self) -> bool {
        self.elected.values().any(|elected| elected.is_loading)
    }
}
