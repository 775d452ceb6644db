//! The crate's `TopologyManager` as a coordinator, with one group or with two. Every cleanup and
//! `DeleteGroups` has to wait for the second group, whose delete call returns in a scheduled step
//! and always fails.

use crate::coordinator::{Call, CallResult, CanonicalIds, Coordinator, Effect, GROUP, GroupView};
use kafka_coordination::topology::{
    BackoffConfig, Belief, ClassicJoin, DeleteCall, Description, Ending, Fencing, GetEnding,
    Groups, Life, OperationId, Plugin, PushRequest, SetCall, StoredEpoch, StreamsGroup, Token,
    TopologyConfig, TopologyEffect, TopologyEpoch, TopologyManager,
};
use kafka_coordination::{ErrorCode, Monotonic, Random};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::mem;
use std::num::NonZeroU32;

/// The maximum duration of a plugin call, if the plugin does not check fencing tokens.
const MAX_CALL_DURATION_MS: u8 = 1;

struct ZeroRandom;

impl Random for ZeroRandom {
    fn below(&mut self, _: NonZeroU32) -> u32 {
        0
    }
}

#[derive(Clone, Debug)]
enum PluginCall {
    Set(SetCall),
    Delete(DeleteCall),
}

impl PluginCall {
    fn report(
        &self,
        to: &mut TopologyManager,
        result: Ending,
        groups: &impl Groups,
        now: Monotonic,
    ) {
        match self {
            Self::Set(call) => to.set_ended(call, result, groups, &mut ZeroRandom, now),
            Self::Delete(call) => to.delete_ended(call, result, groups, &mut ZeroRandom, now),
        }
    }
}

/// The id of the second group.
const OTHER_GROUP: &str = "other";

/// The group states that the manager reads.
struct GroupSet<const HAS_OTHER_GROUP: bool>(GroupView);

impl<const HAS_OTHER_GROUP: bool> GroupSet<HAS_OTHER_GROUP> {
    fn of(group_id: &str, group: Option<StreamsGroup>) -> Option<StreamsGroup> {
        if group_id == GROUP {
            return group;
        }
        let belief = Belief { stored: StoredEpoch::Uncertain, failed: None };
        HAS_OTHER_GROUP.then_some(StreamsGroup { current: None, belief, life: Life::Empty })
    }
}

impl<const HAS_OTHER_GROUP: bool> Groups for GroupSet<HAS_OTHER_GROUP> {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        Self::of(group_id, self.0.latest.streams())
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        Self::of(group_id, self.0.committed.streams())
    }

    fn has_member(&self, _: &str, _: &str) -> bool {
        self.0.latest.streams().is_some_and(|group| group.life == Life::Live)
    }

    fn has_offsets(&self, _: &str) -> bool {
        false
    }
}

/// The manager with one group.
pub(crate) type OneGroup = Manager<false, true>;
/// The manager with two groups.
pub(crate) type TwoGroups = Manager<true, true>;
/// The manager with one group, and a plugin that does not check fencing tokens.
pub(crate) type WithoutFencingTokens = Manager<false, false>;

#[derive(Clone, Debug)]
pub(crate) struct Manager<const HAS_OTHER_GROUP: bool, const USES_FENCING_TOKENS: bool> {
    inner: TopologyManager,
    now: Monotonic,
    /// The manager's operations and calls, keyed by the ids and tokens that the model uses.
    operations: BTreeMap<u64, OperationId>,
    calls: BTreeMap<Token, PluginCall>,
    /// The operations of earlier leader epochs, and the calls of crashed managers. Their success is
    /// reported after each change of the group.
    stale_operations: Vec<OperationId>,
    stale_calls: Vec<PluginCall>,
    /// Delete calls for the second group, keyed by the id of the scheduled step that completes
    /// each.
    other_group_calls: BTreeMap<u64, DeleteCall>,
    next_step: u64,
    /// The effects of classic joins that were admitted immediately.
    effects: VecDeque<Effect>,
}

