//! The model: a log, a topology description plugin (KIP-1331), a coordinator between them, and all
//! possible actions.

use crate::coordinator::{Call, CallResult, Coordinator, Effect, Group, GroupView};
use kafka_coordination::topology::{Belief, Life, StreamsGroup, Token, TopologyEpoch};
use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

/// How many times each action may happen, and whether plugin calls may take effect late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ActionBudget {
    /// `StreamsGroupTopologyDescriptionUpdate` requests.
    pub(crate) pushes: u8,
    /// Periodic cleanups, which delete the topology description of an empty group.
    pub(crate) cleanups: u8,
    pub(crate) delete_groups_requests: u8,
    pub(crate) classic_joins: u8,
    pub(crate) joins: u8,
    pub(crate) leaves: u8,
    pub(crate) epoch_bumps: u8,
    /// Get calls that find no description, although the plugin may hold one.
    pub(crate) empty_gets: u8,
    /// Plugin calls that are reported as failed.
    pub(crate) failed_calls: u8,
    /// Writes that fail or time out.
    pub(crate) failed_writes: u8,
    /// Crashes, and reloads of the shard.
    pub(crate) crashes: u8,
    /// Whether the calls of a crashed coordinator, and calls whose response was lost, may take
    /// effect at any time.
    pub(crate) allows_late_calls: bool,
}

impl ActionBudget {
    /// The budget that allows no action.
    pub(crate) const NONE: Self = Self {
        pushes: 0,
        cleanups: 0,
        delete_groups_requests: 0,
        classic_joins: 0,
        joins: 0,
        leaves: 0,
        epoch_bumps: 0,
        empty_gets: 0,
        failed_calls: 0,
        failed_writes: 0,
        crashes: 0,
        allows_late_calls: false,
    };
}

/// A bug that is injected into the coordinator's broker (the host) or into the plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Fault {
    /// The host removes groups without calling `may_remove`.
    MayRemoveIgnored,
    /// The host reports writes as committed when they are appended.
    CommitNotAwaited,
    /// The plugin accepts calls in any order.
    TokensIgnored,
    /// Calls exceed the maximum call duration, for which a new coordinator has waited.
    CallsExceedMaxDuration,
}

