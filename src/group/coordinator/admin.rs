//! `ListGroups`, `DeleteGroups` and statistics.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use thiserror::Error;

use super::output::GroupResponse;
use super::rollback::CommittedGroup;
use super::table::{Group, Kind};
use super::{DeferredEvent, GroupCoordinator};
use crate::error_code::ErrorCode;
use crate::events::info;
use crate::group::consumer::Consumer;
use crate::group::heap;
use crate::group::modern::GroupType;
use crate::group::runtime::{GroupEnv, GroupKey, GroupStats};
#[cfg(feature = "share")]
use crate::group::share::{Share, ShareGroup};
use crate::group::streams::{Streams, StreamsGroup, StreamsGroupState};
use crate::request_id::RequestId;

/// A group in a `ListGroups` response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of ListedGroup")]
pub struct ListedGroup<'a> {
    /// The group's id.
    pub group_id: &'a str,
    /// The protocol type, such as `consumer` or `connect`; empty if no member has joined yet.
    pub protocol_type: &'a str,
    /// The name of the group's state.
    pub state: &'static str,
    /// The group type: `classic`, `consumer`, `share` or `streams`.
    pub group_type: &'static str,
}

/// The filters of `ListGroups`. A group must match both; an empty filter matches all groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of ListGroupsRequest")]
pub struct GroupFilter<'a> {
    /// State names. Case and surrounding whitespace are ignored.
    pub states: &'a [&'a str],
    /// Group type names. Case is ignored.
    pub types: &'a [&'a str],
}

impl GroupFilter<'_> {
    /// Deviation: the filter `NotReady` matches the state of that name. Kafka accepts only
    /// `not_ready`.
    fn matches(&self, group: &ListedGroup<'_>) -> bool {
        let is_not_ready = group.state == StreamsGroupState::NotReady.name();
        let is_state = |state: &&str| {
            let is_named = |name| state.trim().eq_ignore_ascii_case(name);
            is_named(group.state) || is_not_ready && is_named("not_ready")
        };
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
    /// The group has members, or a rebalance is in progress.
    #[error("the group is not empty")]
    NotEmpty,
    /// This coordinator does not serve the group at the moment, or could not write.
    #[error("the coordinator is not available: {code}")]
    Coordinator {
        /// The error code of the response.
        code: ErrorCode,
    },
    /// The topology description plugin may still store a description for this streams group. The
    /// client can retry.
    #[error("the description of the group's topology is not deleted")]
    DescriptionStored,
}

impl DeleteGroupError {
    /// Returns Kafka's error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NoSuchGroup => ErrorCode::GroupIdNotFound,
            Self::NotEmpty => ErrorCode::NonEmptyGroup,
            Self::Coordinator { code } => *code,
            Self::DescriptionStored => ErrorCode::GroupDeletionFailed,
        }
    }
}

impl<'a> CommittedGroup<'a> {
    fn listed(&self) -> ListedGroup<'a> {
        let (group_type, state) = match self.kind {
            Kind::Classic(group) => ("classic", group.state.name()),
            Kind::Consumer(group) => Consumer::listed(self.state(group)),
            Kind::Streams(group) => Streams::listed(self.state(group)),
            #[cfg(feature = "share")]
            Kind::Share(group) => Share::listed(self.state(group)),
            Kind::Unsupported(group) => group.state(),
        };
        let protocol_type = match self.kind {
            Kind::Classic(group) => group.protocol_type.as_deref().unwrap_or_default(),
            _ => group_type,
        };
        ListedGroup { group_id: self.id, protocol_type, state, group_type }
    }
}

