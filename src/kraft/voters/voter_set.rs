//! The voters of a quorum, with additions, removals and updates.

use super::endpoints::{Endpoint, Endpoints, Host, ListenerName};
use super::replica_key::ReplicaKey;
use super::version::{KRaftVersion, SupportedVersions};
use crate::error_code::ErrorCode;
use crate::sort::sort_by_key;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use thiserror::Error;

/// An entry of a voter set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct VoterNode {
    /// The voter's key.
    pub key: ReplicaKey,
    /// The endpoints of its controller listeners.
    pub endpoints: Endpoints,
    /// The range of `kraft.version` that the voter supports.
    pub supported_versions: SupportedVersions,
}

impl VoterNode {
    /// Whether `replica` is this voter.
    pub fn is_voter(&self, replica: &ReplicaKey) -> bool {
        self.key.matches(replica)
    }
}

/// The replicas that vote and that count towards the high watermark; cloning shares them, in O(1).
/// Kafka: `VoterSet`.
///
/// An empty set means that the voters are unknown. Ids are unique: a replica that restarts with
/// another directory must be removed and added. A set is immutable. The operations return a new
/// set, in O(n), which shares the endpoints with the old one.
///
/// ```
/// use kafka_coordination::kraft::voters::{
///     DirectoryId, Endpoint, Endpoints, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
/// };
///
/// let voter = |id: i32, directory: u128| VoterNode {
///     key: ReplicaKey::from_wire(id, directory),
///     endpoints: Endpoints::new([Endpoint::new("CONTROLLER", "localhost", 9093)]),
///     supported_versions: SupportedVersions::ALL,
/// };
/// let two = VoterSet::new([voter(1, 0xa), voter(2, 0xb)]);
///
/// let three = two.add_voter(voter(3, 0xc))?;
/// assert!(three.has_overlapping_majority(&two));
/// assert_eq!(three.remove_voter(&voter(3, 0xc).key)?, two);
///
/// // Replica 3 has a new disk. Replacing it in one step could lose committed records: the old
/// // majority {1, old 3} and the new majority {2, new 3} do not overlap.
/// assert!(three.add_voter(voter(3, 0xd)).is_err());
/// let replaced = VoterSet::new([voter(1, 0xa), voter(2, 0xb), voter(3, 0xd)]);
/// assert!(!three.has_overlapping_majority(&replaced));
/// # Ok::<(), kafka_coordination::kraft::voters::VoterChangeError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[must_use = "a change returns a new set, and leaves the old one unchanged"]
pub struct VoterSet {
    /// Sorted by id, without duplicate ids.
    voters: Arc<[VoterNode]>,
}

impl VoterSet {
    /// The empty set.
    pub fn empty() -> Self {
        Self::default()
    }

    /// The set of these voters. For duplicate ids the last wins. O(n log n).
    pub fn new(voters: impl IntoIterator<Item = VoterNode>) -> Self {
        voters.into_iter().collect()
    }

    /// The static voters of a configuration, given as id, host and port. Each has no directory id,
    /// has one listener, and supports only `kraft.version` 0.
    pub fn from_addresses<H: Into<Host>>(
        listener: &ListenerName,
        addresses: impl IntoIterator<Item = (i32, H, u16)>,
    ) -> Self {
        let voter = |(id, host, port)| VoterNode {
            key: ReplicaKey::without_directory(id),
            endpoints: Endpoints::new([Endpoint::new(listener.clone(), host, port)]),
            supported_versions: SupportedVersions::ONLY_V0,
        };
        addresses.into_iter().map(voter).collect()
    }

    /// The number of voters.
    pub fn len(&self) -> usize {
        self.voters.len()
    }

    /// Whether the set has no voters.
    pub fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    /// The number of voters that form a majority.
    pub fn majority(&self) -> usize {
        self.len() / 2 + 1
    }