impl<const HAS_OTHER_GROUP: bool, const USES_FENCING_TOKENS: bool> Coordinator
    for Manager<HAS_OTHER_GROUP, USES_FENCING_TOKENS>
{
    const USES_FENCING_TOKENS: bool = USES_FENCING_TOKENS;

    fn new(leader_epoch: i32, view: GroupView) -> Self {
        // The model needs no backoff windows.
        let backoff = BackoffConfig::default().with_initial_ms(0);
        let by_time = Fencing::Lifetime { lifetime_ms: MAX_CALL_DURATION_MS.into() };
        let plugin = Plugin::Present(if USES_FENCING_TOKENS { Fencing::Tokens } else { by_time });
        let config = TopologyConfig::default().with_plugin(plugin).with_backoff(backoff);
        let mut manager = Self {
            inner: TopologyManager::new(config),
            now: Monotonic::from_millis(0),
            operations: BTreeMap::new(),
            calls: BTreeMap::new(),
            stale_operations: Vec::new(),
            stale_calls: Vec::new(),
            other_group_calls: BTreeMap::new(),
            next_step: 0,
            effects: VecDeque::new(),
        };
        manager.inner.loaded(leader_epoch, manager.now).expect("a new manager can be loaded");
        manager.observe(view);
        manager
    }

    fn replace(&mut self, leader_epoch: i32, view: GroupView) {
        let old = mem::replace(self, Self::new(leader_epoch, view));
        self.stale_operations.extend(old.operations.into_values().chain(old.stale_operations));
        self.stale_calls.extend(old.calls.into_values().chain(old.stale_calls));
    }

    fn reload_shard(&mut self, leader_epoch: i32, view: GroupView) {
        self.inner.unloaded();
        self.stale_operations.extend(mem::take(&mut self.operations).into_values());
        self.inner.loaded(leader_epoch, self.now).expect("the shard was unloaded");
        self.observe(view);
    }

    fn push(&mut self, view: GroupView) {
        let current = view.latest.streams().and_then(|group| group.current);
        let push = PushRequest {
            group_id: GROUP,
            member_id: "m",
            topology_epoch: current.map_or(-1, TopologyEpoch::get),
            description: Description::WellFormed,
        };
        let operation =
            self.inner.push(&push, &GroupSet::<HAS_OTHER_GROUP>(view), &mut ZeroRandom, self.now);
        self.operations.insert(operation.number(), operation);
    }

    fn cleanup(&mut self, view: GroupView) {
        let _ = self.inner.start_cleanup(&GroupSet::<HAS_OTHER_GROUP>(view), self.now);
    }

    fn delete_groups(&mut self, view: GroupView) {
        let group_ids = [GROUP, OTHER_GROUP].into_iter().take(if HAS_OTHER_GROUP { 2 } else { 1 });
        self.inner.delete_groups(group_ids, &GroupSet::<HAS_OTHER_GROUP>(view), self.now);
    }

    fn classic_join(&mut self, view: GroupView) {
        if self.inner.classic_join(GROUP, &GroupSet::<HAS_OTHER_GROUP>(view), self.now)
            == ClassicJoin::Admitted
        {
            self.effects.push_back(Effect::Convert);
        }
    }

    fn scheduled(&self) -> Vec<u64> {
        self.other_group_calls.keys().copied().collect()
    }

    fn run_scheduled(&mut self, step: u64, view: GroupView) {
        if let Some(call) = self.other_group_calls.remove(&step) {
            let (groups, outcome) = (GroupSet::<HAS_OTHER_GROUP>(view), Ending::Failed(None));
            self.inner.delete_ended(&call, outcome, &groups, &mut ZeroRandom, self.now);
        }
    }

    fn write_completed(&mut self, operation: u64, is_committed: bool, view: GroupView) {
        let result = if is_committed { Ok(()) } else { Err(ErrorCode::RequestTimedOut) };
        let groups = GroupSet::<HAS_OTHER_GROUP>(view);
        self.inner.written(self.operations[&operation], result, &groups, &mut ZeroRandom, self.now);
    }

    fn call_completed(&mut self, call: Call, call_result: CallResult, view: GroupView) {
        let outcome = match call_result {
            CallResult::Done => Ending::Done,
            CallResult::Rejected => Ending::Refused(None),
            CallResult::Failed => Ending::Failed(None),
        };
        let call = self.calls.remove(&call.token).expect("the call is in flight");
        call.report(&mut self.inner, outcome, &GroupSet::<HAS_OTHER_GROUP>(view), self.now);
    }

    fn observe(&mut self, view: GroupView) {
        let groups = GroupSet::<HAS_OTHER_GROUP>(view);
        for group_id in [GROUP, OTHER_GROUP] {
            self.inner.observe(group_id, groups.latest(group_id).as_ref());
        }
        for &operation in &self.stale_operations {
            self.inner.written(operation, Ok(()), &groups, &mut ZeroRandom, self.now);
        }
        for call in &self.stale_calls {
            call.report(&mut self.inner, Ending::Done, &groups, self.now);
        }
    }

    fn poll(&mut self) -> Option<Effect> {
        if let Some(effect) = self.effects.pop_front() {
            return Some(effect);
        }
        loop {
            return Some(match self.inner.poll_effect()? {
                TopologyEffect::Write { operation, beliefs, .. } => {
                    self.operations.insert(operation.number(), operation);
                    assert_eq!(beliefs.len(), 1, "there is one group");
                    Effect::Write { operation: operation.number(), belief: beliefs[0].belief }
                }
                TopologyEffect::AwaitCommit { operation } => {
                    self.operations.insert(operation.number(), operation);
                    Effect::AwaitCommit { operation: operation.number() }
                }
                TopologyEffect::Set { call, .. } => {
                    let (token, set_epoch) = (call.token(), Some(call.epoch()));
                    self.calls.insert(token, PluginCall::Set(call));
                    Effect::Call(Call { token, set_epoch })
                }
                TopologyEffect::Delete(call) if &**call.group_id() == OTHER_GROUP => {
                    self.other_group_calls.insert(self.next_step, call);
                    self.next_step += 1;
                    continue;
                }
                TopologyEffect::Delete(call) => {
                    let token = call.token();
                    self.calls.insert(token, PluginCall::Delete(call));
                    Effect::Call(Call { token, set_epoch: None })
                }
                TopologyEffect::DeleteGroups { remaining, .. } if !remaining.is_empty() => {
                    Effect::Tombstone
                }
                TopologyEffect::Join { .. } => Effect::Convert,
                _ => continue,
            });
        }
    }

    fn may_remove(&self, view: GroupView) -> bool {
        self.inner.may_remove(GROUP, view.latest.streams().as_ref())
    }

    fn may_expire(&self, view: GroupView) -> bool {
        self.may_remove(view)
    }

    fn get_found_nothing(&mut self, view: GroupView) {
        if let Some(group) = view.latest.streams()
            && let StoredEpoch::Held(epoch) = group.belief.stored
        {
            let groups = GroupSet::<HAS_OTHER_GROUP>(view);
            _ = self.inner.described(GROUP, epoch, GetEnding::Missing, &groups);
        }
    }

    fn wait_for_old_calls(&mut self) {
        self.now = self.now.saturating_add(MAX_CALL_DURATION_MS.into());
    }

    fn operation_count(&self) -> usize {
        self.inner.operation_count()
    }

    fn hash_state(
        &self,
        mut operations: Vec<u64>,
        mut tokens: Vec<Token>,
        state: &mut impl Hasher,
    ) -> CanonicalIds {
        let exported = self.inner.export().expect("all effects are polled");
        operations.extend(exported.operations.iter().map(|(id, _)| id.number()));
        tokens.extend(exported.calls.iter().map(|call| call.token));
        let canonical_ids = CanonicalIds::new(operations, tokens);
        for (id, operation) in &exported.operations {
            (canonical_ids.operation(id.number()), operation).hash(state);
        }
        for call in &exported.calls {
            (canonical_ids.token(call.token), canonical_ids.operation(call.operation.number()))
                .hash(state);
        }
        exported.cycle.map(|id| canonical_ids.operation(id.number())).hash(state);
        exported.uncleaned.hash(state);
        self.other_group_calls.len().hash(state);
        canonical_ids
    }
}
