//! A model of how Kafka's coordinator handles topology descriptions: its state transitions, applied
//! step by step, with no mutual exclusion between operations. The barrier is the write that marks
//! the stored topology epoch as uncertain before a plugin call.

use crate::coordinator::{Call, CallResult, CanonicalIds, Coordinator, Effect, Group, GroupView};
use kafka_coordination::topology::{
    Caller, Mark, Token, TopologyEpoch, after_delete, after_refusal, after_set, mark,
};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum OperationKind {
    Push(TopologyEpoch),
    Cleanup,
    DeleteGroups,
    /// A classic member joins an empty streams group, which converts it to a classic group.
    ClassicJoin,
}

/// The stage that an operation has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The barrier write is queued.
    BarrierQueued,
    WritingBarrier,
    CallingPlugin,
    /// The final write is queued.
    FinalWriteQueued(CallResult),
    WritingFinal,
    /// The tombstone or the conversion to a classic group is queued.
    RemovalQueued,
    /// The final write of a classic join, which comes after the join itself, is queued.
    FinalWriteAfterJoinQueued,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct KafkaCoordinator {
    operations: BTreeMap<u64, (OperationKind, Stage)>,
    calls: BTreeMap<Token, u64>,
    next_operation: u64,
    next_call: u64,
    leader_epoch: i32,
    effects: VecDeque<Effect>,
}

impl KafkaCoordinator {
    fn begin(&mut self, kind: OperationKind, stage: Stage) {
        self.operations.insert(self.next_operation, (kind, stage));
        self.next_operation += 1;
    }

    fn set_stage(&mut self, operation: u64, kind: OperationKind, stage: Stage) {
        self.operations.insert(operation, (kind, stage));
    }

    /// Writes the barrier, based on the latest state.
    fn write_barrier(&mut self, operation: u64, kind: OperationKind, view: GroupView) {
        let caller =
            if matches!(kind, OperationKind::Push(_)) { Caller::Push } else { Caller::Delete };
        match (mark(view.latest.streams().as_ref(), caller), kind) {
            (Mark::Refused, OperationKind::DeleteGroups) => {
                self.set_stage(operation, kind, Stage::RemovalQueued);
            }
            (Mark::Refused, _) => {}
            (Mark::Covered, _) => {
                self.set_stage(operation, kind, Stage::WritingBarrier);
                self.effects.push_back(Effect::AwaitCommit { operation });
            }
            (Mark::Write(belief), _) => {
                self.set_stage(operation, kind, Stage::WritingBarrier);
                self.effects.push_back(Effect::Write { operation, belief });
            }
        }
    }

    /// Writes the final record, based on the latest state.
    fn write_final_record(
        &mut self,
        operation: u64,
        kind: OperationKind,
        call_result: CallResult,
        view: GroupView,
    ) {
        let group = view.latest.streams();
        let belief = match (group, kind, call_result) {
            (Some(group), OperationKind::Push(epoch), CallResult::Done) => {
                Some(after_set(group.belief, epoch))
            }
            (Some(group), OperationKind::Push(epoch), _) => {
                Some(after_refusal(group.belief, epoch))
            }
            (Some(group), _, _) => after_delete(group.belief),
            (None, OperationKind::Push(_), _) => return,
            (None, _, _) => None,
        };
        self.set_stage(operation, kind, Stage::WritingFinal);
        self.effects.push_back(match belief {
            Some(belief) => Effect::Write { operation, belief },
            None => Effect::AwaitCommit { operation },
        });
    }
}

impl Coordinator for KafkaCoordinator {
    fn new(leader_epoch: i32, _: GroupView) -> Self {
        Self { leader_epoch, ..Self::default() }
    }

    fn reload_shard(&mut self, leader_epoch: i32, view: GroupView) {
        // In Kafka, operations in progress continue, and their writes may succeed after the reload.
        // The model drops these operations.
        *self = Self::new(leader_epoch, view);
    }

    fn push(&mut self, view: GroupView) {
        if let Some(epoch) = view.latest.streams().and_then(|group| group.current) {
            self.begin(OperationKind::Push(epoch), Stage::BarrierQueued);
        }
    }

    fn cleanup(&mut self, view: GroupView) {
        if view.committed.streams().is_some_and(|group| group.wants_cleanup()) {
            self.begin(OperationKind::Cleanup, Stage::BarrierQueued);
        }
    }

