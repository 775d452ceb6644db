//! The levels of Kafka's feature `transaction.version`.

/// A level of the cluster's feature `transaction.version`, or the level that a client's request
/// supports. A marker has the level of its transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct TransactionVersion(u8);

impl TransactionVersion {
    /// The level of a cluster without the feature.
    pub const V0: Self = Self(0);
    /// Flexible records in the transaction log. Otherwise the same as `V0`.
    pub const V1: Self = Self(1);
    /// Each commit or abort bumps the producer epoch (KIP-890).
    pub const V2: Self = Self(2);

    /// Creates the version with this feature level.
    pub const fn new(level: u8) -> Self {
        Self(level)
    }

    /// The feature level.
    pub const fn level(self) -> u8 {
        self.0
    }

    /// Whether the coordinator bumps the producer epoch at each commit or abort.
    #[doc(alias = "supportsEpochBump")]
    pub const fn raises_epoch(self) -> bool {
        self.0 >= 2
    }
}