impl GroupCoordinator {
    /// `ListGroups`: returns the groups that match `filter`. A change is visible once it is
    /// committed. O(groups + filter), and O(uncommitted changes).
    ///
    /// Deviation: after the log has rejected a group's deletion, Kafka lists the group twice.
    ///
    /// # Errors
    /// The top-level error code, if the partition is loading or the coordinator is closed. A broker
    /// omits a closed coordinator's partition from its merged list.
    pub fn list<'a>(
        &'a self,
        filter: &'a GroupFilter<'a>,
    ) -> Result<impl Iterator<Item = ListedGroup<'a>>, ErrorCode> {
        self.runtime.check_available()?;
        // A filter may be long, so cache its result for each of the few states and types.
        let mut cache = BTreeMap::new();
        Ok(self.committed_groups().map(|group| group.listed()).filter(move |group| {
            *cache.entry((group.state, group.group_type)).or_insert_with(|| filter.matches(group))
        }))
    }

    /// `DeleteGroups`: deletes empty groups. The response has one result per distinct id, and is
    /// sent when the deletion is committed. O(ids × log ids).
    pub fn delete_groups(
        &mut self,
        request: RequestId,
        group_ids: &[&str],
        env: &mut GroupEnv<'_>,
    ) {
        let mut seen = BTreeSet::new();
        let distinct = group_ids.iter().copied().filter(|&id| seen.insert(id));
        if let Err(code) = self.runtime.check_available() {
            let error = Err(DeleteGroupError::Coordinator { code });
            let groups = distinct.map(|id| (Box::from(id), error)).collect();
            return self.respond(request, GroupResponse::DeleteGroups(groups));
        }
        let results: Vec<_> =
            distinct.map(|id| (Box::<str>::from(id), self.may_delete(id))).collect();
        for (id, result) in &results {
            if result.is_ok()
                && let Some((key, kind)) = self.groups.find(id)
                && !kind.is_share()
            {
                self.delete_on_request(key, id);
            }
        }
        // A share group is deleted after its state in the share coordinators.
        #[cfg(feature = "share")]
        if results.iter().any(|(id, result)| result.is_ok() && self.groups.key(id).is_some()) {
            return self.delete_share_groups(request, results, env);
        }
        let response = GroupResponse::DeleteGroups(results);
        self.finish_operation(Some(DeferredEvent::Respond(request, response)), env);
    }

    pub(super) fn delete_on_request(&mut self, key: GroupKey, id: &str) {
        info!(group = id, "deleted a group on request");
        self.runtime.journal.delete_group_offsets(id);
        self.delete_group(key);
    }

    fn may_delete(&self, group_id: &str) -> Result<(), DeleteGroupError> {
        match self.groups.find(group_id).ok_or(DeleteGroupError::NoSuchGroup)?.1 {
            Kind::Classic(classic) if classic.is_empty() => Ok(()),
            Kind::Consumer(consumer) if consumer.is_empty() => Ok(()),
            Kind::Streams(streams) if streams.is_empty() => {
                let is_stored = self.per_type.streams.may_hold_description(streams);
                if is_stored { Err(DeleteGroupError::DescriptionStored) } else { Ok(()) }
            }
            #[cfg(feature = "share")]
            Kind::Share(share) if share.is_empty() => self
                .check_no_initialization(group_id)
                .map_err(|code| DeleteGroupError::Coordinator { code }),
            Kind::Unsupported(group) if group.is_share() => Err(DeleteGroupError::NoSuchGroup),
            Kind::Unsupported(unsupported) if unsupported.is_empty() => Ok(()),
            _ => Err(DeleteGroupError::NotEmpty),
        }
    }

    /// Removes a group, and writes the tombstones.
    pub(super) fn delete_group(&mut self, key: GroupKey) {
        let Some(Group { id, kind, .. }) = self.groups.existing_mut(key) else { return };
        match kind {
            Kind::Consumer(group) => group.put_tombstones(id, &mut self.runtime.journal.records),
            Kind::Classic(_) => self.runtime.put_classic_tombstone(id),
            Kind::Streams(group) => {
                group.typed.on_delete(&mut self.runtime.timers);
                StreamsGroup::put_tombstones(id, &mut self.runtime.journal.records);
            }
            #[cfg(feature = "share")]
            Kind::Share(_) => ShareGroup::put_tombstones(id, &mut self.runtime.journal.records),
            Kind::Unsupported(_) => {
                StreamsGroup::put_tombstones(id, &mut self.runtime.journal.records);
            }
        }
        if let Some(undo) = self.remove_group(key) {
            self.runtime.journal.push_undo(undo);
        }
    }

    /// Returns the coordinator's gauges and counters. O(1).
    pub fn stats(&self) -> GroupStats {
        let (totals, offsets) = (self.groups.totals(), self.runtime.journal.stats());
        let bytes = totals.usage.bytes
            + self.index_bytes()
            + heap::spare(&self.runtime.effects)
            + self.groups.spare_bytes()
            + self.subscriptions.spare_bytes();
        GroupStats {
            groups: totals.non_empty_groups as u64,
            all_groups: totals.usage.groups as u64,
            members: (totals.usage.members - totals.pending_members) as u64,
            pending_members: totals.pending_members as u64,
            offsets: offsets.offsets,
            pending_offsets: offsets.pending_offsets,
            bytes: bytes as u64 + offsets.bytes,
            pending_bytes: offsets.pending_bytes,
            by_state: totals.by_state,
            ..self.stats
        }
    }
}