    /// The voters, by ascending id.
    pub fn iter(&self) -> core::slice::Iter<'_, VoterNode> {
        self.voters.iter()
    }

    /// The ids, ascending.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = i32> {
        self.iter().map(|voter| voter.key.id)
    }

    /// The keys, by ascending id.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = ReplicaKey> {
        self.iter().map(|voter| voter.key)
    }

    /// The voter with this id, whatever its directory. O(log n).
    pub fn get(&self, id: i32) -> Option<&VoterNode> {
        self.voters.get(self.index(id)?)
    }

    /// The endpoints of the voter with this id; none if there is no such voter.
    pub fn endpoints(&self, id: i32) -> Endpoints {
        self.get(id).map(|voter| voter.endpoints.clone()).unwrap_or_default()
    }

    /// The endpoint of the voter with this id for this listener.
    pub fn endpoint(&self, id: i32, listener: &ListenerName) -> Option<&Endpoint> {
        self.get(id)?.endpoints.get(listener)
    }

    /// Whether the replica is a voter: see [`ReplicaKey::matches`].
    pub fn is_voter(&self, replica: &ReplicaKey) -> bool {
        self.get(replica.id).is_some_and(|voter| voter.is_voter(replica))
    }

    /// Whether the replica is the only voter.
    pub fn is_only_voter(&self, replica: &ReplicaKey) -> bool {
        self.len() == 1 && self.is_voter(replica)
    }

    /// Whether all voters support this `kraft.version`.
    pub fn supports_version(&self, version: KRaftVersion) -> bool {
        self.iter().all(|voter| voter.supported_versions.contains(version))
    }

    /// Whether the voter's entry in the set is out of date: it has different endpoints or supported
    /// versions, or lacks the directory id.
    pub fn voter_needs_update(&self, voter: &VoterNode) -> bool {
        self.get(voter.key.id).is_some_and(|stored| stored.is_voter(&voter.key) && stored != voter)
    }

    /// The set with one more voter.
    ///
    /// # Errors
    /// [`VoterChangeError::Duplicate`] if its id is in the set, whatever the directory.
    #[allow(clippy::needless_pass_by_value, reason = "the caller has no further use for the entry")]
    pub fn add_voter(&self, voter: VoterNode) -> Result<Self, VoterChangeError> {
        let index = match self.search(voter.key.id) {
            Ok(index) => return Err(self.duplicate_error(index, voter.key)),
            Err(index) => index,
        };
        Ok(self.with_range_replaced(index..index, Some(&voter)))
    }

    /// The set without a voter. The key must equal the voter's key exactly: the same directory id,
    /// or none in both.
    ///
    /// # Errors
    /// [`VoterChangeError::NotFound`]; [`VoterChangeError::OnlyVoter`]: the last voter cannot be
    /// removed.
    pub fn remove_voter(&self, key: &ReplicaKey) -> Result<Self, VoterChangeError> {
        let Some(index) = self.index(key.id) else { return Err(self.not_found_error(key)) };
        if self.voters.get(index).is_none_or(|voter| voter.key != *key) {
            return Err(self.not_found_error(key));
        }
        if self.len() == 1 {
            return Err(VoterChangeError::OnlyVoter { key: *key });
        }
        Ok(self.with_range_replaced(index..index + 1, None))
    }

    /// Returns the set with the voter's entry replaced by `voter`. The new entry may add a missing
    /// directory id.
    ///
    /// # Errors
    /// [`VoterChangeError::NotFound`] if the replica [is not](Self::is_voter) in the set.
    pub fn update_voter(&self, voter: VoterNode) -> Result<Self, VoterChangeError> {
        if !self.is_voter(&voter.key) {
            return Err(self.not_found_error(&voter.key));
        }
        self.update_voter_ignoring_directory_id(voter)
    }

    /// As [`update_voter`](Self::update_voter), whatever directory id the old entry has. At
    /// `kraft.version` 0 the static voters have no directory ids.
    ///
    /// # Errors
    /// [`VoterChangeError::NotFound`] if the id is not in the set.
    #[allow(clippy::needless_pass_by_value, reason = "the caller has no further use for the entry")]
    pub fn update_voter_ignoring_directory_id(
        &self,
        voter: VoterNode,
    ) -> Result<Self, VoterChangeError> {
        let Some(index) = self.index(voter.key.id) else {
            return Err(self.not_found_error(&voter.key));
        };
        Ok(self.with_range_replaced(index..index + 1, Some(&voter)))
    }

    /// Whether every majority of this set has a voter in common with every majority of `other`.
    /// Only then is a change from one set to the other safe: otherwise an epoch could have two
    /// leaders, or a committed record be lost. Keys are compared with their directory ids. An empty
    /// set has no majority, so it overlaps every other set.
    ///
    /// Adding one voter or removing one always keeps the overlap. O(n log n).
    ///
    /// `Deviation:` Kafka uses this check only for a log message. It reports an overlap when a
    /// voter is replaced in one step, and no overlap when two voters are added to a set of two.
    #[must_use = "a change without an overlapping majority can lose committed records"]
    pub fn has_overlapping_majority(&self, other: &Self) -> bool {
        let common =
            self.iter().filter(|v| other.get(v.key.id).is_some_and(|o| o.key == v.key)).count();
        // The minimum number of common voters in a majority of a set.
        let min_common =
            |set: &Self| set.majority().saturating_sub(set.len().saturating_sub(common));
        min_common(self) + min_common(other) > common
    }

    /// Whether the sets are equal. O(1) if one is a clone of the other, unlike `==`.
    pub(in crate::kraft) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.voters, &other.voters) || self == other
    }

    /// The set with this range replaced by another voter, or by none.
    fn with_range_replaced(&self, range: Range<usize>, replacement: Option<&VoterNode>) -> Self {
        let before = self.voters.get(..range.start).unwrap_or_default();
        let after = self.voters.get(range.end..).unwrap_or_default();
        Self { voters: before.iter().chain(replacement).chain(after).cloned().collect() }
    }

    fn search(&self, id: i32) -> Result<usize, usize> {
        self.voters.binary_search_by_key(&id, |voter| voter.key.id)
    }

    fn index(&self, id: i32) -> Option<usize> {
        self.search(id).ok()
    }

    fn duplicate_error(&self, index: usize, key: ReplicaKey) -> VoterChangeError {
        let voter = self.voters.get(index).map_or(key, |voter| voter.key);
        VoterChangeError::Duplicate { key, voter }
    }

    fn not_found_error(&self, key: &ReplicaKey) -> VoterChangeError {
        VoterChangeError::NotFound { key: *key, voter: self.get(key.id).map(|voter| voter.key) }
    }
}

