//! `JoinGroup`: how clients become members, rejoin, and are refused.

use alloc::boxed::Box;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use tracing::{debug, info};
use uuid::fmt::Hyphenated;

use super::error::ClassicGroupError;
use super::group::{Addressed, ClassicGroup, ClassicGroupMut, ClassicGroupState, Joiner, accepts};
use super::members::Awaiting;
use super::protocols::Protocol;
use super::request::{JoinAnswer, JoinGroup};
use super::then::ClassicEvent;
use crate::codec::SHORT_TEXT_MAX;
use crate::error_code::ErrorCode;
use crate::group::coordinator::{
    ForeignKind, GroupAnswer, GroupConfig, GroupCoordinator, GroupEnv, Kind,
};
use crate::group::member_id::draw_uuid;
use crate::random::Random;
use crate::request_id::RequestId;

/// The first version in which a client is given its id before it joins.
const MEMBER_ID_REQUIRED: i16 = 4;

/// The first version in which a leader can be asked to skip the assignment.
pub(in crate::group) const SKIP_ASSIGNMENT: i16 = 9;

/// How long a new member waits for its group, in milliseconds, whatever its session timeout.
const NEW_MEMBER_MS: i32 = 300_000;

/// A static member that has rejoined under a new id, and what it was before.
#[derive(Clone, Debug)]
pub(in crate::group) struct Return {
    pub(super) request: RequestId,
    /// Its new seat, and the id there.
    seat: u32,
    id: Arc<str>,
    former_id: Arc<str>,
    former_protocols: Vec<Protocol>,
    /// Of the session and of rebalances, in milliseconds.
    former_timeouts: (i32, i32),
    /// The leader before the request, which may be the member itself.
    former_leader: Option<Arc<str>>,
    can_skip_assignment: bool,
}

impl GroupCoordinator {
    /// `JoinGroup`: a client becomes a member, or joins the next generation of its group. The
    /// response comes when all members have joined, or the time for it is over.
    ///
    /// O(protocols of the request); for the last one to join, O(protocols of all members).
    /// So is the rejoin of a static member in a stable group, which writes the whole group.
    pub fn join(&mut self, request: RequestId, join: &JoinGroup<'_>, env: &mut GroupEnv<'_>) {
        let refused = |error| JoinAnswer::refused(error, None);
        let named = |error| {
            let member_id = Some(join.member_id).filter(|id| !id.is_empty());
            JoinAnswer::refused(error, member_id.map(Arc::from))
        };
        let addressed = match (self.config.check_join(join), self.serve()) {
            (Err(error), _) => return self.reply(request, GroupAnswer::Join(named(error))),
            (_, Err(code)) => {
                let error = ClassicGroupError::Coordinator { code };
                return self.reply(request, GroupAnswer::Join(refused(error)));
            }
            (Ok(()), Ok(())) => self.addressed(join.group_id),
        };
        if let Err(limit) = self.check_join_limits(addressed, join) {
            debug!(group = join.group_id, %limit, "refused a join");
            return self.reply(request, GroupAnswer::Join(named(limit.into())));
        }
        let group = match addressed {
            Addressed::Classic(number) => Ok(number),
            Addressed::Mixed(number) => {
                return self.join_consumer_group(request, number, join, env);
            }
            Addressed::Other(number) => self.join_first(number, join, env),
        };
        let joined = group.and_then(|number| {
            let handle = self.classic(number, env);
            handle.ok_or(ClassicGroupError::UnknownMember)?.join(request, join, env.random)
        });
        let then = joined.unwrap_or_else(|error| {
            let has_no_id = matches!(
                error,
                ClassicGroupError::Full { .. }
                    | ClassicGroupError::NotStatic
                    | ClassicGroupError::OtherType
            );
            let answer = if has_no_id { refused(error) } else { named(error) };
            self.reply(request, GroupAnswer::Join(answer));
            None
        });
        self.finish_classic_operation(then, env);
    }

