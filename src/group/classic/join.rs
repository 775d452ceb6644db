//! `JoinGroup`: validation, new members, and rejoins of dynamic and static members.

use alloc::boxed::Box;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use uuid::fmt::Hyphenated;

use super::group::{ClassicConfig, ClassicGroupMut, ClassicGroupState, Joiner, accepts};
use super::members::Awaiting;
use super::protocols::Protocol;
use super::rebalance::Cause;
use super::request::{ClassicGroupError, JoinAnswer, JoinGroup};
use super::sync::ClassicEvent;
use crate::codec::MAX_STRING_LEN;
use crate::error_code::ErrorCode;
use crate::events::info;
use crate::group::member_id::random_uuid;
use crate::group::runtime::MemberKey;
use crate::random::Random;
use crate::request_id::RequestId;

/// The first `JoinGroup` version that gets `MEMBER_ID_REQUIRED` for an empty member id (KIP-394).
pub(in crate::group) const MEMBER_ID_REQUIRED_VERSION: i16 = 4;

/// The first `JoinGroup` version whose response has `SkipAssignment`.
pub(in crate::group) const SKIP_ASSIGNMENT_VERSION: i16 = 9;

/// The timeout of a new member's first `JoinGroup`, regardless of its session timeout.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 300_000;

/// A static member's rejoin under a new member id, with the state to restore if its write fails.
#[derive(Clone, Debug)]
pub(in crate::group) struct StaticRejoin {
    pub(super) request: RequestId,
    /// The member's new key; `id` is its new member id.
    key: MemberKey,
    id: Arc<str>,
    old_id: Arc<str>,
    old_protocols: Vec<Protocol>,
    /// The previous session timeout and rebalance timeout, in milliseconds.
    old_timeouts: (i32, i32),
    /// The leader before the request, which may be the member itself.
    old_leader: Option<Arc<str>>,
    can_skip_assignment: bool,
}

impl ClassicConfig {
    pub(in crate::group) fn check_join(
        &self,
        join: &JoinGroup<'_>,
    ) -> Result<(), ClassicGroupError> {
        let (min_ms, max_ms) = self.session_timeout_range_ms;
        let timeout_ms = join.session_timeout_ms;
        // All strings must fit into the group's record, including the generated member id.
        let id_len = join.instance_id.unwrap_or(join.client_id).len() + 1 + Hyphenated::LENGTH;
        let strings = [join.group_id, join.client_id, join.client_host, join.protocol_type];
        let strings = strings.into_iter().chain(join.protocols.iter().map(|it| it.name));
        let bytes = strings.map(str::len).fold(id_len, usize::max);
        if join.group_id.is_empty() {
            Err(ClassicGroupError::NoGroupId)
        } else if !(min_ms..=max_ms).contains(&timeout_ms) {
            Err(ClassicGroupError::SessionTimeout { timeout_ms, min_ms, max_ms })
        } else if bytes > MAX_STRING_LEN {
            Err(ClassicGroupError::TextTooLong { bytes })
        } else {
            Ok(())
        }
    }
}

/// Validates a first member's protocols: the protocol type and the list must not be empty.
pub(in crate::group) const fn check_first_member(
    join: &JoinGroup<'_>,
) -> Result<(), ClassicGroupError> {
    let has_protocols = !join.protocol_type.is_empty() && !join.protocols.is_empty();
    if has_protocols { Ok(()) } else { Err(ClassicGroupError::Protocols) }
}

