//! Random client requests, log and plugin events, and restarts on a broker with three groups.

use crate::streams_broker::{Behaviour, Broker, Group, Response};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{Fencing, Plugin, TopologyConfig, TopologyEpoch};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The group ids that clients use.
pub(crate) const GROUPS: [&str; 3] = ["a", "b", "c"];

/// The first `StreamsGroupHeartbeat` version whose response can request a description.
const HEARTBEAT_VERSION: i16 = 1;

/// An index into [`GROUPS`], and whether the member is `n` instead of `m`.
type GroupAndMember = (usize, bool);

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Join(GroupAndMember, i32),
    Heartbeat(GroupAndMember),
    Leave(GroupAndMember),
    PushDescription(GroupAndMember, i32),
    ClassicJoin(usize),
    DeleteGroups(Vec<usize>),
    /// Starts the periodic cleanup of topology descriptions.
    Cleanup,
    ExpireGroups,
    CompleteCall(usize, Behaviour),
    /// A call that the `TopologyManager` no longer waits for takes effect at the plugin.
    ApplyAbandonedCall(usize),
    /// Earlier results are repeated, and those of crashed managers arrive late.
    ReportOldResults,
    /// Sets the results of the next appends, whatever causes them.
    FailAppends(Vec<ErrorCode>),
    SetCommitsAtOnce(bool),
    /// Commits all appended batches of the log.
    Commit,
    AdvanceTime(i64),
    /// Handles the timeouts that have expired.
    HandleTimeouts,
    /// A get call for this group and topology epoch finds no description.
    GetFindsNothing(usize, i32),
    /// Unloads the coordinator shard.
    Unload,
    Load,
    /// Crashes and restarts the broker. If `true`, the uncommitted records survive.
    Restart(bool),
    /// Sets how the plugin handles the next set calls and delete calls.
    SetPluginBehaviour(Behaviour, Behaviour),
}

fn behaviour() -> impl Strategy<Value = Behaviour> {
    prop_oneof![
        3 => Just(Behaviour::Pending),
        4 => Just(Behaviour::Success),
        1 => Just(Behaviour::PermanentFailure),
        1 => Just(Behaviour::TransientFailure),
        1 => Just(Behaviour::NotCalled),
    ]
}

fn call_result() -> impl Strategy<Value = Behaviour> {
    prop_oneof![
        4 => Just(Behaviour::Success),
        1 => Just(Behaviour::PermanentFailure),
        1 => Just(Behaviour::TransientFailure),
    ]
}

/// The results of consecutive appends. Half succeed, so that each write of an operation can fail.
pub(crate) fn append_results() -> impl Strategy<Value = Vec<ErrorCode>> {
    let result = prop_oneof![
        3 => Just(ErrorCode::None),
        1 => Just(ErrorCode::NotEnoughReplicas),
        1 => Just(ErrorCode::NotLeaderOrFollower),
        1 => Just(ErrorCode::MessageTooLarge),
    ];
    prop::collection::vec(result, 1..8)
}

fn step() -> impl Strategy<Value = Step> {
    let group_and_member = || (0..GROUPS.len(), any::<bool>());
    prop_oneof![
        6 => (group_and_member(), 5..7).prop_map(|(member, epoch)| Step::Join(member, epoch)),
        2 => group_and_member().prop_map(Step::Heartbeat),
        5 => group_and_member().prop_map(Step::Leave),
        8 => (group_and_member(), 4..7).prop_map(|(it, epoch)| Step::PushDescription(it, epoch)),
        3 => (0..GROUPS.len()).prop_map(Step::ClassicJoin),
        3 => prop::collection::vec(0..GROUPS.len(), 1..4).prop_map(Step::DeleteGroups),
        4 => Just(Step::Cleanup),
        3 => Just(Step::ExpireGroups),
        8 => (0..4_usize, call_result()).prop_map(|(index, call_result)| Step::CompleteCall(index, call_result)),
        2 => (0..2_usize).prop_map(Step::ApplyAbandonedCall),
        4 => Just(Step::ReportOldResults),
        1 => append_results().prop_map(Step::FailAppends),
        1 => any::<bool>().prop_map(Step::SetCommitsAtOnce),
        6 => Just(Step::Commit),
        3 => (0..70_000_i64).prop_map(Step::AdvanceTime),
        3 => Just(Step::HandleTimeouts),
        1 => (0..GROUPS.len(), 4..7).prop_map(|(index, epoch)| Step::GetFindsNothing(index, epoch)),
        1 => Just(Step::Unload),
        3 => Just(Step::Load),
        1 => any::<bool>().prop_map(Step::Restart),
        2 => (behaviour(), behaviour()).prop_map(|(set, delete)| Step::SetPluginBehaviour(set, delete)),
    ]
}

pub(crate) fn steps() -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec(step(), 0..60)
}

/// A broker without groups, whose plugin checks fencing tokens.
pub(crate) fn broker() -> Broker {
    let plugin = Plugin::Present(Fencing::Tokens);
    let config = TopologyConfig::default().with_plugin(plugin).with_call_timeout_ms(50_000);
    let mut broker = Broker::new(config, BTreeMap::new());
    broker.log.splits_writes = true;
    broker
}