    /// Makes a classic group for its first member. One of another type without members gives way,
    /// but for a share group.
    fn join_first(
        &mut self,
        found: Option<u32>,
        join: &JoinGroup<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<u32, ClassicGroupError> {
        if let Some(Kind::Foreign(group)) =
            found.and_then(|it| self.groups.get(it)).map(|it| &it.kind)
            && (group.kind == ForeignKind::Share || !group.is_empty())
        {
            return Err(ClassicGroupError::OtherType);
        }
        // Deviation: Kafka makes the group, and writes its record, before it refuses the protocols.
        if found.is_some() || join.member_id.is_empty() {
            check_first_protocols(join)?;
        }
        // Deviation: Kafka forgets an empty group of another type here, in memory only.
        if !join.member_id.is_empty() {
            return Err(ClassicGroupError::UnknownMember);
        }
        if let Some(number) = found {
            self.delete_group(number);
        }
        let group = ClassicGroup::new(self.config.offsets.hash_seed, env.time);
        let (number, undo) = self.put_group(join.group_id, Kind::Classic(group));
        self.journal.changed(undo);
        if let Some(mut handle) = self.classic(number, env) {
            handle.write_group();
        }
        Ok(number)
    }
}

impl GroupConfig {
    /// Whether a request to join asks for what is allowed.
    fn check_join(&self, join: &JoinGroup<'_>) -> Result<(), ClassicGroupError> {
        let (min_ms, max_ms) = self.session_timeouts_ms;
        let timeout_ms = join.session_timeout_ms;
        if join.group_id.is_empty() {
            Err(ClassicGroupError::NoGroupId)
        } else if !(min_ms..=max_ms).contains(&timeout_ms) {
            Err(ClassicGroupError::SessionTimeout { timeout_ms, min_ms, max_ms })
        } else {
            check_texts(join)
        }
    }
}

/// Whether all texts fit into the group's record, with the member id that is made of them.
fn check_texts(join: &JoinGroup<'_>) -> Result<(), ClassicGroupError> {
    let name = join.instance_id.unwrap_or(join.client_id);
    let texts = [join.group_id, join.client_id, join.client_host, join.protocol_type];
    let longest =
        texts.iter().fold(name.len() + 1 + Hyphenated::LENGTH, |most, it| most.max(it.len()));
    let longest = join.protocols.iter().fold(longest, |most, it| most.max(it.name.len()));
    if longest > SHORT_TEXT_MAX {
        return Err(ClassicGroupError::TextTooLong { bytes: longest });
    }
    Ok(())
}

/// A group without members takes any protocols, but it needs some.
const fn check_first_protocols(join: &JoinGroup<'_>) -> Result<(), ClassicGroupError> {
    let has_some = !join.protocol_type.is_empty() && !join.protocols.is_empty();
    if has_some { Ok(()) } else { Err(ClassicGroupError::Protocols) }
}

/// A new id: the client's name for itself, and a random UUID, so that no client can guess the id of
/// another.
fn draw_id(join: &JoinGroup<'_>, random: &mut dyn Random) -> Arc<str> {
    let id = draw_uuid(random);
    let name = join.instance_id.unwrap_or(join.client_id);
    let mut text = [0; Hyphenated::LENGTH];
    let id = &*id.hyphenated().encode_lower(&mut text);
    format!("{name}-{id}").into()
}

impl ClassicGroupMut<'_> {
    /// Responds to the request, or returns what it waits for.
    fn join(
        &mut self,
        request: RequestId,
        join: &JoinGroup<'_>,
        random: &mut dyn Random,
    ) -> Result<Option<ClassicEvent>, ClassicGroupError> {
        let named = Some(join.member_id).filter(|id| !id.is_empty());
        let seat = named.and_then(|id| self.group.members.find(id));
        if self.group.members.len() >= self.config.group_max_size {
            self.make_room(seat, join)?;
        }
        if self.group.state == ClassicGroupState::Empty {
            check_first_protocols(join)?;
        } else if !self.group.has_protocol_type(join.protocol_type)
            || !self.group.members.share_one_of(join.protocols)
        {
            return Err(ClassicGroupError::Protocols);
        }
        if join.member_id.is_empty() {
            let id = draw_id(join, random);
            // Only a source of randomness that repeats itself gives out an id twice.
            return match self.group.members.find(&id) {
                None => Ok(self.join_without_id(id, request, join)),
                Some(_) => {
                    Err(ClassicGroupError::Coordinator { code: ErrorCode::CoordinatorNotAvailable })
                }
            };
        }
        let pending = seat.and_then(|seat| self.group.members.seat(seat));
        if let Some(seat) = pending.filter(|seat| seat.member.is_none()) {
            if join.instance_id.is_some() {
                return Err(ClassicGroupError::NotStatic);
            }
            let id = seat.id.clone();
            return Ok(Some(self.add(&id, request, join)));
        }
        let seat = self.group.members.check_seat(seat, join.member_id, join.instance_id)?;
        Ok(self.join_again(seat, request, join))
    }