/// As [`VoterSet::new`].
impl FromIterator<VoterNode> for VoterSet {
    fn from_iter<I: IntoIterator<Item = VoterNode>>(voters: I) -> Self {
        let mut voters: Vec<_> = voters.into_iter().collect();
        if !voters.is_sorted_by(|a, b| a.key.id < b.key.id) {
            // Reverse before the stable sort, so that `dedup_by_key` keeps the last entry of each
            // id.
            voters.reverse();
            sort_by_key(&mut voters, |voter| voter.key.id);
            voters.dedup_by_key(|voter| voter.key.id);
        }
        Self { voters: voters.into() }
    }
}

impl<'a> IntoIterator for &'a VoterSet {
    type Item = &'a VoterNode;
    type IntoIter = core::slice::Iter<'a, VoterNode>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// Writes the keys, `[1/…, 2/…]`.
impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (index, key) in self.keys().enumerate() {
            write!(f, "{}{key}", if index == 0 { "" } else { ", " })?;
        }
        f.write_str("]")
    }
}

/// Why a voter set does not allow a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum VoterChangeError {
    /// The id of the new voter is in the set.
    #[error("voter {key} cannot be added beside {voter}")]
    Duplicate {
        /// The new voter.
        key: ReplicaKey,
        /// The existing voter with that id.
        voter: ReplicaKey,
    },
    /// The voter is not in the set.
    #[error("{key} is not a voter{}", SameNodeIdHint(*.voter))]
    NotFound {
        /// The key.
        key: ReplicaKey,
        /// The voter with the same id, if there is one.
        voter: Option<ReplicaKey>,
    },
    /// The voter is the only one.
    #[error("{key} is the only voter")]
    OnlyVoter {
        /// The voter.
        key: ReplicaKey,
    },
}

impl VoterChangeError {
    /// Kafka's error code: `DUPLICATE_VOTER` or `VOTER_NOT_FOUND`.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Duplicate { .. } => ErrorCode::DuplicateVoter,
            Self::NotFound { .. } | Self::OnlyVoter { .. } => ErrorCode::VoterNotFound,
        }
    }
}

/// Formats the end of the `NotFound` message: the voter with the same node id, if there is one.
struct SameNodeIdHint(Option<ReplicaKey>);

impl fmt::Display for SameNodeIdHint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |voter| write!(f, ", but {voter} is"))
    }
}
