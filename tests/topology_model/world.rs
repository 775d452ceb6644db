//! The model: a log, a plugin, a coordinator between them, and all possible actions.

use crate::coordinator::{Call, CallResult, Coordinator, Effect, Group, View};
use kafka_coordination::topology::{Belief, Life, StreamsGroup, Token, TopologyEpoch};
use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

/// How often each action may happen, and whether calls may take effect late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    pub(crate) pushes: u8,
    pub(crate) cleanups: u8,
    pub(crate) deletes: u8,
    pub(crate) classic_joins: u8,
    pub(crate) joins: u8,
    pub(crate) leaves: u8,
    pub(crate) epoch_bumps: u8,
    /// Get calls that find no description, although the plugin may hold one.
    pub(crate) empty_gets: u8,
    /// Calls that are reported failed.
    pub(crate) failed_calls: u8,
    /// Writes that fail or time out.
    pub(crate) failed_writes: u8,
    /// Crashes, and reloads of the shard.
    pub(crate) crashes: u8,
    /// Whether the calls of a crashed coordinator, and calls whose response was lost, may take
    /// effect at any time.
    pub(crate) has_zombies: bool,
}

impl Budget {
    /// The budget that allows no action.
    pub(crate) const NONE: Self = Self {
        pushes: 0,
        cleanups: 0,
        deletes: 0,
        classic_joins: 0,
        joins: 0,
        leaves: 0,
        epoch_bumps: 0,
        empty_gets: 0,
        failed_calls: 0,
        failed_writes: 0,
        crashes: 0,
        has_zombies: false,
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
    /// Calls outlive the lifetime for which a new coordinator has waited.
    CallsLiveLonger,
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
    Expire,
    /// The next step of a queued operation runs.
    RunScheduled(u64),
    /// The oldest batch of the log is committed.
    Commit,
    /// The next append will fail.
    FailNextAppend,
    /// A write is reported failed, but stays in the log.
    TimeOut(u64),
    /// A call takes effect at the plugin.
    Land(usize),
    /// The result of a call is reported.
    Report(usize, CallResult),
    /// A call is reported as failed, but may still take effect.
    LoseResponse(usize),
    /// A call in `World::zombies` takes effect.
    ZombieLands(usize),
    /// A call in `World::zombies` is dropped without effect.
    DropZombie(usize),
    /// The process crashes, and this many uncommitted batches survive.
    Crash(usize),
    /// The shard is unloaded and loaded again, with all of its log.
    ReloadShard,
    /// Enough time has passed since the coordinator started that no call of an earlier coordinator
    /// can take effect.
    Wait,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Batch {
    pub(crate) group: Group,
    pub(crate) waiting: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct InFlightCall {
    pub(crate) call: Call,
    pub(crate) has_landed: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct World<C> {
    pub(crate) coordinator: C,
    pub(crate) latest: Group,
    pub(crate) committed: Group,
    pub(crate) pending: VecDeque<Batch>,
    fails_next_append: bool,
    /// The topology epoch of the description that the plugin holds.
    pub(crate) held: Option<TopologyEpoch>,
    /// The highest token that the plugin has accepted.
    fence: Option<Token>,
    /// Calls whose result is not reported yet.
    pub(crate) in_flight: Vec<InFlightCall>,
    /// Calls that are no longer awaited, and may still take effect.
    pub(crate) zombies: Vec<Call>,
    leader_epoch: i32,
    /// Whether the plugin does not fence, and the coordinator still waits for old calls to expire.
    awaits_old_calls: bool,
    remaining: Budget,
    fault: Option<Fault>,
}

impl<C: Coordinator> World<C> {
    pub(crate) fn new(budget: Budget, fault: Option<Fault>) -> Self {
        let view = View { latest: Group::Absent, committed: Group::Absent };
        Self {
            coordinator: C::new(0, view),
            latest: Group::Absent,
            committed: Group::Absent,
            pending: VecDeque::new(),
            fails_next_append: false,
            held: None,
            fence: None,
            in_flight: Vec::new(),
            zombies: Vec::new(),
            leader_epoch: 0,
            awaits_old_calls: !C::FENCES,
            remaining: budget,
            fault,
        }
    }

    pub(crate) fn view(&self) -> View {
        View { latest: self.latest, committed: self.committed }
    }

    /// Calls that may still take effect.
    pub(crate) fn outstanding(&self) -> impl Iterator<Item = Call> + '_ {
        let in_flight = self.in_flight.iter().filter(|it| !it.has_landed).map(|it| it.call);
        in_flight.chain(self.zombies.iter().copied()).filter(|call| self.is_accepted(*call))
    }

    /// Whether no write, call or scheduled step is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
            && self.in_flight.is_empty()
            && self.coordinator.scheduled().is_empty()
    }

    fn has_fault(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    fn is_accepted(&self, call: Call) -> bool {
        !C::FENCES
            || self.has_fault(Fault::TokensIgnored)
            || self.fence.is_none_or(|fence| fence <= call.token)
    }

    pub(crate) fn actions(&self, actions: &mut Vec<Action>) {
        let remaining = &self.remaining;
        if !self.zombies.is_empty() && !remaining.has_zombies {
            // Each abandoned call takes effect before the next coordinator starts, or never.
            for at in 0..self.zombies.len() {
                actions.extend([Action::ZombieLands(at), Action::DropZombie(at)]);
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
        allow(remaining.deletes > 0 && group.is_some(), Action::DeleteGroups);
        allow(remaining.classic_joins > 0 && is_empty, Action::ClassicJoin);
        allow(is_empty && self.coordinator.may_expire(self.view()), Action::Expire);
        allow(!self.pending.is_empty(), Action::Commit);
        allow(remaining.failed_writes > 0 && !self.fails_next_append, Action::FailNextAppend);
        for operation in self.coordinator.scheduled() {
            allow(true, Action::RunScheduled(operation));
        }
        for operation in self.pending.iter().flat_map(|batch| &batch.waiting) {
            allow(remaining.failed_writes > 0, Action::TimeOut(*operation));
        }
        for (at, flight) in self.in_flight.iter().enumerate() {
            let may_fail = remaining.failed_calls > 0;
            allow(!flight.has_landed, Action::Land(at));
            allow(flight.has_landed, Action::Report(at, CallResult::Done));
            // While `awaits_old_calls`, every call in flight is from an earlier coordinator, and may be
            // abandoned without using the budget.
            allow(may_fail || self.awaits_old_calls, Action::Report(at, CallResult::Failed));
            let is_set = flight.call.sets.is_some();
            allow(
                may_fail && is_set && !flight.has_landed,
                Action::Report(at, CallResult::Refused),
            );
            let may_be_lost = may_fail && remaining.has_zombies && C::FENCES;
            allow(may_be_lost && !flight.has_landed, Action::LoseResponse(at));
        }
        for at in 0..self.zombies.len() {
            allow(true, Action::ZombieLands(at));
            allow(true, Action::DropZombie(at));
        }
        let old_calls_ended =
            self.zombies.is_empty() && self.in_flight.iter().all(|it| it.has_landed);
        allow(
            self.awaits_old_calls && (old_calls_ended || self.has_fault(Fault::CallsLiveLonger)),
            Action::Wait,
        );
        if remaining.crashes > 0 {
            for kept in 0..=self.pending.len() {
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
                let first = TopologyEpoch::new(1);
                let new = StreamsGroup { current: first, belief: Belief::NEW, life: Life::Live };
                let known = self.latest.streams();
                let group = known.map_or(new, |it| StreamsGroup { life: Life::Live, ..it });
                self.append(Group::Streams(group), None);
            }
            Action::Leave => {
                self.remaining.leaves -= 1;
                self.change(|group| group.life = Life::Empty);
            }
            Action::BumpTopologyEpoch => {
                self.remaining.epoch_bumps -= 1;
                let next = |epoch: TopologyEpoch| TopologyEpoch::new(epoch.get() + 1);
                self.change(|group| group.current = group.current.and_then(next));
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
                self.remaining.deletes -= 1;
                self.coordinator.delete_groups(view);
            }
            Action::ClassicJoin => {
                self.remaining.classic_joins -= 1;
                self.coordinator.classic_join(view);
            }
            Action::Expire => self.append(Group::Absent, None),
            Action::RunScheduled(operation) => self.coordinator.step(operation, view),
            Action::Commit => self.commit(),
            Action::FailNextAppend => {
                self.remaining.failed_writes -= 1;
                self.fails_next_append = true;
            }
            Action::TimeOut(operation) => {
                self.remaining.failed_writes -= 1;
                for batch in &mut self.pending {
                    batch.waiting.retain(|it| *it != operation);
                }
                self.coordinator.written(operation, false, view);
            }
            Action::Land(at) => {
                self.in_flight[at].has_landed = true;
                self.land(self.in_flight[at].call);
            }
            Action::Report(at, end) => {
                let is_abandoned = self.awaits_old_calls && end == CallResult::Failed;
                self.remaining.failed_calls -= u8::from(end != CallResult::Done && !is_abandoned);
                let flight = self.in_flight.remove(at);
                self.coordinator.ended(flight.call, end, view);
            }
            Action::LoseResponse(at) => {
                self.remaining.failed_calls -= 1;
                let flight = self.in_flight.remove(at);
                self.zombies.push(flight.call);
                self.coordinator.ended(flight.call, CallResult::Failed, view);
            }
            Action::ZombieLands(at) => {
                let call = self.zombies.remove(at);
                self.land(call);
            }
            Action::DropZombie(at) => drop(self.zombies.remove(at)),
            Action::Crash(kept) => {
                self.remaining.crashes -= 1;
                self.reload(kept);
                let lost = self.in_flight.drain(..).filter(|it| !it.has_landed);
                self.zombies.extend(lost.map(|it| it.call));
                self.coordinator = C::new(self.leader_epoch, self.view());
            }
            Action::ReloadShard => {
                self.remaining.crashes -= 1;
                self.reload(self.pending.len());
                self.coordinator.reload_shard(self.leader_epoch, self.view());
            }
            Action::Wait => {
                self.awaits_old_calls = false;
                self.coordinator.wait();
            }
        }
        self.zombies.sort_unstable();
        self.execute_effects();
    }

    fn execute_effects(&mut self) {
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                Effect::Write { operation, belief } => {
                    self.append(self.latest.with_belief(belief), Some(operation));
                }
                Effect::Await { operation } => {
                    let is_awaited = !self.has_fault(Fault::CommitNotAwaited);
                    match self.pending.back_mut().filter(|_| is_awaited) {
                        Some(batch) => batch.waiting.push(operation),
                        None => self.coordinator.written(operation, true, self.view()),
                    }
                }
                Effect::Call(call) => self.in_flight.push(InFlightCall { call, has_landed: false }),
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

    fn change(&mut self, change: impl FnOnce(&mut StreamsGroup)) {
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
            return self.coordinator.written(operation, false, self.view());
        }
        self.latest = group;
        self.coordinator.observe(self.view());
        let is_awaited = !self.has_fault(Fault::CommitNotAwaited);
        let waiting = operation.filter(|_| is_awaited).into_iter().collect();
        self.pending.push_back(Batch { group, waiting });
        if let Some(operation) = operation.filter(|_| !is_awaited) {
            self.coordinator.written(operation, true, self.view());
        }
    }

    fn commit(&mut self) {
        if let Some(batch) = self.pending.pop_front() {
            self.committed = batch.group;
            for operation in batch.waiting {
                self.coordinator.written(operation, true, self.view());
            }
        }
    }

    fn land(&mut self, call: Call) {
        if self.is_accepted(call) {
            self.fence = self.fence.max(Some(call.token));
            self.held = call.sets;
        }
    }

    /// Loads the committed batches, and the first `kept` uncommitted ones.
    fn reload(&mut self, kept: usize) {
        self.pending.truncate(kept);
        self.committed = self.pending.back().map_or(self.committed, |batch| batch.group);
        self.latest = self.committed;
        self.pending.clear();
        self.fails_next_append = false;
        self.leader_epoch += 1;
        self.awaits_old_calls = !C::FENCES;
    }

    /// Replaces the budget with one that allows further pushes, cleanups, joins and leaves.
    pub(crate) fn allow_all(&mut self) {
        self.remaining = Budget { pushes: 9, cleanups: 9, joins: 9, leaves: 9, ..Budget::NONE };
        self.fails_next_append = false;
    }
}

impl<C: Coordinator> Hash for World<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let operations = self.pending.iter().flat_map(|batch| batch.waiting.iter().copied());
        let calls = self.in_flight.iter().map(|it| it.call).chain(self.zombies.iter().copied());
        let tokens = calls.map(|call| call.token).chain(self.fence);
        let ranks = self.coordinator.hash_state(operations.collect(), tokens.collect(), state);
        (self.latest, self.committed, self.held, self.fails_next_append, self.remaining)
            .hash(state);
        self.awaits_old_calls.hash(state);
        for batch in &self.pending {
            batch.group.hash(state);
            let waiting = batch.waiting.iter().map(|it| ranks.operation(*it));
            waiting.collect::<Vec<_>>().hash(state);
        }
        for InFlightCall { call, has_landed } in &self.in_flight {
            (ranks.token(call.token), call.sets, has_landed).hash(state);
        }
        for call in &self.zombies {
            (ranks.token(call.token), call.sets, "zombie").hash(state);
        }
        self.fence.map(|fence| ranks.token(fence)).hash(state);
    }
}
