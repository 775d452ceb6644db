//! The timers of a classic group: a session timer for each member id, and one timer for the join or
//! sync phase. Only this file sets them. As in Kafka, requests and responses restart them.

use super::group::{ClassicGroup, ClassicGroupMut};
use crate::group::runtime::{GroupKey, MemberKey, TimeoutKind, TimerKey, Timers};

const fn session_timer(group: GroupKey, key: MemberKey) -> TimerKey {
    TimerKey::Member(group, key, TimeoutKind::Session)
}

impl ClassicGroup {
    /// Re-queues the timers of a group that a rollback has restored.
    pub(in crate::group) fn resume_timers(
        &mut self,
        group: GroupKey,
        timers: &mut Timers<TimerKey>,
    ) {
        timers.resume(&mut self.phase_timer, TimerKey::Group(group));
        self.members
            .each_slot(|key, slot| timers.resume(&mut slot.session, session_timer(group, key)));
    }
}

impl ClassicGroupMut<'_> {
    /// Sets the session deadline to `ms` from now. O(1) unless the deadline moves earlier, then
    /// O(log timers).
    pub(super) fn set_session_timer(&mut self, key: MemberKey, ms: i32) {
        let timer = session_timer(self.identity.key, key);
        let at = self.now.saturating_add(ms.into());
        if let Some(slot) = self.group.members.existing_slot_mut(key) {
            self.runtime.timers().set(&mut slot.session, timer, at);
        }
    }

    /// Restarts a member's session timeout.
    #[inline]
    pub(in crate::group) fn renew_session(&mut self, key: MemberKey) {
        if let Some(ms) = self.group.members.existing_slot_mut(key).map(|it| it.session_timeout_ms)
        {
            self.set_session_timer(key, ms);
        }
    }

    /// Restarts the missing session timers of a group whose upgrade was rolled back. A member has
    /// no timer if its session expired while it awaited a response that the upgrade then sent.
    pub(in crate::group) fn restore_sessions(&mut self) {
        self.group.members.each_slot(|key, slot| {
            if slot.session.is_none() {
                let timer = session_timer(self.identity.key, key);
                let at = self.now.saturating_add(slot.session_timeout_ms.into());
                self.runtime.timers().set(&mut slot.session, timer, at);
            }
        });
    }

    pub(super) fn cancel_session_timer(&mut self, key: MemberKey) {
        if let Some(slot) = self.group.members.existing_slot_mut(key) {
            self.runtime.timers().cancel(&mut slot.session);
        }
    }

    /// Sets the deadline of the current join or sync phase to `ms` from now.
    pub(super) fn set_phase_timer(&mut self, ms: i32) {
        let key = TimerKey::Group(self.identity.key);
        let at = self.now.saturating_add(ms.into());
        self.runtime.timers().set(&mut self.group.phase_timer, key, at);
    }

    pub(super) fn cancel_phase_timer(&mut self) {
        self.runtime.timers().cancel(&mut self.group.phase_timer);
    }
}