/// A broker with these streams groups, whose only member, if any, is `m`.
pub(crate) fn broker_with_groups(groups: &[(&str, Group)]) -> Broker {
    let groups = groups.iter().map(|(id, group)| ((*id).to_owned(), group.clone())).collect();
    Broker::new(TopologyConfig::default().with_plugin(Plugin::Present(Fencing::Tokens)), groups)
}

/// Executes a step. Its requests use `step_index` as their id.
pub(crate) fn execute_step(broker: &mut Broker, step_index: u32, step: &Step) {
    let member = |is_second: bool| if is_second { "n" } else { "m" };
    match step {
        Step::Join((index, is_second_member), epoch) => {
            let topology = TopologyEpoch::new(*epoch);
            broker.heartbeat(
                step_index,
                GROUPS[*index],
                member(*is_second_member),
                0,
                HEARTBEAT_VERSION,
                topology,
            );
        }
        Step::Heartbeat((index, is_second_member)) => {
            broker.heartbeat(
                step_index,
                GROUPS[*index],
                member(*is_second_member),
                7,
                HEARTBEAT_VERSION,
                None,
            );
        }
        Step::Leave((index, is_second_member)) => {
            broker.heartbeat(
                step_index,
                GROUPS[*index],
                member(*is_second_member),
                -1,
                HEARTBEAT_VERSION,
                None,
            );
        }
        Step::PushDescription((index, is_second_member), epoch) => {
            broker.push(step_index, GROUPS[*index], member(*is_second_member), *epoch);
        }
        Step::ClassicJoin(index) => broker.classic_join(step_index, GROUPS[*index], ""),
        Step::DeleteGroups(indexes) => {
            let ids = indexes.iter().map(|index| GROUPS[*index].to_owned()).collect();
            broker.delete_groups(step_index, ids);
        }
        Step::Cleanup => broker.cleanup(step_index),
        Step::ExpireGroups => broker.expire_groups(step_index),
        Step::CompleteCall(index, call_result) => {
            if let Some(&call) = broker.plugin.pending().get(*index) {
                broker.complete_call(call, *call_result);
            }
        }
        Step::ApplyAbandonedCall(index) => broker.plugin.apply_abandoned_call(*index),
        Step::ReportOldResults => broker.report_old_results(),
        Step::FailAppends(results) => broker.log.errors.extend(results),
        Step::SetCommitsAtOnce(commits_at_once) => {
            broker.log.commits_at_once = *commits_at_once;
            if *commits_at_once {
                broker.commit();
            }
        }
        Step::Commit => broker.commit(),
        Step::AdvanceTime(ms) => broker.advance(*ms),
        Step::HandleTimeouts => broker.tick(),
        Step::GetFindsNothing(index, epoch) => {
            broker.report_missing_description(GROUPS[*index], TopologyEpoch::new(*epoch).unwrap());
        }
        Step::Unload if broker.is_loaded() => broker.unload(),
        Step::Load if !broker.is_loaded() => broker.load(),
        Step::Unload | Step::Load => {}
        Step::Restart(keeps_uncommitted) => {
            if !broker.is_loaded() {
                broker.load();
            }
            broker.restart(*keeps_uncommitted);
        }
        Step::SetPluginBehaviour(set, delete) => {
            broker.plugin.on_set = *set;
            broker.plugin.on_delete = *delete;
        }
    }
}

/// Completes all pending writes and calls successfully.
pub(crate) fn complete_all(broker: &mut Broker) {
    broker.log.errors.clear();
    broker.log.commits_at_once = true;
    broker.plugin.on_set = Behaviour::Success;
    broker.plugin.on_delete = Behaviour::Success;
    if !broker.is_loaded() {
        broker.load();
    }
    loop {
        broker.commit();
        let Some(&call) = broker.plugin.pending().first() else { return };
        broker.complete_call(call, Behaviour::Success);
    }
}

/// Lets hours pass, in which the first appends have these results and all later ones succeed. Only
/// timers run, and the members send heartbeats with this epoch, and push if they are asked to.
pub(crate) fn pass_time(broker: &mut Broker, results: &[ErrorCode], member_epoch: i32) {
    const MAX_BACKOFF_MS: i64 = 3_600_000;
    const REQUEST: u32 = u32::MAX;
    broker.log.errors.extend(results);
    // While work is left, each hour uses up a result. After that a member leaves in one hour, and
    // its group expires in the next.
    for _ in 0..results.len() + 2 {
        broker.advance(MAX_BACKOFF_MS);
        broker.tick();
        broker.expire_groups(REQUEST);
        for (group_id, group) in broker.log.latest.0.clone() {
            for member in &group.members {
                broker.heartbeat(REQUEST, &group_id, member, member_epoch, HEARTBEAT_VERSION, None);
                if let Response::Heartbeat { is_requested: true, .. } = broker.responses[&REQUEST] {
                    broker.push(REQUEST, &group_id, member, group.current.unwrap().get());
                }
            }
        }
    }
    broker.log.errors.clear();
}
