//! Feature names, and the `metadata.version` (MV) levels that introduce record fields.

use core::ops::RangeInclusive;

/// The levels of `metadata.version` that the loader supports, the same as in Kafka 4.4.0.
pub const METADATA_VERSIONS: RangeInclusive<i16> = 7..=33;

pub(crate) const METADATA_VERSION: &str = "metadata.version";
pub(crate) const KRAFT_VERSION: &str = "kraft.version";
pub(crate) const TRANSACTION_VERSION: &str = "transaction.version";
pub(crate) const ELR_VERSION: &str = "eligible.leader.replicas.version";

/// Broker registrations have the `ZooKeeper` migration flag.
pub(crate) const MV_ZK_MIGRATION: i16 = 8;
/// Registrations and partitions have log directories (KIP-858).
pub(crate) const MV_DIRECTORIES: i16 = 17;
/// Partitions have eligible leader replicas (KIP-966).
pub(crate) const MV_ELR: i16 = 23;
/// Log directories can be cordoned (KIP-1066).
pub(crate) const MV_CORDONING: i16 = 30;
