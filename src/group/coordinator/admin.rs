//! Which groups there are: lists, deletions, and unused groups.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use thiserror::Error;

use super::{
    CommittedGroup, DeferredEvent, ForeignKind, Group, GroupAnswer, GroupCoordinator, GroupEffect,
    GroupEnv, Kind,
};
use crate::error_code::ErrorCode;
use crate::group_record::GroupRecord;
use crate::request_id::RequestId;

/// A group as `ListGroups` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of ListedGroup")]
pub struct ListedGroup<'a> {
    /// The group's id.
    pub group_id: &'a str,
    /// What kind of work its members share; empty if no member has joined yet.
    pub protocol_type: &'a str,
    /// Its state.
    pub state: &'static str,
    /// Its type: `classic`, `consumer`, `share` or `streams`.
    pub group_type: &'static str,
}

/// Which groups `ListGroups` names: those that pass both filters. An empty filter lets all pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of ListGroupsRequest")]
pub struct GroupFilter<'a> {
    /// Names of states, in any case and with blanks around them.
    pub states: &'a [&'a str],
    /// Names of types, in any case.
    pub types: &'a [&'a str],
}

impl GroupFilter<'_> {
    fn passes(&self, group: &ListedGroup<'_>) -> bool {
        let is_state = |state: &&str| state.trim().eq_ignore_ascii_case(group.state);
        let is_type = |group_type: &&str| group_type.eq_ignore_ascii_case(group.group_type);
        (self.states.is_empty() || self.states.iter().any(is_state))
            && (self.types.is_empty() || self.types.iter().any(is_type))
    }
}

/// Why a group is not deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DeleteGroupError {
    /// There is no such group.
    #[error("no such group")]
    NoSuchGroup,
    /// The group has members, or is about to.
    #[error("the group is not empty")]
    NotEmpty,
    /// This coordinator does not serve the group at the moment, or could not write.
    #[error("the coordinator is not available: {code}")]
    Coordinator {
        /// The code for the response.
        code: ErrorCode,
    },
}

impl DeleteGroupError {
    /// The code that Kafka returns.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NoSuchGroup => ErrorCode::GroupIdNotFound,
            Self::NotEmpty => ErrorCode::NonEmptyGroup,
            Self::Coordinator { code } => *code,
        }
    }
}

impl<'a> CommittedGroup<'a> {
    fn listed(&self) -> ListedGroup<'a> {
        let group_id = self.id;
        match self.kind {
            Kind::Classic(classic) => ListedGroup {
                group_id,
                protocol_type: classic.protocol_type.as_deref().unwrap_or_default(),
                state: classic.state.name(),
                group_type: "classic",
            },
            Kind::Consumer(consumer) => ListedGroup {
                group_id,
                protocol_type: "consumer",
                state: self.state.unwrap_or_else(|| consumer.state()).name(),
                group_type: "consumer",
            },
            Kind::Foreign(foreign) => ListedGroup {
                group_id,
                protocol_type: foreign.kind.name(),
                state: foreign.state(),
                group_type: foreign.kind.name(),
            },
        }
    }
}

impl GroupCoordinator {
    /// `ListGroups`: each group that passes. What has just changed is shown so when that is
    /// committed. O(groups + filter), and O(changes that are not committed).
    ///
    /// Deviation: after a deletion that the log has refused, Kafka lists the group twice.
    ///
    /// # Errors
    /// The code for all groups: the partition is being loaded, or is coordinated elsewhere. The
    /// latter is left out of the merged list of a broker.
    pub fn list<'a>(
        &'a self,
        filter: &'a GroupFilter<'a>,
    ) -> Result<impl Iterator<Item = ListedGroup<'a>>, ErrorCode> {
        self.serve()?;
        // A filter may be long, and there are few states and types.
        let mut verdicts = BTreeMap::new();
        Ok(self.committed_groups().map(|group| group.listed()).filter(move |group| {
            *verdicts.entry((group.state, group.group_type)).or_insert_with(|| filter.passes(group))
        }))
    }

    /// `DeleteGroups`: forgets groups without members. Each id is answered once, when that is
    /// replicated. O(ids × log ids).
    pub fn delete_groups(
        &mut self,
        request: RequestId,
        group_ids: &[&str],
        env: &mut GroupEnv<'_>,
    ) {
        if let Err(code) = self.serve() {
            let refused = Err(DeleteGroupError::Coordinator { code });
            let groups = group_ids.iter().map(|&id| (Box::from(id), refused)).collect();
            let answer = GroupAnswer::Delete(groups);
            return self.effects.push_back(GroupEffect::Answer { request, answer });
        }
        let mut judged: Vec<(Box<str>, _)> = Vec::new();
        let mut named = BTreeSet::new();
        for &id in group_ids {
            if named.insert(id) {
                judged.push((id.into(), self.may_delete(id)));
            }
        }
        for (id, result) in &judged {
            if result.is_ok()
                && let Some(number) = self.groups.find(id)
            {
                self.delete_offsets_of(id);
                self.delete_group(number);
            }
        }
        self.finish_operation(
            Some(DeferredEvent::Answer { request, answer: GroupAnswer::Delete(judged) }),
            env,
        );
    }

    fn may_delete(&self, group_id: &str) -> Result<(), DeleteGroupError> {
        let group = self.groups.find(group_id).and_then(|number| self.groups.get(number));
        match &group.ok_or(DeleteGroupError::NoSuchGroup)?.kind {
            Kind::Classic(classic) if classic.is_empty() => Ok(()),
            Kind::Consumer(consumer) if consumer.is_empty() => Ok(()),
            Kind::Foreign(foreign) if foreign.kind == ForeignKind::Share => {
                Err(DeleteGroupError::NoSuchGroup)
            }
            Kind::Foreign(foreign) if foreign.is_empty() => Ok(()),
            _ => Err(DeleteGroupError::NotEmpty),
        }
    }

    /// Forgets a group, and writes so.
    pub(in crate::group) fn delete_group(&mut self, number: u32) {
        let Some(Group { id, kind, .. }) = self.groups.get(number) else { return };
        match kind {
            Kind::Consumer(group) => group.put_tombstones(id, self.journal.records()),
            Kind::Classic(_) => {
                let record = GroupRecord::GroupMetadata { group_id: (&**id).into(), value: None };
                self.journal.records().put_record(&record).unwrap_or_default();
            }
            Kind::Foreign(_) => {
                let id = id.clone();
                self.put_streams_tombstones(&id);
            }
        }
        if let Some(undo) = self.remove_group(number) {
            self.journal.changed(undo);
        }
    }
}
