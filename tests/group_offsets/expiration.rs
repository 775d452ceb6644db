//! Offset expiration, compared with a reference rule that is applied to each offset.

use crate::host::{Fault, Host, RETENTION_MS, with_view};
use crate::model::{key_of, timestamps_of};
use crate::operation::GroupKind;
use kafka_coordination::Timestamp;
use kafka_coordination::group::offsets::{InspectOffsets, InspectedOffset};
use std::collections::BTreeSet;

impl Host {
    /// Runs two expiration passes, and checks which offsets remain.
    pub(crate) fn check_expiration(&mut self) -> Result<(), String> {
        let groups = self.groups.clone();
        let before = self.state_machine.inspect();
        let removed = self.expire_once();
        let after = self.state_machine.inspect();

        let remaining: BTreeSet<_> = after.committed.iter().map(key_of).collect();
        for offset in &before.committed {
            let kind = groups.get(&*offset.group_id).copied().unwrap_or(GroupKind::None);
            let must_expire = expiry_time(kind, offset, &before).is_some_and(|it| it <= self.time);
            if must_expire == remaining.contains(&key_of(offset)) {
                return Err(format!(
                    "{kind:?} at {}: {offset:?} must expire: {must_expire}",
                    self.time
                ));
            }
        }
        if before.staged != after.staged {
            return Err("the expiration has touched pending offsets".into());
        }
        for group_id in removed {
            let kind = groups.get(group_id.as_str()).copied().unwrap_or(GroupKind::None);
            let has_members = matches!(
                kind,
                GroupKind::Classic | GroupKind::Consumer | GroupKind::ClassicRebalancing
            );
            let is_of_group = |offset: &InspectedOffset| *offset.group_id == *group_id;
            let has_offsets = after.committed.iter().any(is_of_group)
                || after.staged.iter().any(|(_, offset)| is_of_group(offset));
            if has_members || has_offsets {
                return Err(format!("group {group_id} is gone: {kind:?}"));
            }
        }
        self.expire_once();
        let after_second_pass = self.state_machine.inspect();
        if after_second_pass.committed == after.committed {
            self.check_due_groups(&after.committed)
        } else {
            Err("a second expiration has an effect".into())
        }
    }

    /// Checks that no step has left an offset out of the pass that must expire it.
    pub(crate) fn check_schedule(&self, offsets: &InspectOffsets) -> Result<(), String> {
        for offset in &offsets.committed {
            let kind = self.groups.get(&*offset.group_id).copied().unwrap_or(GroupKind::None);
            let Some(time) = expiry_time(kind, offset, offsets) else { continue };
            let time = Timestamp::from_millis(time.max(self.time));
            if !self.state_machine.due_groups(time).any(|id| id == *offset.group_id) {
                return Err(format!("{kind:?} is not due at {time:?}, for {offset:?}"));
            }
        }
        Ok(())
    }

    /// After a pass, a group with offsets is due only if a retention period has elapsed.
    fn check_due_groups(&self, committed: &[InspectedOffset]) -> Result<(), String> {
        for id in self.state_machine.due_groups(self.now().1).map(|id| id.to_string()) {
            let mut offsets = committed.iter().filter(|it| *it.group_id == *id).peekable();
            let may_be_due = offsets.peek().is_none();
            let has_elapsed =
                |it| retention_end(GroupKind::None, it).is_some_and(|it| it <= self.time);
            if !may_be_due && !offsets.any(has_elapsed) {
                return Err(format!("group {id} stays due"));
            }
        }
        Ok(())
    }

    /// Runs one expiration pass. Returns the ids of the deleted groups.
    fn expire_once(&mut self) -> Vec<String> {
        let (now, time) = self.now();
        let due: Vec<String> =
            self.state_machine.due_groups(time).map(|id| id.to_string()).collect();
        let mut removed = Vec::new();
        for group_id in due {
            let mut kind = self.groups.get(group_id.as_str()).copied();
            if self.fault == Fault::ExpiresLiveGroups && kind == Some(GroupKind::Consumer) {
                kind = Some(GroupKind::None);
            }
            let state_machine = &mut self.state_machine;
            let is_deleted = with_view(kind.as_ref(), |view| {
                state_machine.expire(&group_id, view.map(|view| (view, &[][..])), now, time)
            });
            if is_deleted {
                self.groups.remove(group_id.as_str());
                removed.push(group_id);
            }
        }
        if self.fault == Fault::IgnoresOpenTransactions {
            for (_, offset) in self.state_machine.inspect().staged {
                let (request, partitions) =
                    (self.new_request(), [(&*offset.topic, offset.partition)]);
                self.state_machine.delete(request, &offset.group_id, &partitions, None, now, time);
            }
        }
        removed
    }
}

/// When the offset's retention elapses, unless its group or a pending offset keeps it.
fn expiry_time(kind: GroupKind, offset: &InspectedOffset, all: &InspectOffsets) -> Option<i64> {
    let is_pending = all.staged.iter().any(|(_, pending)| key_of(pending) == key_of(offset));
    retention_end(kind, offset).filter(|_| !is_pending)
}

fn retention_end(kind: GroupKind, offset: &InspectedOffset) -> Option<i64> {
    let (commit_time, expires) = timestamps_of(offset);
    let since = match kind {
        GroupKind::ClassicRebalancing => return None,
        GroupKind::Classic | GroupKind::Consumer if &*offset.topic == "x" => return None,
        GroupKind::ClassicEmpty(since) | GroupKind::ConsumerEmpty(since) => {
            since.max(commit_time.as_millis())
        }
        GroupKind::None | GroupKind::Classic | GroupKind::Consumer => commit_time.as_millis(),
    };
    // A retention that overflows the time never elapses.
    Some(expires.map_or(since + RETENTION_MS, Timestamp::as_millis)).filter(|&it| it < i64::MAX)
}
