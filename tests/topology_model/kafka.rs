//! A model of Kafka's coordinator: its decision tables, applied step by step, with no mutual
//! exclusion between operations.

use crate::coordinator::{Call, CallResult, Coordinator, Effect, Group, Ranks, View};
use kafka_coordination::topology::{
    Caller, Mark, Token, TopologyEpoch, after_delete, after_refusal, after_set, mark,
};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Push(TopologyEpoch),
    Cleanup,
    DeleteGroups,
    Conversion,
}

/// The stage that an operation has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The barrier write is queued.
    BarrierQueued,
    WritingBarrier,
    Calling,
    /// The final write is queued.
    FinalWriteQueued(CallResult),
    WritingFinal,
    /// The tombstone or the conversion is queued.
    RemovalQueued,
    /// A conversion's final write, which comes after the join, is queued.
    FinalWriteAfterJoinQueued,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Kafka {
    operations: BTreeMap<u64, (Kind, Stage)>,
    calls: BTreeMap<Token, u64>,
    next_operation: u64,
    next_call: u64,
    leader_epoch: i32,
    effects: VecDeque<Effect>,
}

impl Kafka {
    fn begin(&mut self, kind: Kind, stage: Stage) {
        self.operations.insert(self.next_operation, (kind, stage));
        self.next_operation += 1;
    }

    fn set_stage(&mut self, operation: u64, kind: Kind, stage: Stage) {
        self.operations.insert(operation, (kind, stage));
    }

    /// Writes the barrier, based on the latest state.
    fn mark(&mut self, operation: u64, kind: Kind, view: View) {
        let caller = if matches!(kind, Kind::Push(_)) { Caller::Push } else { Caller::Delete };
        match (mark(view.latest.streams().as_ref(), caller), kind) {
            (Mark::Refused, Kind::DeleteGroups) => {
                self.set_stage(operation, kind, Stage::RemovalQueued);
            }
            (Mark::Refused, _) => {}
            (Mark::Covered, _) => {
                self.set_stage(operation, kind, Stage::WritingBarrier);
                self.effects.push_back(Effect::Await { operation });
            }
            (Mark::Write(belief), _) => {
                self.set_stage(operation, kind, Stage::WritingBarrier);
                self.effects.push_back(Effect::Write { operation, belief });
            }
        }
    }

    /// Writes the final record, based on the latest state.
    fn finish(&mut self, operation: u64, kind: Kind, end: CallResult, view: View) {
        let group = view.latest.streams();
        let belief = match (group, kind, end) {
            (Some(group), Kind::Push(epoch), CallResult::Done) => {
                Some(after_set(group.belief, epoch))
            }
            (Some(group), Kind::Push(epoch), _) => Some(after_refusal(group.belief, epoch)),
            (Some(group), _, _) => after_delete(group.belief),
            (None, Kind::Push(_), _) => return,
            (None, _, _) => None,
        };
        self.set_stage(operation, kind, Stage::WritingFinal);
        self.effects.push_back(match belief {
            Some(belief) => Effect::Write { operation, belief },
            None => Effect::Await { operation },
        });
    }
}

impl Coordinator for Kafka {
    fn new(leader_epoch: i32, _: View) -> Self {
        Self { leader_epoch, ..Self::default() }
    }

    fn reload_shard(&mut self, leader_epoch: i32, view: View) {
        // In Kafka, operations in progress continue, and their writes may succeed after the reload.
        // The model drops these operations.
        *self = Self::new(leader_epoch, view);
    }

    fn push(&mut self, view: View) {
        if let Some(epoch) = view.latest.streams().and_then(|group| group.current) {
            self.begin(Kind::Push(epoch), Stage::BarrierQueued);
        }
    }

    fn cleanup(&mut self, view: View) {
        if view.committed.streams().is_some_and(|group| group.wants_cleanup()) {
            self.begin(Kind::Cleanup, Stage::BarrierQueued);
        }
    }