    fn delete_groups(&mut self, view: GroupView) {
        let is_stored =
            view.committed.streams().is_some_and(|group| group.belief.stored.wants_delete());
        self.begin(
            OperationKind::DeleteGroups,
            if is_stored { Stage::BarrierQueued } else { Stage::RemovalQueued },
        );
    }

    fn classic_join(&mut self, view: GroupView) {
        match view.latest {
            Group::Streams(group) if group.wants_cleanup() => {
                self.begin(OperationKind::ClassicJoin, Stage::BarrierQueued);
            }
            _ => self.effects.push_back(Effect::Convert),
        }
    }

    fn scheduled(&self) -> Vec<u64> {
        let is_scheduled = |stage: &Stage| {
            !matches!(stage, Stage::WritingBarrier | Stage::CallingPlugin | Stage::WritingFinal)
        };
        let scheduled = self.operations.iter().filter(|(_, (_, stage))| is_scheduled(stage));
        scheduled.map(|(operation, _)| *operation).collect()
    }

    fn run_scheduled(&mut self, operation: u64, view: GroupView) {
        let Some((kind, stage)) = self.operations.remove(&operation) else { return };
        match stage {
            Stage::BarrierQueued => self.write_barrier(operation, kind, view),
            Stage::FinalWriteQueued(call_result) => {
                self.write_final_record(operation, kind, call_result, view);
            }
            Stage::RemovalQueued if kind == OperationKind::ClassicJoin => {
                self.effects.push_back(Effect::Convert);
                self.set_stage(operation, kind, Stage::FinalWriteAfterJoinQueued);
            }
            Stage::RemovalQueued => self.effects.push_back(Effect::Tombstone),
            Stage::FinalWriteAfterJoinQueued => {
                self.write_final_record(operation, kind, CallResult::Done, view);
            }
            Stage::WritingBarrier | Stage::CallingPlugin | Stage::WritingFinal => {
                self.set_stage(operation, kind, stage);
            }
        }
    }

    fn write_completed(&mut self, operation: u64, is_committed: bool, _: GroupView) {
        let Some((kind, stage)) = self.operations.remove(&operation) else { return };
        match (stage, kind, is_committed) {
            (Stage::WritingBarrier, _, true) => {
                let token = Token::new(self.leader_epoch, self.next_call);
                self.next_call += 1;
                self.calls.insert(token, operation);
                let set_epoch =
                    if let OperationKind::Push(epoch) = kind { Some(epoch) } else { None };
                self.set_stage(operation, kind, Stage::CallingPlugin);
                self.effects.push_back(Effect::Call(Call { token, set_epoch }));
            }
            // The group is removed whether or not the final write was committed.
            (Stage::WritingFinal, OperationKind::DeleteGroups, _) => {
                self.set_stage(operation, kind, Stage::RemovalQueued);
            }
            _ => {}
        }
    }

    fn call_completed(&mut self, call: Call, call_result: CallResult, _: GroupView) {
        let Some(operation) = self.calls.remove(&call.token) else { return };
        let Some((kind, _)) = self.operations.remove(&operation) else { return };
        match (kind, call_result) {
            (OperationKind::ClassicJoin, CallResult::Done) => {
                self.set_stage(operation, kind, Stage::RemovalQueued);
            }
            (OperationKind::Push(_), CallResult::Done | CallResult::Rejected)
            | (_, CallResult::Done) => {
                self.set_stage(operation, kind, Stage::FinalWriteQueued(call_result));
            }
            _ => {}
        }
    }

    fn observe(&mut self, _: GroupView) {}

    fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn may_remove(&self, _: GroupView) -> bool {
        true
    }

    fn may_expire(&self, view: GroupView) -> bool {
        view.latest.streams().is_none_or(|group| !group.belief.stored.blocks_expiry())
    }

    fn operation_count(&self) -> usize {
        self.operations.len()
    }

    fn hash_state(
        &self,
        mut operations: Vec<u64>,
        mut tokens: Vec<Token>,
        state: &mut impl Hasher,
    ) -> CanonicalIds {
        operations.extend(self.operations.keys().chain(self.calls.values()));
        tokens.extend(self.calls.keys());
        let canonical_ids = CanonicalIds::new(operations, tokens);
        for (operation, progress) in &self.operations {
            (canonical_ids.operation(*operation), progress).hash(state);
        }
        for (token, operation) in &self.calls {
            (canonical_ids.token(*token), canonical_ids.operation(*operation)).hash(state);
        }
        canonical_ids
    }
}
