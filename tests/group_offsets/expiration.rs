//! Offset expiration, compared with a reference rule that is applied to each offset.

use crate::host::{Fault, Host, RETENTION_MS, with_view};
use crate::model::{key_of, times_of};
use crate::operation::Kind;
use kafka_coordination::group::offsets::InspectedOffset;
use std::collections::BTreeSet;

impl Host {
    /// Runs two expiration passes, and checks which offsets remain.
    pub(crate) fn check_expiration(&mut self) -> Result<(), String> {
        let groups = self.groups.clone();
        let before = self.machine.inspect();
        let removed = self.expire_once();
        let after = self.machine.inspect();

        let open: BTreeSet<_> = before.staged.iter().map(|(_, offset)| key_of(offset)).collect();
        let left: BTreeSet<_> = after.committed.iter().map(key_of).collect();
        for offset in &before.committed {
            let kind = groups.get(&*offset.group_id).copied().unwrap_or(Kind::None);
            let is_used = offset.topic.as_ref() == "x"
                && matches!(kind, Kind::Classic | Kind::Consumer | Kind::Joining);
            let index = key_of(offset);
            let must_expire = self.is_due(kind, offset) && !is_used && !open.contains(&index);
            if must_expire == left.contains(&index) {
                return Err(format!(
                    "{kind:?} at {}: {offset:?} must go: {must_expire}",
                    self.time
                ));
            }
        }
        if before.staged != after.staged {
            return Err("the expiration has touched pending offsets".into());
        }
        for group_id in removed {
            let kind = groups.get(group_id.as_str()).copied().unwrap_or(Kind::None);
            let has_members = matches!(kind, Kind::Classic | Kind::Consumer | Kind::Joining);
            let is_of_group = |offset: &InspectedOffset| *offset.group_id == *group_id;
            let has_offsets = after.committed.iter().any(is_of_group)
                || after.staged.iter().any(|(_, offset)| is_of_group(offset));
            if has_members || has_offsets {
                return Err(format!("group {group_id} is gone: {kind:?}"));
            }
        }
        self.expire_once();
        let again = self.machine.inspect();
        if again.committed == after.committed {
            Ok(())
        } else {
            Err("a second expiration has an effect".into())
        }
    }

    fn is_due(&self, kind: Kind, offset: &InspectedOffset) -> bool {
        let (committed, expires) = times_of(offset);
        let since = match kind {
            Kind::Joining => return false,
            Kind::ClassicEmpty(since) => since,
            Kind::ConsumerEmpty(since) => since.max(committed.as_millis()),
            Kind::None | Kind::Classic | Kind::Consumer => committed.as_millis(),
        };
        expires
            .map_or(self.time - since >= RETENTION_MS, |expires| self.time >= expires.as_millis())
    }

    fn expire_once(&mut self) -> Vec<String> {
        let (now, time) = self.now();
        let due: Vec<String> = self.machine.due_groups(time).map(|id| id.to_string()).collect();
        let mut removed = Vec::new();
        for group_id in due {
            let mut kind = self.groups.get(group_id.as_str()).copied();
            if self.fault == Fault::ExpiresLiveGroups && kind == Some(Kind::Consumer) {
                kind = Some(Kind::None);
            }
            let machine = &mut self.machine;
            let is_gone = with_view(kind.as_ref(), |view| {
                machine.expire(&group_id, view.map(|view| (view, &[][..])), now, time)
            });
            if is_gone {
                self.groups.remove(group_id.as_str());
                removed.push(group_id);
            }
        }
        if self.fault == Fault::ExpiresOpenPartitions {
            for (_, offset) in self.machine.inspect().staged {
                let (request, parts) = (self.new_request(), [(&*offset.topic, offset.partition)]);
                self.machine.delete(request, &offset.group_id, &parts, None, now, time);
            }
        }
        removed
    }
}