/// A transition of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Join,
    Leave,
    /// The members move to the next topology epoch.
    BumpTopologyEpoch,
    /// A get call finds no description.
    GetFindsNothing,
    Push,
    Cleanup,
    DeleteGroups,
    ClassicJoin,
    /// The coordinator removes the empty group, as group expiration does.
    Expire,
    /// The next step of a queued operation runs.
    RunScheduled(u64),
    /// The oldest batch of the log is committed.
    Commit,
    /// The next append will fail.
    FailNextAppend,
    /// A write is reported as failed, but stays in the log.
    TimeOut(u64),
    /// A call takes effect at the plugin.
    ApplyCall(usize),
    /// The result of a call is reported.
    ReportResult(usize, CallResult),
    /// A call is reported as failed, but may still take effect.
    LoseResponse(usize),
    /// A call in `ModelState::zombie_calls` takes effect.
    ApplyZombieCall(usize),
    /// A call in `ModelState::zombie_calls` is dropped without effect.
    DropZombieCall(usize),
    /// The process crashes, and this many uncommitted batches survive.
    Crash(usize),
    /// The shard is unloaded and loaded again, with all of its log.
    ReloadShard,
    /// Enough time has passed since the coordinator started that no call of an earlier coordinator
    /// can take effect.
    WaitForOldCalls,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Batch {
    pub(crate) group: Group,
    pub(crate) waiting_operations: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct InFlightCall {
    pub(crate) call: Call,
    pub(crate) is_applied: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct ModelState<C> {
    pub(crate) coordinator: C,
    /// The group at the log end offset; `committed` is the group at the high watermark.
    pub(crate) latest: Group,
    pub(crate) committed: Group,
    pub(crate) uncommitted_batches: VecDeque<Batch>,
    fails_next_append: bool,
    /// The topology epoch of the description that the plugin holds.
    pub(crate) plugin_epoch: Option<TopologyEpoch>,
    /// The highest fencing token that the plugin has accepted.
    highest_token: Option<Token>,
    /// Calls whose result is not reported yet.
    pub(crate) in_flight: Vec<InFlightCall>,
    /// Calls that are no longer awaited, and may still take effect.
    pub(crate) zombie_calls: Vec<Call>,
    leader_epoch: i32,
    /// Whether the plugin checks no fencing tokens, and the coordinator still waits for old calls
    /// to expire.
    awaits_old_calls: bool,
    remaining: ActionBudget,
    fault: Option<Fault>,
}

impl<C: Coordinator> ModelState<C> {
    pub(crate) fn new(budget: ActionBudget, fault: Option<Fault>) -> Self {
        let view = GroupView { latest: Group::Absent, committed: Group::Absent };
        Self {
            coordinator: C::new(0, view),
            latest: Group::Absent,
            committed: Group::Absent,
            uncommitted_batches: VecDeque::new(),
            fails_next_append: false,
            plugin_epoch: None,
            highest_token: None,
            in_flight: Vec::new(),
            zombie_calls: Vec::new(),
            leader_epoch: 0,
            awaits_old_calls: !C::USES_FENCING_TOKENS,
            remaining: budget,
            fault,
        }
    }

    pub(crate) fn view(&self) -> GroupView {
        GroupView { latest: self.latest, committed: self.committed }
    }

    /// Calls that may still take effect.
    pub(crate) fn outstanding_calls(&self) -> impl Iterator<Item = Call> + '_ {
        let in_flight = self.in_flight.iter().filter(|it| !it.is_applied).map(|it| it.call);
        in_flight.chain(self.zombie_calls.iter().copied()).filter(|call| self.is_accepted(*call))
    }

    /// Whether no write, call or scheduled step is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.uncommitted_batches.is_empty()
            && self.in_flight.is_empty()
            && self.coordinator.scheduled().is_empty()
    }

    fn has_fault(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    fn is_accepted(&self, call: Call) -> bool {
        !C::USES_FENCING_TOKENS
            || self.has_fault(Fault::TokensIgnored)
            || self.highest_token.is_none_or(|highest_token| highest_token <= call.token)
    }

    pub(crate) fn actions(&self, actions: &mut Vec<Action>) {
        let remaining = &self.remaining;
        if !self.zombie_calls.is_empty() && !remaining.allows_late_calls {
            // Each abandoned call takes effect before the next coordinator starts, or never.
            for at in 0..self.zombie_calls.len() {
                actions.extend([Action::ApplyZombieCall(at), Action::DropZombieCall(at)]);
            }
            return;
        }
        let group = self.latest.streams();
        let is_live = group.is_some_and(|it| it.life == Life::Live);
        let is_empty = self.latest.is_empty_streams();
        let mut allow = |is_allowed: bool, action| {
            if is_allowed {
                actions.push(action);
            }
        };
        allow(remaining.joins > 0 && (is_empty || self.latest == Group::Absent), Action::Join);
        allow(remaining.leaves > 0 && is_live, Action::Leave);
        allow(remaining.epoch_bumps > 0 && is_live, Action::BumpTopologyEpoch);
        allow(remaining.empty_gets > 0 && group.is_some(), Action::GetFindsNothing);
        allow(remaining.pushes > 0 && is_live, Action::Push);
        allow(remaining.cleanups > 0 && group.is_some(), Action::Cleanup);
        allow(remaining.delete_groups_requests > 0 && group.is_some(), Action::DeleteGroups);
        allow(remaining.classic_joins > 0 && is_empty, Action::ClassicJoin);
        allow(is_empty && self.coordinator.may_expire(self.view()), Action::Expire);
        allow(!self.uncommitted_batches.is_empty(), Action::Commit);
        allow(remaining.failed_writes > 0 && !self.fails_next_append, Action::FailNextAppend);
        for operation in self.coordinator.scheduled() {
            allow(true, Action::RunScheduled(operation));
        }
        for operation in self.uncommitted_batches.iter().flat_map(|batch| &batch.waiting_operations)
        {
            allow(remaining.failed_writes > 0, Action::TimeOut(*operation));
        }
        for (at, in_flight_call) in self.in_flight.iter().enumerate() {
            let may_fail = remaining.failed_calls > 0;
            allow(!in_flight_call.is_applied, Action::ApplyCall(at));
            allow(in_flight_call.is_applied, Action::ReportResult(at, CallResult::Done));
            // While `awaits_old_calls`, every call in flight is from an earlier coordinator, and
            // may be abandoned without using the budget.
            allow(may_fail || self.awaits_old_calls, Action::ReportResult(at, CallResult::Failed));
            let is_set_call = in_flight_call.call.set_epoch.is_some();
            allow(
                may_fail && is_set_call && !in_flight_call.is_applied,
                Action::ReportResult(at, CallResult::Rejected),
            );
            let may_be_lost = may_fail && remaining.allows_late_calls && C::USES_FENCING_TOKENS;
            allow(may_be_lost && !in_flight_call.is_applied, Action::LoseResponse(at));
        }
        for at in 0..self.zombie_calls.len() {
            allow(true, Action::ApplyZombieCall(at));
            allow(true, Action::DropZombieCall(at));
        }
        let old_calls_ended =
            self.zombie_calls.is_empty() && self.in_flight.iter().all(|it| it.is_applied);
        allow(
            self.awaits_old_calls
                && (old_calls_ended || self.has_fault(Fault::CallsExceedMaxDuration)),
            Action::WaitForOldCalls,
        );
        if remaining.crashes > 0 {
            for kept in 0..=self.uncommitted_batches.len() {
                allow(true, Action::Crash(kept));
            }
            allow(true, Action::ReloadShard);
        }
    }

    pub(crate) fn apply(&mut self, action: Action) {
        let view = self.view();
        match action {
            Action::Join => {
                self.remaining.joins -= 1;
                let current = TopologyEpoch::new(1);
                let new = StreamsGroup { current, belief: Belief::NEW, life: Life::Live };
                let existing = self.latest.streams();
                let group = existing.map_or(new, |it| StreamsGroup { life: Life::Live, ..it });
                self.append(Group::Streams(group), None);
            }
            Action::Leave => {
                self.remaining.leaves -= 1;
                self.update_group(|group| group.life = Life::Empty);
            }
            Action::BumpTopologyEpoch => {
                self.remaining.epoch_bumps -= 1;
                let next = |epoch: TopologyEpoch| TopologyEpoch::new(epoch.get() + 1);
                self.update_group(|group| group.current = group.current.and_then(next));
            }
            Action::GetFindsNothing => {
                self.remaining.empty_gets -= 1;
                self.coordinator.get_found_nothing(view);
            }
            Action::Push => {
                self.remaining.pushes -= 1;
                self.coordinator.push(view);
            }
            Action::Cleanup => {
                self.remaining.cleanups -= 1;
                self.coordinator.cleanup(view);
            }
            Action::DeleteGroups => {
                self.remaining.delete_groups_requests -= 1;
                self.coordinator.delete_groups(view);
            }
            Action::ClassicJoin => {
                self.remaining.classic_joins -= 1;
                self.coordinator.classic_join(view);
            }
            Action::Expire => self.append(Group::Absent, None),
            Action::RunScheduled(operation) => self.coordinator.run_scheduled(operation, view),
            Action::Commit => self.commit(),
            Action::FailNextAppend => {
                self.remaining.failed_writes -= 1;
                self.fails_next_append = true;
            }
            Action::TimeOut(operation) => {
                self.remaining.failed_writes -= 1;
                for batch in &mut self.uncommitted_batches {
                    batch.waiting_operations.retain(|it| *it != operation);
                }
                self.coordinator.write_completed(operation, false, view);
            }
            Action::ApplyCall(at) => {
                self.in_flight[at].is_applied = true;
                self.apply_call(self.in_flight[at].call);
            }
            Action::ReportResult(at, call_result) => {
                let is_abandoned = self.awaits_old_calls && call_result == CallResult::Failed;
                self.remaining.failed_calls -=
                    u8::from(call_result != CallResult::Done && !is_abandoned);
                let in_flight_call = self.in_flight.remove(at);
                self.coordinator.call_completed(in_flight_call.call, call_result, view);
            }
            Action::LoseResponse(at) => {
                self.remaining.failed_calls -= 1;
                let in_flight_call = self.in_flight.remove(at);
                self.zombie_calls.push(in_flight_call.call);
                self.coordinator.call_completed(in_flight_call.call, CallResult::Failed, view);
            }
            Action::ApplyZombieCall(at) => {
                let call = self.zombie_calls.remove(at);
                self.apply_call(call);
            }
            Action::DropZombieCall(at) => drop(self.zombie_calls.remove(at)),
            Action::Crash(kept) => {
                self.remaining.crashes -= 1;
                self.reload(kept);
                let lost = self.in_flight.drain(..).filter(|it| !it.is_applied);
                self.zombie_calls.extend(lost.map(|it| it.call));
                self.coordinator.replace(self.leader_epoch, self.view());
            }
            Action::ReloadShard => {
                self.remaining.crashes -= 1;
                self.reload(self.uncommitted_batches.len());
                self.coordinator.reload_shard(self.leader_epoch, self.view());
            }
            Action::WaitForOldCalls => {
                self.awaits_old_calls = false;
                self.coordinator.wait_for_old_calls();
            }
        }
        self.zombie_calls.sort_unstable();
        self.execute_effects();
    }

    fn execute_effects(&mut self) {
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                Effect::Write { operation, belief } => {
                    self.append(self.latest.with_belief(belief), Some(operation));
                }
                Effect::AwaitCommit { operation } => {
                    let is_awaited = !self.has_fault(Fault::CommitNotAwaited);
                    match self.uncommitted_batches.back_mut().filter(|_| is_awaited) {
                        Some(batch) => batch.waiting_operations.push(operation),
                        None => self.coordinator.write_completed(operation, true, self.view()),
                    }
                }
                Effect::Call(call) => self.in_flight.push(InFlightCall { call, is_applied: false }),
                Effect::Tombstone => {
                    if self.latest.is_empty_streams() && self.may_remove() {
                        self.append(Group::Absent, None);
                    }
                }
                Effect::Convert => {
                    if self.latest.is_empty_streams() && self.may_remove() {
                        self.append(Group::Classic, None);
                    }
                }
            }
        }
    }

    fn may_remove(&self) -> bool {
        self.has_fault(Fault::MayRemoveIgnored) || self.coordinator.may_remove(self.view())
    }

    fn update_group(&mut self, change: impl FnOnce(&mut StreamsGroup)) {
        if let Some(mut group) = self.latest.streams() {
            change(&mut group);
            self.append(Group::Streams(group), None);
        }
    }

    fn append(&mut self, group: Group, operation: Option<u64>) {
        if let Some(operation) = operation
            && self.fails_next_append
        {
            self.fails_next_append = false;
            return self.coordinator.write_completed(operation, false, self.view());
        }
        self.latest = group;
        self.coordinator.observe(self.view());
        let is_awaited = !self.has_fault(Fault::CommitNotAwaited);
        let waiting_operations = operation.filter(|_| is_awaited).into_iter().collect();
        self.uncommitted_batches.push_back(Batch { group, waiting_operations });
        if let Some(operation) = operation.filter(|_| !is_awaited) {
            self.coordinator.write_completed(operation, true, self.view());
        }
    }

    fn commit(&mut self) {
        if let Some(batch) = self.uncommitted_batches.pop_front() {
            self.committed = batch.group;
            for operation in batch.waiting_operations {
                self.coordinator.write_completed(operation, true, self.view());
            }
        }
    }

    fn apply_call(&mut self, call: Call) {
        if self.is_accepted(call) {
            self.highest_token = self.highest_token.max(Some(call.token));
            self.plugin_epoch = call.set_epoch;
        }
    }

    /// Loads the committed batches, and the first `kept` uncommitted ones.
    fn reload(&mut self, kept: usize) {
        self.uncommitted_batches.truncate(kept);
        self.committed =
            self.uncommitted_batches.back().map_or(self.committed, |batch| batch.group);
        self.latest = self.committed;
        self.uncommitted_batches.clear();
        self.fails_next_append = false;
        self.leader_epoch += 1;
        self.awaits_old_calls = !C::USES_FENCING_TOKENS;
    }

    /// Replaces the budget with one that allows further pushes, cleanups, joins and leaves.
    pub(crate) fn refill_budget(&mut self) {
        self.remaining =
            ActionBudget { pushes: 9, cleanups: 9, joins: 9, leaves: 9, ..ActionBudget::NONE };
        self.fails_next_append = false;
    }
}

impl<C: Coordinator> Hash for ModelState<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let operations = self
            .uncommitted_batches
            .iter()
            .flat_map(|batch| batch.waiting_operations.iter().copied());
        let calls =
            self.in_flight.iter().map(|it| it.call).chain(self.zombie_calls.iter().copied());
        let tokens = calls.map(|call| call.token).chain(self.highest_token);
        let canonical_ids =
            self.coordinator.hash_state(operations.collect(), tokens.collect(), state);
        (self.latest, self.committed, self.plugin_epoch, self.fails_next_append, self.remaining)
            .hash(state);
        self.awaits_old_calls.hash(state);
        for batch in &self.uncommitted_batches {
            batch.group.hash(state);
            let waiting_operations =
                batch.waiting_operations.iter().map(|it| canonical_ids.operation(*it));
            waiting_operations.collect::<Vec<_>>().hash(state);
        }
        for InFlightCall { call, is_applied } in &self.in_flight {
            (canonical_ids.token(call.token), call.set_epoch, is_applied).hash(state);
        }
        for call in &self.zombie_calls {
            (canonical_ids.token(call.token), call.set_epoch, "zombie").hash(state);
        }
        self.highest_token.map(|highest_token| canonical_ids.token(highest_token)).hash(state);
    }
}
