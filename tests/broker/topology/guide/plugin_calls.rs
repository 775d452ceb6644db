//! The plugin calls of a host, for "Streams groups" in `docs/broker-layer.md`.

use kafka_coordination::broker::{GroupShard, PluginCall};
use kafka_coordination::group::GroupEnv;
use kafka_coordination::group::streams::TopologyDescription;
use kafka_coordination::topology::{Ending, SetCall, Token, TopologyEpoch};

/// It keeps each group's highest token, also after a delete, and fails a call with a lower one.
pub(super) trait Plugin {
    fn set(&self, call: &SetCall, description: TopologyDescription) -> Ending;
    fn delete(&self, group_id: &str, token: Token) -> Ending;
    fn get(&self, id: &str, epoch: TopologyEpoch) -> Result<Option<TopologyDescription>, String>;
    /// The descriptions of this shard's groups only. Any other would be deleted.
    fn list(&self) -> Result<Vec<(String, TopologyEpoch)>, String>;
}

pub(super) trait Host {
    /// Runs `change` under the lock, polls the shard, and calls `start_plugin_calls`.
    /// Returns `None` if this broker no longer has the shard.
    fn update<T>(&self, change: impl FnOnce(&mut GroupShard, &mut GroupEnv<'_>) -> T) -> Option<T>;
    /// Has a thread or a task call `run_plugin_call`.
    fn spawn(&self, call: PluginCall);
}

/// Call this after each poll.
pub(super) fn start_plugin_calls(host: &impl Host, shard: &mut GroupShard) {
    while let Some(call) = shard.poll_plugin_call() {
        host.spawn(call);
    }
}

/// It waits for the plugin without the lock.
pub(super) fn run_plugin_call(host: &impl Host, plugin: &impl Plugin, call: PluginCall) {
    match call {
        PluginCall::Set(call, description) => {
            let ending = plugin.set(&call, description);
            host.update(|shard, env| shard.set_ended(&call, ending, env));
        }
        PluginCall::Delete(call) => {
            let ending = plugin.delete(call.group_id(), call.token());
            host.update(|shard, env| shard.delete_ended(&call, ending, env));
        }
        PluginCall::Get(call) => {
            // The shard has no timeout for this call, so the plugin needs one.
            let result = plugin.get(call.group_id(), call.epoch());
            host.update(|shard, env| shard.get_ended(call, result, env));
        }
    }
}

/// Call this without the lock, for the shard of `leader_epoch`. After an error, call it again.
pub(super) fn reconcile(
    host: &impl Host,
    plugin: &impl Plugin,
    leader_epoch: i32,
) -> Result<(), String> {
    let stored = plugin.list()?;
    let stored = stored.iter().map(|(group_id, epoch)| (group_id.as_str(), *epoch));
    let orphans = host.update(|shard, env| shard.reconcile_descriptions(stored, env));
    // It lies between the calls of all former coordinators and those of this shard.
    let token = Token::new(leader_epoch - 1, u64::MAX);
    let mut result = Ok(());
    for group_id in orphans.flatten().ok_or("the shard is not loaded")? {
        if !plugin.delete(group_id, token).is_done() {
            result = Err(format!("the description of {group_id} is not deleted"));
        }
    }
    result
}
