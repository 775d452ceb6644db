//! A plugin whose calls take effect late, out of order, and also after a crash.

use kafka_coordination::topology::{
    Ending, Fencing, Groups, InMemoryPlugin, StoredEpoch, TopologyEffect, TopologyManager,
};
use kafka_coordination::{Monotonic, Random, SeededRandom};
use std::num::NonZeroU32;

pub(super) const FENCINGS: [Fencing; 2] =
    [Fencing::Tokens, Fencing::Lifetime { lifetime_ms: 20_000 }];

pub(super) fn below(random: &mut SeededRandom, bound: usize) -> usize {
    random.below(NonZeroU32::new(bound.try_into().unwrap()).unwrap()) as usize
}

pub(super) struct SlowPlugin {
    fencing: Fencing,
    /// Whether it makes the mistake of dropping a group's token with its description.
    drops_tokens: bool,
    stored: InMemoryPlugin<()>,
    /// The calls that have not taken effect, each with its start.
    calls: Vec<(Monotonic, TopologyEffect)>,
}

impl SlowPlugin {
    pub(super) fn new(fencing: Fencing, drops_tokens: bool) -> Self {
        Self { fencing, drops_tokens, stored: InMemoryPlugin::new(1), calls: Vec::new() }
    }

    pub(super) fn start(&mut self, call: TopologyEffect, now: Monotonic) {
        self.calls.push((now, call));
    }

    pub(super) const fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    /// Ends a call, and reports that to the manager if there is one. With `has_faults`, some calls
    /// become late, and some are reported as failed although they have taken effect.
    pub(super) fn end_call(
        &mut self,
        has_faults: bool,
        manager: Option<(&mut TopologyManager, &impl Groups)>,
        random: &mut SeededRandom,
        now: Monotonic,
    ) {
        // Mostly the newest call ends, so that others become late.
        let newest = self.calls.len() - 1;
        let index = if below(random, 8) == 0 { below(random, newest + 1) } else { newest };
        let (started, call) = self.calls.remove(if has_faults { index } else { 0 });
        let is_done = self.execute(&call, now.millis_since(started));
        let fails = !is_done || has_faults && below(random, 6) == 0;
        let ending = if fails { Ending::Failed(None) } else { Ending::Done };
        match (manager, call) {
            (Some((manager, groups)), TopologyEffect::Set { call, .. }) => {
                manager.set_ended(&call, ending, groups, random, now);
            }
            (Some((manager, groups)), TopologyEffect::Delete(call)) => {
                manager.delete_ended(&call, ending, groups, random, now);
            }
            _ => {}
        }
    }

    fn execute(&mut self, call: &TopologyEffect, age_ms: i64) -> bool {
        let has_tokens = match self.fencing {
            Fencing::Tokens => true,
            Fencing::Lifetime { lifetime_ms } if age_ms >= lifetime_ms.into() => return false,
            Fencing::Lifetime { .. } => false,
        };
        match call {
            TopologyEffect::Set { call, .. } => {
                if !has_tokens {
                    self.stored.forget(call.group_id());
                }
                self.stored.set(call, ())
            }
            TopologyEffect::Delete(call) => {
                let is_done = self.stored.delete(call) || !has_tokens;
                if is_done && (self.drops_tokens || !has_tokens) {
                    self.stored.forget(call.group_id());
                }
                is_done
            }
            other => panic!("{other:?}"),
        }
    }

    /// Checks that the plugin has what the committed record of a group says.
    pub(super) fn check(&self, group_id: &str, stored: StoredEpoch) -> Result<(), String> {
        let actual = self.stored.epoch(group_id).map_or(StoredEpoch::None, StoredEpoch::Held);
        if stored != StoredEpoch::Uncertain && stored != actual {
            return Err(format!("the record of {group_id} has {stored:?} for {actual:?}"));
        }
        Ok(())
    }
}
