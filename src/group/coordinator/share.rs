//! The heartbeats of share groups, their description, and their records.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::GroupCoordinator;
use super::modern::SupportedType as _;
use super::output::GroupResponse;
use super::rollback::CommittedGroup;
use super::share_calls::Purpose;
use super::table::{Group, Kind};
use crate::error_code::ErrorCode;
use crate::events::info;
use crate::group::modern::JOIN_EPOCH;
use crate::group::runtime::{GroupEnv, GroupKey, GroupLimit, Usage};
use crate::group::share::{
    Share, ShareGroupDescription, ShareGroupError, ShareHeartbeat, ShareHeartbeatResponse,
    StartOffsets, decode,
};
use crate::group_record::GroupRecordError;
use crate::metadata::{ChangedTopic, MetadataImage};
use crate::request_id::RequestId;
use crate::sort::sort_by_key;

impl GroupCoordinator {
    /// Checks that share groups are enabled and that the coordinator is available.
    pub(super) fn check_share_available(&self) -> Result<(), ErrorCode> {
        self.config.share.ok_or(ErrorCode::UnsupportedVersion)?;
        self.runtime.check_available()
    }

    pub(crate) fn share_heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &ShareHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        self.check_host_calls(env);
        match self.handle_share_heartbeat(heartbeat, env) {
            Ok((response, missing)) => {
                let response = GroupResponse::ShareGroupHeartbeat(Ok(response));
                self.respond_when_committed(request, response, env);
                if !missing.is_empty() {
                    self.initialize(heartbeat.group_id, missing, Purpose::Subscribe, env);
                }
            }
            Err(error) => {
                if matches!(error, ShareGroupError::FencedEpoch { .. }) {
                    let (group, member) = (heartbeat.group_id, heartbeat.member_id);
                    info!(group, member, reason = %error, "member fenced");
                }
                if let ShareGroupError::Limit(limit) = error {
                    self.warn_of_limit(heartbeat.group_id, limit, env.now);
                }
                self.roll_back_operation();
                self.respond(request, GroupResponse::ShareGroupHeartbeat(Err(error)));
            }
        }
    }

    fn handle_share_heartbeat(
        &mut self,
        heartbeat: &ShareHeartbeat<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<(ShareHeartbeatResponse, StartOffsets), ShareGroupError> {
        self.check_share_available()?;
        heartbeat.validate()?;
        let (id, joins) = (heartbeat.group_id, heartbeat.member_epoch == JOIN_EPOCH);
        if joins {
            // Even a retried join may write, so check the backlog of pending writes.
            self.quota().check(Usage::NONE)?;
        }
        let key = match self.groups.key(id) {
            None if joins => self.create_share_group(id)?,
            found => found.ok_or(ShareGroupError::GroupNotFound)?,
        };
        self.modern::<Share>(key, env).ok_or(ShareGroupError::GroupNotFound)?.heartbeat(heartbeat)
    }

    pub(super) fn create_share_group(&mut self, id: &str) -> Result<GroupKey, GroupLimit> {
        self.quota().check(Group::new_usage(id))?;
        Ok(self.create_group(None, id, self.new_modern::<Share>()))
    }

    /// Whether share groups are served, and the committed group with this id is of another type.
    #[cfg(feature = "wire")]
    pub(crate) fn is_other_than_share_group(&self, group_id: &str) -> bool {
        self.check_share_available().is_ok()
            && !group_id.is_empty()
            && self.committed_group(group_id).is_some_and(|it| !matches!(it.kind, Kind::Share(_)))
    }

    pub(crate) fn describe_share_group(
        &self,
        group_id: &str,
        image: &dyn MetadataImage,
    ) -> Result<ShareGroupDescription, ShareGroupError> {
        self.check_share_available()?;
        match self.committed_group(group_id) {
            _ if group_id.is_empty() => Err(ShareGroupError::InvalidGroupId),
            Some(ref committed @ CommittedGroup { kind: Kind::Share(group), .. }) => {
                Ok(group.before(committed.undo_log()).description(image))
            }
            _ => Err(ShareGroupError::GroupNotFound),
        }
    }

    /// Removes deleted topics from the state partition metadata of all groups. Each share
    /// coordinator deletes its state itself. O(groups and their topics) if there are such topics.
    pub(super) fn drop_share_topics(&mut self, deleted: &[ChangedTopic], env: &mut GroupEnv<'_>) {
        if deleted.is_empty() || self.check_share_available().is_err() {
            return;
        }
        let topics: BTreeSet<_> = deleted.iter().map(|topic| topic.id).collect();
        let has_state = |kind| Share::downcast(kind).is_some_and(|it| it.has_state_of(&topics));
        let groups = self.groups.iter().filter(|(_, group)| has_state(&group.kind));
        let mut keys: Vec<GroupKey> = groups.map(|(key, _)| key).collect();
        sort_by_key(&mut keys, |&key| self.groups.get(key).map(|group| &*group.id));
        for key in keys {
            if let Some(mut handle) = self.existing_modern::<Share>(key, env) {
                handle.drop_deleted_topics(&topics);
                handle.journal.split_point();
            }
        }
        self.finish_operation(None, env);
    }

    /// Replays a record. Returns `None` if it is not of a share group, or if those are disabled.
    pub(super) fn replay_share(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Option<Result<(), GroupRecordError>> {
        self.config.share?;
        match decode(key, value) {
            Ok(Some((id, change))) => self.replay_modern(id, change, value.is_none()),
            Ok(None) => {}
            Err(GroupRecordError::KeyType { .. }) => return None,
            Err(error) => return Some(Err(error)),
        }
        Some(Ok(()))
    }
}
