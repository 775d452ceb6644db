//! A topology description plugin whose calls complete when the test decides.

use super::group::Group;
use kafka_coordination::topology::{DeleteCall, Ending, SetCall, StoredEpoch, Token};
use std::collections::BTreeMap;

/// The result of a plugin call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behaviour {
    /// The call completes later.
    Pending,
    Success,
    PermanentFailure,
    TransientFailure,
    NotCalled,
}

impl Behaviour {
    pub(crate) fn result(self) -> Ending {
        match self {
            Self::Success => Ending::Done,
            Self::PermanentFailure => Ending::Refused(Some("too large".into())),
            Self::Pending | Self::TransientFailure => Ending::Failed(Some("try later".into())),
            Self::NotCalled => Ending::NotCalled,
        }
    }
}

/// The id of a plugin call, counted from 0.
pub(crate) type CallId = u32;

#[derive(Clone, Debug)]
pub(crate) enum Call {
    Set(SetCall),
    Delete(DeleteCall),
}

#[derive(Clone, Debug)]
pub(crate) struct ScriptedPlugin {
    /// The topology epoch of each group's stored description.
    held: BTreeMap<String, i32>,
    /// The highest fencing token that has been applied for each group.
    fences: BTreeMap<String, Token>,
    pending: BTreeMap<CallId, Call>,
    /// Calls of processes that died, which may still take effect.
    zombies: Vec<Call>,
    next: CallId,
    pub(crate) on_set: Behaviour,
    pub(crate) on_delete: Behaviour,
}

impl ScriptedPlugin {
    /// Creates a plugin whose descriptions match the stored topology epochs of these groups.
    pub(crate) fn for_groups(groups: &BTreeMap<String, Group>) -> Self {
        let held = groups.iter().filter_map(|(id, group)| match group.description_epochs.stored {
            StoredEpoch::Held(epoch) => Some((id.clone(), epoch.get())),
            _ => None,
        });
        Self {
            held: held.collect(),
            fences: BTreeMap::new(),
            pending: BTreeMap::new(),
            zombies: Vec::new(),
            next: 0,
            on_set: Behaviour::Pending,
            on_delete: Behaviour::Pending,
        }
    }

    /// Returns the topology epoch of the description that is stored for a group.
    pub(crate) fn description_epoch(&self, group_id: &str) -> Option<i32> {
        self.held.get(group_id).copied()
    }

    /// Returns the groups that have a stored description.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        self.held.keys().map(String::as_str)
    }

    /// Returns the ids of the pending calls.
    pub(crate) fn pending(&self) -> Vec<CallId> {
        self.pending.keys().copied().collect()
    }

    pub(super) fn set(&mut self, call: SetCall) -> (CallId, Behaviour, Option<Call>) {
        self.call(Call::Set(call), self.on_set)
    }

    pub(super) fn delete(&mut self, call: DeleteCall) -> (CallId, Behaviour, Option<Call>) {
        self.call(Call::Delete(call), self.on_delete)
    }

    fn call(&mut self, call: Call, behaviour: Behaviour) -> (CallId, Behaviour, Option<Call>) {
        let number = self.next;
        self.next += 1;
        self.pending.insert(number, call);
        let ended = match behaviour {
            Behaviour::Pending => None,
            ended => self.complete(number, ended),
        };
        (number, behaviour, ended)
    }

    /// Completes a call. It takes effect if it succeeds and no call with a higher fencing token has
    /// taken effect.
    pub(super) fn complete(&mut self, number: CallId, behaviour: Behaviour) -> Option<Call> {
        let call = self.pending.remove(&number)?;
        if behaviour == Behaviour::Success {
            self.apply_call(&call);
        }
        Some(call)
    }

    fn apply_call(&mut self, call: &Call) {
        let (group_id, token, held) = match call {
            Call::Set(call) => (call.group_id(), call.token(), Some(call.epoch().get())),
            Call::Delete(call) => (call.group_id(), call.token(), None),
        };
        let fence = self.fences.entry(group_id.to_string()).or_insert(token);
        if *fence <= token {
            *fence = token;
            match held {
                Some(epoch) => drop(self.held.insert(group_id.to_string(), epoch)),
                None => drop(self.held.remove(&**group_id)),
            }
        }
    }

    /// Turns all pending calls into zombies, as after a crash.
    pub(super) fn orphan_pending_calls(&mut self) {
        self.zombies.extend(std::mem::take(&mut self.pending).into_values());
    }

    /// Applies a zombie call late, unless it is fenced.
    pub(crate) fn apply_zombie_call(&mut self, at: usize) {
        if at < self.zombies.len() {
            let call = self.zombies.remove(at);
            self.apply_call(&call);
        }
    }

    /// Returns a group's calls that may still take effect: the epoch that each sets, or `None` for
    /// a delete.
    pub(crate) fn outstanding(&self, group_id: &str) -> Vec<Option<i32>> {
        let fence = self.fences.get(group_id);
        let calls = self.pending.values().chain(&self.zombies).filter_map(|call| {
            let (group, token, sets) = match call {
                Call::Set(call) => (call.group_id(), call.token(), Some(call.epoch().get())),
                Call::Delete(call) => (call.group_id(), call.token(), None),
            };
            let is_unfenced = fence.is_none_or(|fence| *fence <= token);
            (&**group == group_id && is_unfenced).then_some(sets)
        });
        calls.collect()
    }
}
