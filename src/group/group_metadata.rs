//! A group's epoch and metadata hash, and when the hash is computed again.

use thiserror::Error;

use super::topic_hash::MetadataHash;
use crate::time::Monotonic;

/// The time after which the metadata hash of a group is computed again in any case, in
/// milliseconds: 24.8 days. Kafka: `METADATA_REFRESH_INTERVAL_MS`, which no property changes.
pub const REFRESH_INTERVAL_MS: i64 = 2_147_483_647;

/// The epoch and metadata hash of a group, and when the hash has to be compared with the cluster
/// again. Kafka: the parts of `ModernGroup` and `StreamsGroup` that changes of metadata act on.
///
/// It is a small value that the host keeps with its group, so that a heartbeat needs no lookup.
/// Epoch and hash are durable in the group's record, the deadline is not. The [module page](super)
/// shows its place in a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    epoch: i32,
    metadata_hash: MetadataHash,
    /// `None` if a refresh was requested, or none took place yet.
    deadline: Option<RefreshDeadline>,
    /// A hash was computed and set a deadline, but its record was lost.
    is_refresh_lost: bool,
    /// Counts requests for a refresh.
    requests: u32,
}

/// The end of the time in which the metadata hash of a group is not computed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[expect(clippy::exhaustive_structs, reason = "Kafka's pair")]
pub struct RefreshDeadline {
    /// When it is computed again.
    pub at: Monotonic,
    /// The group's epoch by the decision that set this deadline. If the group's is lower, its
    /// record was lost.
    pub epoch: i32,
}

/// The whole state of a [`GroupMetadata`].
///
/// With the feature `serde` it can be stored. Every later release reads what this one wrote. A host
/// whose monotonic clock starts anew stores no deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(into = "StoredMetadata", from = "StoredMetadata"))]
#[expect(clippy::exhaustive_structs, reason = "whoever stores it must store all of it")]
pub struct GroupMetadataState {
    /// The group's epoch.
    pub epoch: i32,
    /// The hash of the last record.
    pub metadata_hash: MetadataHash,
    /// Until when the hash is good, on the clock of this process; `None` if it has to be computed.
    pub deadline: Option<RefreshDeadline>,
    /// Whether a computed hash was lost with its record, and none was computed since.
    pub is_refresh_lost: bool,
}

/// Whether something else than the metadata hash requires a new epoch: a subscription, an assignor,
/// a topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "yes or no")]
pub enum GroupChange {
    /// A new epoch only if the hash changed.
    Unchanged,
    /// A new epoch in any case.
    Changed,
}

/// A decision of [`GroupMetadata::decide_refresh`] or [`GroupMetadata::decide_leave`]. If it is a
/// bump, its record has to be written before it is committed. Dropping it changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a decision takes effect by being committed"]
pub struct GroupUpdate {
    from_epoch: i32,
    epoch: i32,
    metadata_hash: MetadataHash,
    /// The deadline that it sets, if any.
    deadline: Option<RefreshDeadline>,
    /// Whether the hash was computed for this decision.
    is_hash_fresh: bool,
    requests: u32,
}

impl GroupUpdate {
    /// Whether the epoch changes. Then write a record with [`epoch`](Self::epoch) and
    /// [`metadata_hash`](Self::metadata_hash), and compute a new target assignment.
    pub const fn is_bump(&self) -> bool {
        self.epoch != self.from_epoch
    }

    /// The group's epoch from then on.
    pub const fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The group's metadata hash from then on.
    pub const fn metadata_hash(&self) -> MetadataHash {
        self.metadata_hash
    }
}

/// The reason why a decision cannot be made or committed. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GroupMetadataError {
    /// There is no epoch after 2147483647.
    #[error("the group has reached the last epoch")]
    EpochExhausted,
    /// The epoch of the group has changed since the decision.
    #[error("decided at group epoch {expected}, and now it is {actual}")]
    Superseded {
        /// The epoch at which it was decided.
        expected: i32,
        /// The group's epoch.
        actual: i32,
    },
}