    fn delete_groups(&mut self, view: View) {
        let is_stored =
            view.committed.streams().is_some_and(|group| group.belief.stored.wants_delete());
        self.begin(
            Kind::DeleteGroups,
            if is_stored { Stage::BarrierQueued } else { Stage::RemovalQueued },
        );
    }

    fn classic_join(&mut self, view: View) {
        match view.latest {
            Group::Streams(group) if group.wants_cleanup() => {
                self.begin(Kind::Conversion, Stage::BarrierQueued);
            }
            _ => self.effects.push_back(Effect::Convert),
        }
    }

    fn scheduled(&self) -> Vec<u64> {
        let is_scheduled = |stage: &Stage| {
            !matches!(stage, Stage::WritingBarrier | Stage::Calling | Stage::WritingFinal)
        };
        let scheduled = self.operations.iter().filter(|(_, (_, stage))| is_scheduled(stage));
        scheduled.map(|(operation, _)| *operation).collect()
    }

    fn step(&mut self, operation: u64, view: View) {
        let Some((kind, stage)) = self.operations.remove(&operation) else { return };
        match stage {
            Stage::BarrierQueued => self.mark(operation, kind, view),
            Stage::FinalWriteQueued(end) => self.finish(operation, kind, end, view),
            Stage::RemovalQueued if kind == Kind::Conversion => {
                self.effects.push_back(Effect::Convert);
                self.set_stage(operation, kind, Stage::FinalWriteAfterJoinQueued);
            }
            Stage::RemovalQueued => self.effects.push_back(Effect::Tombstone),
            Stage::FinalWriteAfterJoinQueued => {
                self.finish(operation, kind, CallResult::Done, view);
            }
            Stage::WritingBarrier | Stage::Calling | Stage::WritingFinal => {
                self.set_stage(operation, kind, stage);
            }
        }
    }

    fn written(&mut self, operation: u64, is_committed: bool, _: View) {
        let Some((kind, stage)) = self.operations.remove(&operation) else { return };
        match (stage, kind, is_committed) {
            (Stage::WritingBarrier, _, true) => {
                let token = Token::new(self.leader_epoch, self.next_call);
                self.next_call += 1;
                self.calls.insert(token, operation);
                let sets = if let Kind::Push(epoch) = kind { Some(epoch) } else { None };
                self.set_stage(operation, kind, Stage::Calling);
                self.effects.push_back(Effect::Call(Call { token, sets }));
            }
            // The group is removed whether or not the final write was committed.
            (Stage::WritingFinal, Kind::DeleteGroups, _) => {
                self.set_stage(operation, kind, Stage::RemovalQueued);
            }
            _ => {}
        }
    }

    fn ended(&mut self, call: Call, end: CallResult, _: View) {
        let Some(operation) = self.calls.remove(&call.token) else { return };
        let Some((kind, _)) = self.operations.remove(&operation) else { return };
        match (kind, end) {
            (Kind::Conversion, CallResult::Done) => {
                self.set_stage(operation, kind, Stage::RemovalQueued);
            }
            (Kind::Push(_), CallResult::Done | CallResult::Refused) | (_, CallResult::Done) => {
                self.set_stage(operation, kind, Stage::FinalWriteQueued(end));
            }
            _ => {}
        }
    }

    fn observe(&mut self, _: View) {}

    fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn may_remove(&self, _: View) -> bool {
        true
    }

    fn may_expire(&self, view: View) -> bool {
        view.latest.streams().is_none_or(|group| !group.belief.stored.blocks_expiry())
    }

    fn operations(&self) -> usize {
        self.operations.len()
    }

    fn hash_state(
        &self,
        mut operations: Vec<u64>,
        mut tokens: Vec<Token>,
        state: &mut impl Hasher,
    ) -> Ranks {
        operations.extend(self.operations.keys().chain(self.calls.values()));
        tokens.extend(self.calls.keys());
        let ranks = Ranks::new(operations, tokens);
        for (operation, progress) in &self.operations {
            (ranks.operation(*operation), progress).hash(state);
        }
        for (token, operation) in &self.calls {
            (ranks.token(*token), ranks.operation(*operation)).hash(state);
        }
        ranks
    }
}