    /// Refuses a client for which the group is too full, and forgets it.
    #[cold]
    fn make_room(
        &mut self,
        named: Option<u32>,
        join: &JoinGroup<'_>,
    ) -> Result<(), ClassicGroupError> {
        let members = &self.group.members;
        // Deviation: a static member is known by its instance id. Kafka takes one that has lost its
        // id for a stranger, and a full group refuses it for good.
        let seat = join.instance_id.and_then(|id| members.find_instance(id)).or(named);
        let joiner = match seat.and_then(|seat| members.member(seat)) {
            None => Joiner::Stranger,
            Some(member) if member.join().is_some() => Joiner::Waiting,
            Some(_) => Joiner::Member,
        };
        let max = self.config.group_max_size;
        if accepts(self.group.state, joiner, members.len(), members.joining(), max) {
            return Ok(());
        }
        if let Some(seat) = seat {
            self.evict(seat, "the group is full");
        }
        // Deviation: in Kafka the members that wait for the refused member do so until their time
        // is over.
        self.try_complete();
        Err(ClassicGroupError::Full { max })
    }

    fn join_without_id(
        &mut self,
        id: Arc<str>,
        request: RequestId,
        join: &JoinGroup<'_>,
    ) -> Option<ClassicEvent> {
        if let Some(instance_id) = join.instance_id {
            return Some(match self.group.members.find_instance(instance_id) {
                Some(seat) => self.come_back(seat, id, request, join),
                None => self.add(&id, request, join),
            });
        }
        if join.version < MEMBER_ID_REQUIRED {
            return Some(self.add(&id, request, join));
        }
        if self.group.members.pending() >= self.config.pending_members_max
            && let Some(oldest) = self.group.members.first_pending()
        {
            self.evict(oldest, "too many member ids are pending");
        }
        let seat = self.group.members.give_out(&id, join.session_timeout_ms);
        self.renew_session(seat);
        let answer = JoinAnswer::refused(ClassicGroupError::MemberIdRequired, Some(id));
        self.answer_join(Awaiting::new(request), answer);
        None
    }

    /// Adds a member.
    fn add(&mut self, id: &Arc<str>, request: RequestId, join: &JoinGroup<'_>) -> ClassicEvent {
        if let Some(initial) = &mut self.group.initial {
            initial.is_extended = true;
        }
        if self.group.members.is_empty() {
            self.group.protocol_type = Some(join.protocol_type.into());
        }
        let seat = self.group.members.add(id, join);
        self.group.leader.get_or_insert(seat);
        self.group.members.set_join(seat, Some(Awaiting::new(request)));
        self.set_session(seat, NEW_MEMBER_MS);
        self.rebalance_or_complete("a new member has joined");
        self.waits(seat, request)
    }

    /// A request waits for its group.
    pub(super) const fn waits(&self, seat: u32, request: RequestId) -> ClassicEvent {
        ClassicEvent::Awaiting { group: self.key, seat, request }
    }

    fn rebalance_or_complete(&mut self, reason: &'static str) {
        if self.group.state == ClassicGroupState::PreparingRebalance {
            self.try_complete();
        } else {
            self.rebalance(reason);
        }
    }

    /// A member joins again with its id.
    fn join_again(
        &mut self,
        seat: u32,
        request: RequestId,
        join: &JoinGroup<'_>,
    ) -> Option<ClassicEvent> {
        let is_leader = self.group.is_leader(seat);
        let is_same = || self.group.members.member(seat).is_some_and(|it| it.lists(join.protocols));
        let knows_all = match self.group.state {
            ClassicGroupState::CompletingRebalance => is_same(),
            // The leader joins again if it has seen something that needs new assignments.
            ClassicGroupState::Stable => !is_leader && is_same(),
            ClassicGroupState::Empty | ClassicGroupState::PreparingRebalance => false,
        };
        if knows_all {
            let answer = self.group.joined(seat, is_leader);
            self.answer_join(Awaiting::new(request), answer);
            return None;
        }
        self.update(seat, request, join);
        self.rebalance_or_complete(if is_leader {
            "the leader has rejoined"
        } else {
            "a member has rejoined with other metadata"
        });
        Some(self.waits(seat, request))
    }

    /// Takes a member's new metadata, and parks its request.
    fn update(&mut self, seat: u32, request: RequestId, join: &JoinGroup<'_>) {
        let former = self.group.members.update(seat, join, Awaiting::new(request));
        // Deviation: Kafka never responds to the former request.
        if let Some(former) = former {
            let id = self.group.members.seat(seat).map(|seat| seat.id.clone());
            self.answer_join(former, JoinAnswer::refused(ClassicGroupError::Superseded, id));
        }
    }

    /// Gives a static member another id, and with it the last place. Its former id is fenced, and
    /// so is all that waits under it.
    ///
    /// Deviation: if the member has yet to sync, the new id has to. Kafka waits for the former id,
    /// and then rebalances.
    fn rename(&mut self, seat: u32, id: &Arc<str>) -> Option<u32> {
        let held = self.group.members.seat(seat)?;
        let (former_id, session_ms) = (held.id.clone(), held.session_timeout_ms);
        let fenced = ClassicGroupError::FencedInstance;
        if let Some(parked) = self.group.members.set_join(seat, None) {
            self.answer_join(parked, JoinAnswer::refused(fenced, Some(former_id)));
        }
        if let Some(parked) = self.group.members.set_sync(seat, None) {
            self.answer_sync(parked, fenced);
        }
        self.cancel_session(seat);
        let renamed = self.group.members.rename(seat, id)?;
        if self.group.is_leader(seat) {
            self.group.leader = Some(renamed);
        }
        self.set_session(renamed, session_ms);
        Some(renamed)
    }

