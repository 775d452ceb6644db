//! Fixtures to drive a `TopologyManager` step by step, with one group or with identical groups.

use kafka_coordination::topology::{
    Belief, DeleteCall, Description, Fencing, Groups, Heartbeat, Life, OperationId, Plugin,
    PushError, PushRequest, SetCall, StreamsGroup, TopologyConfig, TopologyEffect, TopologyEpoch,
    TopologyManager,
};
use kafka_coordination::{ErrorCode, Monotonic, Random};
use std::num::NonZeroU32;

pub(crate) const PUSH_REQUEST: PushRequest<'static> = PushRequest {
    group_id: "g",
    member_id: "m",
    topology_epoch: 3,
    description: Description::WellFormed,
};

/// A heartbeat of a group at topology epoch 3 that has no stored description.
pub(crate) fn heartbeat() -> Heartbeat<'static> {
    Heartbeat {
        group_id: "g",
        version: 1,
        member_epoch: 1,
        error: ErrorCode::None,
        statuses: &[],
        current: TopologyEpoch::new(3),
        belief: Belief::NEW,
    }
}

pub(crate) struct ZeroRandom;

impl Random for ZeroRandom {
    fn below(&mut self, _: NonZeroU32) -> u32 {
        0
    }
}

/// The group `g`, if it exists. Its records are committed immediately.
#[derive(Clone, Copy)]
pub(crate) struct SingleGroup(pub(crate) Option<StreamsGroup>);

impl SingleGroup {
    pub(crate) fn new(stored_epoch: i32, life: Life) -> Self {
        let belief = Belief::from_record(stored_epoch, -1).unwrap();
        Self(Some(StreamsGroup { current: TopologyEpoch::new(3), belief, life }))
    }
}

impl Groups for SingleGroup {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        self.0.filter(|_| group_id == "g")
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        self.latest(group_id)
    }

    fn has_member(&self, _: &str, _: &str) -> bool {
        true
    }

    fn has_offsets(&self, _: &str) -> bool {
        false
    }
}

/// A group for every group id, each in this state.
#[derive(Clone, Copy)]
pub(crate) struct UniformGroups(pub(crate) StreamsGroup);

impl Groups for UniformGroups {
    fn latest(&self, _: &str) -> Option<StreamsGroup> {
        Some(self.0)
    }

    fn committed(&self, _: &str) -> Option<StreamsGroup> {
        Some(self.0)
    }

    fn has_member(&self, _: &str, _: &str) -> bool {
        true
    }

    fn has_offsets(&self, _: &str) -> bool {
        false
    }
}

pub(crate) const fn at_ms(ms: i64) -> Monotonic {
    Monotonic::from_millis(ms)
}

pub(crate) fn manager(fencing: Fencing, timeout_ms: Option<u32>) -> TopologyManager {
    let mut config = TopologyConfig::default().with_plugin(Plugin::Present(fencing));
    if let Some(timeout_ms) = timeout_ms {
        config = config.with_call_timeout_ms(timeout_ms);
    }
    let mut manager = TopologyManager::new(config);
    manager.loaded(0, at_ms(0)).unwrap();
    manager
}

/// Polls all effects, commits the writes, and returns the plugin calls and the responses.
pub(crate) fn drain(
    manager: &mut TopologyManager,
    group: &mut SingleGroup,
    now: Monotonic,
) -> DrainedEffects {
    let mut drained = DrainedEffects::default();
    while let Some(effect) = manager.poll_effect() {
        match effect {
            TopologyEffect::Write { operation, beliefs, .. } => {
                group.0.as_mut().unwrap().belief = beliefs[0].belief;
                manager.observe("g", group.0.as_ref());
                manager.written(operation, Ok(()), group, &mut ZeroRandom, now);
            }
            TopologyEffect::AwaitCommit { operation } => {
                manager.written(operation, Ok(()), group, &mut ZeroRandom, now);
            }
            TopologyEffect::Set { call, .. } => drained.set_calls.push(call),
            TopologyEffect::Delete(call) => drained.delete_calls.push(call),
            TopologyEffect::AnswerPush { operation, result } => {
                drained.push_responses.push((operation, result));
            }
            other => drained.other_effects.push(other),
        }
    }
    drained
}

#[derive(Default)]
pub(crate) struct DrainedEffects {
    pub(crate) set_calls: Vec<SetCall>,
    pub(crate) delete_calls: Vec<DeleteCall>,
    pub(crate) push_responses: Vec<(OperationId, Result<(), PushError>)>,
    pub(crate) other_effects: Vec<TopologyEffect>,
}