impl ClassicGroupMut<'_> {
    /// Handles a `JoinGroup`: responds at once, or returns the event that the response waits for.
    pub(in crate::group) fn join(
        &mut self,
        request: RequestId,
        join: &JoinGroup<'_>,
        random: &mut dyn Random,
    ) -> Result<Option<ClassicEvent>, ClassicGroupError> {
        let member_id = Some(join.member_id).filter(|id| !id.is_empty());
        let key = member_id.and_then(|id| self.group.members.find(id));
        if self.group.members.len() >= self.config.group_max_size {
            self.enforce_max_size(key, join)?;
        }
        if self.group.state == ClassicGroupState::Empty {
            check_first_member(join)?;
        } else if !self.group.has_protocol_type(join.protocol_type)
            || !join.protocols.iter().any(|it| self.group.members.all_support(it.name))
        {
            return Err(ClassicGroupError::Protocols);
        }
        if join.member_id.is_empty() {
            // The UUID is random, so that no client can guess another member's id.
            let prefix = join.instance_id.unwrap_or(join.client_id);
            let id: Arc<str> = format!("{prefix}-{}", random_uuid(random)).into();
            // Only a random source that repeats itself generates a duplicate id.
            if self.group.members.find(&id).is_some() {
                let code = ErrorCode::CoordinatorNotAvailable;
                return Err(ClassicGroupError::Coordinator { code });
            }
            return Ok(self.join_without_id(id, request, join));
        }
        let slot = key.and_then(|key| self.group.members.slot(key));
        if let Some(pending_member) = slot.filter(|slot| slot.member.is_none()) {
            if join.instance_id.is_some() {
                return Err(ClassicGroupError::NotStatic);
            }
            let id = pending_member.id.clone();
            return Ok(Some(self.add_member(&id, request, join)));
        }
        let key = self.group.members.validate(join.member_id, join.instance_id)?;
        Ok(self.rejoin_member(key, request, join))
    }

    /// Enforces `group.max.size`: rejects a client over the limit, and removes it from the group.
    #[cold]
    fn enforce_max_size(
        &mut self,
        key_by_id: Option<MemberKey>,
        join: &JoinGroup<'_>,
    ) -> Result<(), ClassicGroupError> {
        let members = &self.group.members;
        // Deviation: a static member is looked up by its instance id. Kafka treats a restarted
        // static member as a new member, so a full group rejects it permanently.
        let key = join.instance_id.and_then(|id| members.find_instance(id)).or(key_by_id);
        let joiner = match key.and_then(|key| members.member(key)) {
            None => Joiner::Stranger,
            Some(member) if member.awaiting_join().is_some() => Joiner::Waiting,
            Some(_) => Joiner::Member,
        };
        let max = self.config.group_max_size;
        if accepts(self.group.state, joiner, members.len(), members.awaiting_join_count(), max) {
            return Ok(());
        }
        if let Some(key) = key {
            self.remove_member(key, "the group is full");
        }
        // Deviation: in Kafka the other members wait for the rejected member until the rebalance
        // timeout expires.
        self.try_complete_join_phase();
        Err(ClassicGroupError::Full { max })
    }

    fn join_without_id(
        &mut self,
        id: Arc<str>,
        request: RequestId,
        join: &JoinGroup<'_>,
    ) -> Option<ClassicEvent> {
        if let Some(key) = join.instance_id.and_then(|it| self.group.members.find_instance(it)) {
            let event = self.rejoin_static_member(key, id, request, join);
            debug_assert!(event.is_some(), "an indexed instance id belongs to a member");
            return event;
        }
        if join.instance_id.is_some() || join.version < MEMBER_ID_REQUIRED_VERSION {
            return Some(self.add_member(&id, request, join));
        }
        if self.group.members.pending_count() >= self.config.pending_members_max
            && let Some(oldest) = self.group.members.first_pending()
        {
            self.remove_member(oldest, "too many member ids are pending");
        }
        let key = self.group.members.add_pending(&id, join.session_timeout_ms);
        self.renew_session(key);
        let response = JoinAnswer::error(ClassicGroupError::MemberIdRequired, Some(id));
        self.respond_to_join(Awaiting::new(request), response);
        None
    }

    fn add_member(
        &mut self,
        id: &Arc<str>,
        request: RequestId,
        join: &JoinGroup<'_>,
    ) -> ClassicEvent {
        if let Some(initial_delay) = &mut self.group.initial_delay {
            initial_delay.should_extend = true;
        }
        if self.group.members.is_empty() {
            self.group.protocol_type = Some(join.protocol_type.into());
        }
        let key = self.group.members.add(id, join);
        self.group.leader.get_or_insert(key);
        self.group.members.set_awaiting_join(key, Some(Awaiting::new(request)));
        self.set_session_timer(key, NEW_MEMBER_JOIN_TIMEOUT_MS);
        let cause = Cause::joining(id, join, self.client_reason);
        self.rebalance_or_end_join("a new member has joined", Some(cause));
        ClassicEvent::Awaiting { key, request }
    }

    pub(super) fn rebalance_or_end_join(&mut self, reason: &'static str, cause: Option<Cause<'_>>) {
        if self.group.state == ClassicGroupState::PreparingRebalance {
            self.try_complete_join_phase();
        } else {
            self.rebalance(reason, cause);
        }
    }

    /// Handles the `JoinGroup` of an existing member.
    fn rejoin_member(
        &mut self,
        key: MemberKey,
        request: RequestId,
        join: &JoinGroup<'_>,
    ) -> Option<ClassicEvent> {
        let is_leader = self.group.is_leader(key);
        let is_same = || {
            self.group.members.member(key).is_some_and(|it| it.has_same_protocols(join.protocols))
        };
        let is_unchanged = match self.group.state {
            ClassicGroupState::CompletingRebalance => is_same(),
            // The leader rejoins to trigger a rebalance, such as after a topic metadata change.
            ClassicGroupState::Stable => !is_leader && is_same(),
            ClassicGroupState::Empty | ClassicGroupState::PreparingRebalance => false,
        };
        if is_unchanged {
            let response = self.group.admit(key, is_leader);
            self.respond_to_join(Awaiting::new(request), response);
            return None;
        }
        self.update_member(key, request, join);
        let reason = if is_leader {
            "the leader has rejoined"
        } else {
            "a member has rejoined with other metadata"
        };
        self.rebalance_or_end_join(
            reason,
            Some(Cause::joining(join.member_id, join, self.client_reason)),
        );
        Some(ClassicEvent::Awaiting { key, request })
    }

    /// Updates a member's metadata, and stores `request` as its awaiting `JoinGroup`.
    fn update_member(&mut self, key: MemberKey, request: RequestId, join: &JoinGroup<'_>) {
        let superseded = self.group.members.update(key, join, Awaiting::new(request));
        // Deviation: Kafka never responds to the superseded request.
        if let Some(superseded) = superseded {
            let id = self.group.members.slot(key).map(|slot| slot.id.clone());
            self.respond_to_join(superseded, JoinAnswer::error(ClassicGroupError::Superseded, id));
        }
    }

    /// Gives a static member a new member id, and moves it to the end of the join order. The old id
    /// is fenced, and its awaiting requests get `FENCED_INSTANCE_ID`.
    ///
    /// Deviation: a pending `SyncGroup` carries over to the new id. Kafka waits for the old id to
    /// sync, and then rebalances.
    fn replace_static_member(&mut self, key: MemberKey, id: &Arc<str>) -> Option<MemberKey> {
        let slot = self.group.members.slot(key)?;
        let (old_id, session_timeout_ms) = (slot.id.clone(), slot.session_timeout_ms);
        let fenced = ClassicGroupError::FencedInstance;
        if let Some(awaiting) = self.group.members.set_awaiting_join(key, None) {
            self.respond_to_join(awaiting, JoinAnswer::error(fenced, Some(old_id)));
        }
        if let Some(awaiting) = self.group.members.set_awaiting_sync(key, None) {
            self.respond_to_sync(awaiting, fenced);
        }
        self.cancel_session_timer(key);
        let member = self.group.members.remove(key)?;
        let new_key = self.group.members.insert(id, session_timeout_ms, *member);
        if self.group.is_leader(key) {
            self.group.leader = Some(new_key);
        }
        self.set_session_timer(new_key, session_timeout_ms);
        Some(new_key)
    }

    /// Handles a static member that rejoins with an empty member id, as after a restart.
    fn rejoin_static_member(
        &mut self,
        key: MemberKey,
        id: Arc<str>,
        request: RequestId,
        join: &JoinGroup<'_>,
    ) -> Option<ClassicEvent> {
        let (slot, member) = (self.group.members.slot(key)?, self.group.members.member(key)?);
        let (old_id, old_leader) = (slot.id.clone(), self.group.leader_id());
        let old_timeouts = (slot.session_timeout_ms, member.rebalance_timeout_ms);
        let old_protocols = member.protocols.clone();
        let (group, instance) = (self.id, join.instance_id);
        info!(group, instance, member = &*id, fenced = &*old_id, "a static member has rejoined");
        let key = self.replace_static_member(key, &id)?;
        self.group.members.existing_member_mut(key)?.is_new = false;
        self.update_member(key, request, join);
        if let Some(downgrade) = &mut self.group.downgrade {
            downgrade.has_new_static_id = true;
        }
        if self.group.state != ClassicGroupState::Stable
            || self.group.select_protocol() != self.group.protocol
            || self.group.rejoin_needs_rebalance(key, &old_protocols)
        {
            let reason = "a static member has rejoined, and needs a new assignment";
            self.rebalance_or_end_join(reason, Some(Cause::joining(&id, join, self.client_reason)));
            return Some(ClassicEvent::Awaiting { key, request });
        }
        self.write_group();
        let can_skip_assignment = join.version >= SKIP_ASSIGNMENT_VERSION;
        let rejoin = StaticRejoin {
            request,
            key,
            id,
            old_id,
            old_protocols,
            old_timeouts,
            old_leader,
            can_skip_assignment,
        };
        Some(ClassicEvent::Rejoined(Box::new(rejoin)))
    }

    /// Completes a static member's rejoin, once its record is committed or the write has failed.
    ///
    /// Deviation: the new member id is rolled back only if the member has not received it. Kafka
    /// rolls the id back even after a response has delivered it, and then fences the member.
    pub(super) fn complete_rejoin(&mut self, rejoin: StaticRejoin, result: Result<(), ErrorCode>) {
        let slot = self.group.members.slot(rejoin.key).filter(|slot| slot.id == rejoin.id);
        let Some(member) = slot.and_then(|slot| slot.member.as_deref()) else { return };
        let awaiting = member.awaiting_join().filter(|awaiting| awaiting.request == rejoin.request);
        match (awaiting, result) {
            (Some(awaiting), Ok(())) => self.respond_to_rejoin(awaiting, &rejoin),
            (Some(awaiting), Err(code)) => {
                let mut response = self.group.join_response(rejoin.key, false);
                response.result = Err(ClassicGroupError::Coordinator { code });
                response.member_id = None;
                response.leader = rejoin.old_leader;
                self.group.members.set_awaiting_join(rejoin.key, None);
                self.respond_to_join(awaiting, response);
                self.group.members.restore_protocols(rejoin.key, rejoin.old_protocols);
                self.group.members.set_timeouts(rejoin.key, rejoin.old_timeouts);
                if self.group.members.find(&rejoin.old_id).is_none() {
                    self.replace_static_member(rejoin.key, &rejoin.old_id);
                }
            }
            // Rebalance, so that the next generation's record persists the new member id.
            (None, Err(_)) if self.group.state == ClassicGroupState::Stable => {
                self.rebalance("the rejoin of a static member was not written", None);
            }
            (None, _) => {}
        }
    }

    fn respond_to_rejoin(&mut self, awaiting: Awaiting, rejoin: &StaticRejoin) {
        let skip_assignment = rejoin.can_skip_assignment && self.group.is_leader(rejoin.key);
        if skip_assignment && self.group.state == ClassicGroupState::PreparingRebalance {
            // The leader takes part in the rebalance that has begun meanwhile.
            return;
        }
        let mut response = self.group.admit(rejoin.key, skip_assignment);
        response.skip_assignment = skip_assignment;
        if !rejoin.can_skip_assignment {
            // Without `SkipAssignment`, send the old leader id, so that the member does not assign.
            response.leader.clone_from(&rejoin.old_leader);
        }
        self.group.members.set_awaiting_join(rejoin.key, None);
        self.respond_to_join(awaiting, response);
        // Deviation: the session may have expired during the wait. Kafka then never removes the
        // member.
        if self.group.members.slot(rejoin.key).is_some_and(|slot| slot.session.is_none()) {
            self.renew_session(rejoin.key);
        }
    }
}