impl GroupMetadata {
    /// The metadata of a group whose record has this epoch and hash. Kafka starts new groups at
    /// epoch 1 with [`MetadataHash::NONE`].
    ///
    /// The first heartbeat compares the hash with the cluster. If Kafka or this crate wrote the
    /// record and the topics are the same, the group is not rebalanced.
    pub const fn new(epoch: i32, metadata_hash: MetadataHash) -> Self {
        Self { epoch, metadata_hash, deadline: None, is_refresh_lost: false, requests: 0 }
    }

    /// The whole state, to go on with it elsewhere in this process. Every state can be imported.
    /// Only what [`new`](Self::new) takes is durable in Kafka.
    pub const fn export(&self) -> GroupMetadataState {
        let Self { epoch, metadata_hash, deadline, is_refresh_lost, .. } = *self;
        GroupMetadataState { epoch, metadata_hash, deadline, is_refresh_lost }
    }

    /// The group's epoch.
    pub const fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The hash of the last record.
    pub const fn metadata_hash(&self) -> MetadataHash {
        self.metadata_hash
    }

    /// The time until which the hash is not computed again. `None` if the next heartbeat computes
    /// it; Kafka has a pair of zeros.
    pub const fn deadline(&self) -> Option<RefreshDeadline> {
        self.deadline
    }

    /// Takes the epoch and hash of a record that was read, or of the last durable record when later
    /// ones could not be written. A deadline that a lost record set no longer counts, as in Kafka.
    ///
    /// Deviation: it does not count later either. In Kafka a streams group forgets the refresh when
    /// a member leaves, because the record of that has the old hash and reaches the epoch of the
    /// deadline.
    pub fn load(&mut self, epoch: i32, metadata_hash: MetadataHash) {
        self.is_refresh_lost |= self.deadline.is_some_and(|deadline| epoch < deadline.epoch);
        self.epoch = epoch;
        self.metadata_hash = metadata_hash;
    }

    /// Makes the next heartbeat compute the hash. Call it for each group that
    /// [`Subscriptions::on_image_changes`](super::Subscriptions::on_image_changes) returns.
    pub const fn request_refresh(&mut self) {
        self.deadline = None;
        self.requests = self.requests.wrapping_add(1);
    }

    /// The hash was computed now, and is that of the present epoch.
    pub(super) const fn refreshed(&mut self, now: Monotonic) {
        let at = now.saturating_add(REFRESH_INTERVAL_MS);
        self.deadline = Some(RefreshDeadline { at, epoch: self.epoch });
        self.is_refresh_lost = false;
    }

    /// Whether a heartbeat has to compute the metadata hash. O(1). If the clock goes back, the
    /// deadline comes later.
    pub fn has_expired(&self, now: Monotonic) -> bool {
        self.is_refresh_lost
            || self
                .deadline
                .is_none_or(|deadline| now >= deadline.at || self.epoch < deadline.epoch)
    }

    /// Decides whether a newly computed hash, or another `change`, requires a new epoch. In any
    /// case the hash is not computed again before the next deadline.
    ///
    /// Use it for heartbeats and joins that need a new epoch anyway, or that find the metadata
    /// [expired](Self::has_expired), and for resolved regular expressions. Kafka commits the last
    /// only if they [bump](GroupUpdate::is_bump).
    ///
    /// Deviation: the deadline of a streams group is set without a new epoch too. In Kafka the
    /// metadata stays expired then, and each heartbeat computes the same hash again.
    ///
    /// # Errors
    /// [`GroupMetadataError::EpochExhausted`].
    pub fn decide_refresh(
        &self,
        metadata_hash: MetadataHash,
        change: GroupChange,
        now: Monotonic,
    ) -> Result<GroupUpdate, GroupMetadataError> {
        let is_bump = change == GroupChange::Changed || metadata_hash != self.metadata_hash;
        let epoch = if is_bump { self.next_epoch()? } else { self.epoch };
        let at = now.saturating_add(REFRESH_INTERVAL_MS);
        Ok(GroupUpdate {
            from_epoch: self.epoch,
            epoch,
            metadata_hash,
            deadline: Some(RefreshDeadline { at, epoch }),
            is_hash_fresh: true,
            requests: self.requests,
        })
    }

