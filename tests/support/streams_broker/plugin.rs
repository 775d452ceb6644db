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
    description_epochs: BTreeMap<String, i32>,
    /// The highest fencing token that has been applied for each group.
    fencing_tokens: BTreeMap<String, Token>,
    pending: BTreeMap<CallId, Call>,
    /// Calls of crashed brokers, which may still take effect.
    abandoned_calls: Vec<Call>,
    next_call_id: CallId,
    pub(crate) on_set: Behaviour,
    pub(crate) on_delete: Behaviour,
}

impl ScriptedPlugin {
    /// Creates a plugin whose descriptions match the stored topology epochs of these groups.
    pub(crate) fn for_groups(groups: &BTreeMap<String, Group>) -> Self {
        let description_epochs =
            groups.iter().filter_map(|(id, group)| match group.description_epochs.stored {
                StoredEpoch::Held(epoch) => Some((id.clone(), epoch.get())),
                _ => None,
            });
        Self {
            description_epochs: description_epochs.collect(),
            fencing_tokens: BTreeMap::new(),
            pending: BTreeMap::new(),
            abandoned_calls: Vec::new(),
            next_call_id: 0,
            on_set: Behaviour::Pending,
            on_delete: Behaviour::Pending,
        }
    }

    /// Returns the topology epoch of the description that is stored for a group.
    pub(crate) fn description_epoch(&self, group_id: &str) -> Option<i32> {
        self.description_epochs.get(group_id).copied()
    }

    /// Returns the groups that have a stored description.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        self.description_epochs.keys().map(String::as_str)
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
        let call_id = self.next_call_id;
        self.next_call_id += 1;
        self.pending.insert(call_id, call);
        let completed = match behaviour {
            Behaviour::Pending => None,
            _ => self.complete(call_id, behaviour),
        };
        (call_id, behaviour, completed)
    }

    /// Completes a call. It takes effect if it succeeds and no call with a higher fencing token has
    /// taken effect.
    pub(super) fn complete(&mut self, call_id: CallId, behaviour: Behaviour) -> Option<Call> {
        let call = self.pending.remove(&call_id)?;
        if behaviour == Behaviour::Success {
            self.apply_call(&call);
        }
        Some(call)
    }

    fn apply_call(&mut self, call: &Call) {
        let (group_id, token, new_epoch) = match call {
            Call::Set(call) => (call.group_id(), call.token(), Some(call.epoch().get())),
            Call::Delete(call) => (call.group_id(), call.token(), None),
        };
        let highest_token = self.fencing_tokens.entry(group_id.to_string()).or_insert(token);
        if *highest_token <= token {
            *highest_token = token;
            match new_epoch {
                Some(epoch) => drop(self.description_epochs.insert(group_id.to_string(), epoch)),
                None => drop(self.description_epochs.remove(&**group_id)),
            }
        }
    }

    /// Abandons all pending calls, as after a crash, and returns them. They may still take effect.
    pub(super) fn abandon_pending_calls(&mut self) -> Vec<Call> {
        let calls: Vec<_> = std::mem::take(&mut self.pending).into_values().collect();
        self.abandoned_calls.extend_from_slice(&calls);
        calls
    }

    /// Lets an abandoned call take effect late, unless its fencing token is stale.
    pub(crate) fn apply_abandoned_call(&mut self, index: usize) {
        if index < self.abandoned_calls.len() {
            let call = self.abandoned_calls.remove(index);
            self.apply_call(&call);
        }
    }

    /// Returns a group's calls that may still take effect: the epoch that each sets, or `None` for
    /// a delete.
    pub(crate) fn outstanding(&self, group_id: &str) -> Vec<Option<i32>> {
        let highest_token = self.fencing_tokens.get(group_id);
        let calls = self.pending.values().chain(&self.abandoned_calls).filter_map(|call| {
            let (group, token, new_epoch) = match call {
                Call::Set(call) => (call.group_id(), call.token(), Some(call.epoch().get())),
                Call::Delete(call) => (call.group_id(), call.token(), None),
            };
            let is_unfenced = highest_token.is_none_or(|highest_token| *highest_token <= token);
            (&**group == group_id && is_unfenced).then_some(new_epoch)
        });
        calls.collect()
    }
}
