//! The static configs of the coordinators.

use crate::args::Args;
use kafka_coordination::broker::{ShareCoordinatorConfig, ShareCoordinatorConfigError};
use kafka_coordination::group::{GroupConfig, GroupConfigError};
use kafka_coordination::topology::{Fencing, Plugin, TopologyConfig};
use kafka_coordination::transaction::{TransactionConfig, TransactionConfigError};

/// The timeout of a call to the topology description plugin (KIP-1331). A call that
/// `--stall-plugin` has stalled blocks its group this long.
const PLUGIN_TIMEOUT_MS: u32 = 600_000;

/// The lower bound of one coordinator's memory limit, regardless of the partition count.
const MIN_COORDINATOR_BYTES: usize = 1 << 20;

/// Divides a memory limit among the coordinators of `partitions` partitions.
pub(super) fn bytes_per_coordinator(limit: usize, partitions: u32) -> usize {
    (limit / partitions.max(1) as usize).max(MIN_COORDINATOR_BYTES)
}

pub(super) fn groups(args: &Args) -> Result<GroupConfig, GroupConfigError> {
    let config = args
        .static_config()
        .groups(GroupConfig::default())
        .with_initial_rebalance_delay_ms(args.rebalance_delay_ms);
    config.validate().map(|()| config)
}

/// The topology description config. A newly elected shard need not wait for the calls of the
/// previous shard: a cluster's plugin fences them, and on a single node they complete under their
/// shard's lock.
pub(super) fn topology(args: &Args) -> TopologyConfig {
    let config = TopologyConfig::default()
        .with_plugin(Plugin::Present(Fencing::Tokens))
        .with_call_timeout_ms(PLUGIN_TIMEOUT_MS);
    let name = "offsets.retention.check.interval.ms";
    args.static_config().with(config, name, TopologyConfig::with_cleanup_interval_ms)
}

pub(super) fn transactions(args: &Args) -> Result<TransactionConfig, TransactionConfigError> {
    // `--memory-bytes` sets the only limit on transactional ids.
    let config = TransactionConfig::default().with_ids_max(usize::MAX);
    let config = args.static_config().transactions(config);
    config.validate().map(|()| config)
}

/// The config of the share coordinators, which together get `bytes_max`.
pub(super) fn shares(
    args: &Args,
    bytes_max: usize,
) -> Result<ShareCoordinatorConfig, ShareCoordinatorConfigError> {
    let (static_config, mut config) = (args.static_config(), ShareCoordinatorConfig::default());
    config.bytes_max = bytes_max;
    for (name, value) in [
        ("cold.partition.snapshot.interval.ms", &mut config.cold_snapshot_interval_ms),
        ("snapshot.update.records.per.snapshot", &mut config.updates_per_snapshot),
        ("state.topic.prune.interval.ms", &mut config.prune_interval_ms),
        ("write.timeout.ms", &mut config.write_timeout_ms),
    ] {
        *value = static_config.get(&format!("share.coordinator.{name}")).unwrap_or(*value);
    }
    config.validate().map(|()| config)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Some clients take a new id for each transaction, and an id is kept for a week.
    #[test]
    fn only_memory_limits_the_transactional_ids() {
        let expected = TransactionConfig::default().with_ids_max(usize::MAX);
        assert_eq!(transactions(&Args::default()), Ok(expected));
    }
}
