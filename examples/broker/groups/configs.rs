//! The configs that clients set for single groups.
//!
//! As in Kafka they are cluster metadata, not records of `__consumer_offsets`: a group need not
//! exist to have configs, and they outlive its deletion.

use super::Groups;
use crate::batch::Refusal;
use crate::broker::{Broker, lock};
use crate::settings::{Given, group};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::GroupCoordinator;
use std::collections::BTreeMap;

/// The most bytes that the configs of all groups take: enough for about 20,000 groups with one.
const MAX_BYTES: usize = 4 << 20;
/// What is counted for each config beside its name and value.
const OVERHEAD: usize = 128;

/// The configs of the groups that have any.
#[derive(Debug)]
pub(super) struct GroupConfigs {
    by_group: BTreeMap<String, Given>,
    bytes: usize,
}

impl GroupConfigs {
    /// Takes what the data directory has, whatever its size.
    pub(super) fn new(by_group: BTreeMap<String, Given>) -> Self {
        let bytes = by_group.iter().map(|(group_id, given)| size(group_id, given)).sum();
        Self { by_group, bytes }
    }

    /// Configures a coordinator that is about to be loaded.
    pub(super) fn apply(&self, coordinator: &mut GroupCoordinator) {
        for (group_id, given) in &self.by_group {
            coordinator.configure(group_id, group::for_coordinator(given));
        }
    }
}

impl Groups {
    /// The configs that were set for a group.
    pub(crate) fn configs(&self, group_id: &str) -> Given {
        lock(&self.host).configs.by_group.get(group_id).cloned().unwrap_or_default()
    }

    /// Replaces the configs of a group by what `change` makes of them. Members get a new heartbeat
    /// interval and session timeout with their next heartbeat.
    pub(crate) fn alter_configs(
        &self,
        broker: &Broker,
        group_id: &str,
        change: impl FnOnce(&Given) -> Result<Given, Refusal>,
    ) -> Result<(), Refusal> {
        let host = &mut *lock(&self.host);
        let (configs, none) = (&mut host.configs, Given::new());
        let before = configs.by_group.get(group_id).unwrap_or(&none);
        let after = change(before)?;
        let bytes = configs.bytes - size(group_id, before) + size(group_id, &after);
        if bytes > MAX_BYTES.max(configs.bytes) {
            let message = "The configs of all groups together may not exceed 4 MiB.";
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
        broker.store_group_configs(group_id, &after)?;
        host.coordinator.configure(group_id, group::for_coordinator(&after));
        configs.bytes = bytes;
        if after.is_empty() {
            configs.by_group.remove(group_id);
        } else {
            configs.by_group.insert(group_id.to_owned(), after);
        }
        Ok(())
    }
}

fn size(group_id: &str, given: &Given) -> usize {
    given.iter().map(|(name, value)| OVERHEAD + group_id.len() + name.len() + value.len()).sum()
}