    /// A static member rejoins without its id: it was restarted.
    fn come_back(
        &mut self,
        seat: u32,
        id: Arc<str>,
        request: RequestId,
        join: &JoinGroup<'_>,
    ) -> ClassicEvent {
        let members = &self.group.members;
        let former_leader = self.group.leader_id();
        let former_id = members.seat(seat).map_or_else(|| id.clone(), |seat| seat.id.clone());
        let session_ms = members.seat(seat).map_or(0, |seat| seat.session_timeout_ms);
        let member = members.member(seat);
        let former_timeouts = (session_ms, member.map_or(0, |member| member.rebalance_timeout_ms));
        let former_protocols = member.map(|member| member.protocols.clone()).unwrap_or_default();
        let (group, instance) = (self.id, join.instance_id);
        info!(group, instance, member = &*id, fenced = &*former_id, "a static member has rejoined");
        let seat = self.rename(seat, &id).unwrap_or(seat);
        if let Some(member) = self.group.members.member_mut(seat) {
            member.is_new = false;
        }
        self.update(seat, request, join);
        if let Some(downgrade) = &mut self.group.downgrade {
            downgrade.has_new_static_id = true;
        }
        if self.group.state != ClassicGroupState::Stable
            || self.group.elect_protocol() != self.group.protocol
            || self.group.outdates_assignment(seat, &former_protocols)
        {
            self.rebalance_or_complete("a static member has rejoined, and needs a new assignment");
            return self.waits(seat, request);
        }
        self.write_group();
        let can_skip_assignment = join.version >= SKIP_ASSIGNMENT;
        let returned = Return {
            request,
            seat,
            id,
            former_id,
            former_protocols,
            former_timeouts,
            former_leader,
            can_skip_assignment,
        };
        ClassicEvent::Returned(self.key, Box::new(returned))
    }

    /// The record of a static member's rejoin is committed, or its write has failed.
    ///
    /// Deviation: the new member id is rolled back only if the member has not received it. Kafka
    /// also rolls it back after a later response, and then fences the member.
    pub(super) fn returned(&mut self, it: Return, result: Result<(), ErrorCode>) {
        let seat = self.group.members.seat(it.seat).filter(|seat| seat.id == it.id);
        let member = seat.and_then(|seat| seat.member.as_deref());
        let Some(member) = member else { return };
        let parked = member.join().filter(|parked| parked.request == it.request);
        match (parked, result) {
            (Some(parked), Ok(())) => self.welcome_back(parked, &it),
            (Some(parked), Err(code)) => {
                let mut answer = self.group.joined(it.seat, false);
                answer.result = Err(ClassicGroupError::Coordinator { code });
                answer.member_id = None;
                answer.leader = it.former_leader;
                self.group.members.set_join(it.seat, None);
                self.answer_join(parked, answer);
                self.group.members.restore_protocols(it.seat, it.former_protocols);
                self.group.members.set_timeouts(it.seat, it.former_timeouts);
                if self.group.members.find(&it.former_id).is_none() {
                    self.rename(it.seat, &it.former_id);
                }
            }
            // The record of the next generation brings the id into the log.
            (None, Err(_)) if self.group.state == ClassicGroupState::Stable => {
                self.rebalance("the rejoin of a static member was not written");
            }
            (None, _) => {}
        }
    }

    fn welcome_back(&mut self, parked: Awaiting, it: &Return) {
        let is_leader = self.group.is_leader(it.seat);
        let mut answer = if it.can_skip_assignment {
            if is_leader && self.group.state == ClassicGroupState::PreparingRebalance {
                // It takes part in the rebalance that has begun meanwhile.
                return;
            }
            self.group.joined(it.seat, is_leader)
        } else {
            // A leader that cannot be asked to skip the assignment must not know that it leads.
            JoinAnswer { leader: it.former_leader.clone(), ..self.group.joined(it.seat, false) }
        };
        answer.skip_assignment = it.can_skip_assignment && is_leader;
        self.group.members.set_join(it.seat, None);
        self.answer_join(parked, answer);
        // Deviation: its session may have ended while it waited. Kafka then never removes it.
        if self.group.members.seat(it.seat).is_some_and(|seat| seat.session.is_none()) {
            self.renew_session(it.seat);
        }
    }
}