    /// Decides on members that leave or are fenced. This always requires a new epoch, and the
    /// deadline stays.
    ///
    /// The hash is that of the remaining members' topics. With `None` the stored one is kept, as
    /// Kafka does for streams groups.
    ///
    /// # Errors
    /// [`GroupMetadataError::EpochExhausted`].
    pub fn decide_leave(
        &self,
        metadata_hash: Option<MetadataHash>,
    ) -> Result<GroupUpdate, GroupMetadataError> {
        Ok(GroupUpdate {
            from_epoch: self.epoch,
            epoch: self.next_epoch()?,
            metadata_hash: metadata_hash.unwrap_or(self.metadata_hash),
            deadline: None,
            is_hash_fresh: metadata_hash.is_some(),
            requests: self.requests,
        })
    }

    /// Applies a decision. Its record is written, if it has one. A refresh that was requested in
    /// the meantime is still due.
    ///
    /// A host that shows the new state of a group before its record is durable, as Kafka does,
    /// commits at once, and [loads](Self::load) the last durable record if the write fails.
    ///
    /// # Errors
    /// [`GroupMetadataError::Superseded`].
    pub const fn commit(&mut self, update: GroupUpdate) -> Result<(), GroupMetadataError> {
        if update.from_epoch != self.epoch {
            let (expected, actual) = (update.from_epoch, self.epoch);
            return Err(GroupMetadataError::Superseded { expected, actual });
        }
        self.epoch = update.epoch;
        self.metadata_hash = update.metadata_hash;
        if update.is_hash_fresh {
            self.is_refresh_lost = false;
        }
        if update.deadline.is_some() && update.requests == self.requests {
            self.deadline = update.deadline;
        }
        Ok(())
    }

    const fn next_epoch(&self) -> Result<i32, GroupMetadataError> {
        match self.epoch.checked_add(1) {
            Some(epoch) => Ok(epoch),
            None => Err(GroupMetadataError::EpochExhausted),
        }
    }
}

impl From<GroupMetadataState> for GroupMetadata {
    fn from(state: GroupMetadataState) -> Self {
        let GroupMetadataState { epoch, metadata_hash, deadline, is_refresh_lost } = state;
        Self { epoch, metadata_hash, deadline, is_refresh_lost, requests: 0 }
    }
}

/// The stored form of a [`GroupMetadataState`]: a variant for each version that a release wrote.
/// The newest is written, all are read.
#[cfg(feature = "serde")]
#[derive(serde::Serialize, serde::Deserialize)]
enum StoredMetadata {
    V1 {
        epoch: i32,
        metadata_hash: MetadataHash,
        deadline: Option<RefreshDeadline>,
        is_refresh_lost: bool,
    },
}

#[cfg(feature = "serde")]
impl From<GroupMetadataState> for StoredMetadata {
    fn from(state: GroupMetadataState) -> Self {
        let GroupMetadataState { epoch, metadata_hash, deadline, is_refresh_lost } = state;
        Self::V1 { epoch, metadata_hash, deadline, is_refresh_lost }
    }
}

#[cfg(feature = "serde")]
impl From<StoredMetadata> for GroupMetadataState {
    fn from(stored: StoredMetadata) -> Self {
        let StoredMetadata::V1 { epoch, metadata_hash, deadline, is_refresh_lost } = stored;
        Self { epoch, metadata_hash, deadline, is_refresh_lost }
    }
}
