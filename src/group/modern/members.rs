//! Member lookup and validation, static member replacement, and member removal.

use alloc::boxed::Box;
use alloc::vec::Vec;
use thiserror::Error;

use super::group::{Change, EMPTY_TIME_LEAD_MS, Member, ModernGroup};
use super::handle::ModernGroupMut;
use super::{AssignmentRecord, GroupType, MetadataRecord, ModernError};
use crate::events::info;
use crate::group::runtime::{MemberKey, TimeoutKind, Usage};
use crate::sort::sort;
use crate::time::Timestamp;

/// The member epoch of a join request.
pub(in crate::group) const JOIN_EPOCH: i32 = 0;
/// The member epoch of a leave request.
pub(in crate::group) const LEAVE_EPOCH: i32 = -1;
/// The member epoch of a static member that leaves temporarily, both in its request and until it
/// rejoins. Kafka: `LEAVE_GROUP_STATIC_MEMBER_EPOCH`.
pub(in crate::group) const STATIC_LEAVE_EPOCH: i32 = -2;

/// Whether a string is empty after Java's `String.trim`.
pub(in crate::group) fn is_blank(string: &str) -> bool {
    string.bytes().all(|byte| byte <= b' ')
}

/// A member's reconciliation state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(
    clippy::exhaustive_enums,
    reason = "Kafka's member states, and one for states that later versions add"
)]
pub enum MemberState {
    /// The member is fully reconciled with the target assignment of its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions, and stays in its epoch until it has. Kafka:
    /// `UNREVOKED_PARTITIONS`.
    Unrevoked,
    /// The member is in the new epoch, but other members still own some of its target partitions.
    /// Kafka: `UNRELEASED_PARTITIONS`.
    Unreleased,
    /// A later version of Kafka wrote the record.
    Unknown,
}

impl MemberState {
    /// Decodes the `State` field of a current assignment record.
    pub const fn from_number(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Unknown,
        }
    }

    /// The state's code in a current assignment record.
    pub const fn number(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Unrevoked => 1,
            Self::Unreleased => 2,
            Self::Unknown => 127,
        }
    }
}

/// The member that a request is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum Requester {
    Member(MemberKey),
    /// A joining member that is not in the group yet.
    New,
    /// A static member that rejoins, and replaces the member with this key.
    Replaces(MemberKey),
}

/// The member whose request or removal causes a rebalance, for the log.
#[derive(Clone, Debug)]
pub(in crate::group) struct RebalanceCause {
    member: Box<str>,
    client_id: Box<str>,
    client_host: Box<str>,
}

/// Why members are removed from a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum Removal {
    /// The member has sent a heartbeat with epoch -1.
    Left,
    LeaveGroup,
    Timeout(TimeoutKind),
}

impl Removal {
    pub(in crate::group) const fn reason(self) -> &'static str {
        match self {
            Self::Left => "member left",
            Self::LeaveGroup => "LeaveGroup request",
            Self::Timeout(TimeoutKind::Session) => "session timeout",
            Self::Timeout(TimeoutKind::Rebalance) => "rebalance timeout",
            Self::Timeout(TimeoutKind::Join) => "join timeout",
            Self::Timeout(TimeoutKind::Sync) => "sync timeout",
        }
    }
}

impl<K: GroupType> ModernGroup<K> {
    /// Finds the member that a heartbeat is from.
    ///
    /// Deviation: a static member may rejoin under its own member id. Kafka responds with the fatal
    /// `UNRELEASED_INSTANCE_ID`, both to a retried join and to the rejoin after
    /// `FENCED_MEMBER_EPOCH`.
    pub(in crate::group) fn requester(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        joins: bool,
        max_size: usize,
    ) -> Result<Requester, ModernError> {
        let by_id = self.find(member_id);
        let by_instance = instance_id.and_then(|instance_id| self.find_instance(instance_id));
        if self.is_full_for(by_id.or(by_instance), max_size) {
            return Err(ModernError::Full { max_size });
        }
        let may_replace =
            |owner: &Member<K>| owner.has_left_temporarily() || owner.metadata().is_classic();
        match (instance_id, by_instance) {
            (_, None) if joins => Ok(by_id.map_or(Requester::New, Requester::Member)),
            (None, _) => by_id.map(Requester::Member).ok_or(ModernError::UnknownMember),
            (_, None) => Err(ModernError::UnknownMember),
            (_, Some(owner)) if joins && self.member(owner).is_some_and(may_replace) => {
                Ok(Requester::Replaces(owner))
            }
            (_, Some(owner)) if by_id == Some(owner) => Ok(Requester::Member(owner)),
            (_, Some(_)) if joins => Err(ModernError::UnreleasedInstance),
            (_, Some(_)) => Err(ModernError::FencedInstance),
        }
    }

    /// Whether `max_size` rejects a request. It never rejects that of an existing `member`.
    pub(in crate::group) const fn is_full_for(
        &self,
        member: Option<MemberKey>,
        max_size: usize,
    ) -> bool {
        member.is_none() && self.len() >= max_size
    }

    /// The member with this id, which must own the instance id if one is given.
    pub(in crate::group) fn validate_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<MemberKey, ModernError> {
        let Some(instance_id) = instance_id else {
            return self.find(member_id).ok_or(ModernError::UnknownMember);
        };
        let key = self.find_instance(instance_id).ok_or(ModernError::UnknownMember)?;
        let is_owner = self.member(key).is_some_and(|member| member.id() == member_id);
        if is_owner { Ok(key) } else { Err(ModernError::FencedInstance) }
    }

    /// Validates a request's member epoch. If responses were lost, a previous epoch is valid too,
    /// provided that the client owns only partitions of its current assignment.
    ///
    /// Deviation: the previous epoch stays valid until the member epoch changes again. Kafka
    /// overwrites it at the next heartbeat of a member that waits for partitions, so after two lost
    /// responses the member must drop all its partitions.
    pub(in crate::group) fn check_epoch(
        &self,
        key: MemberKey,
        received: i32,
        owns_only_assigned: impl FnOnce(&K::Assignment) -> bool,
    ) -> Result<(), ModernError> {
        let member = self.member(key).ok_or(ModernError::UnknownMember)?;
        let (assignment, current) = (member.assignment(), member.assignment().epoch());
        let is_previous =
            received == assignment.previous_epoch() || Some(received) == member.earlier_epoch();
        if received == JOIN_EPOCH
            || received == current
            || received < current && is_previous && owns_only_assigned(assignment)
        {
            return Ok(());
        }
        Err(ModernError::FencedEpoch { received, current })
    }
}

impl<K: GroupType> ModernGroupMut<'_, K> {
    /// Moves the records of a rejoining static member to its new member id. Returns whether that id
    /// belonged to another member, which is then deleted, and its metadata passed to `displaced`.
    ///
    /// Deviation: Kafka merges the two members and keeps the static member's target, so the
    /// displaced member's partitions have no consumer until the next assignment.
    ///
    /// # Errors
    /// `Limit`, if the new member id is longer and exceeds the quota. Nothing changed.
    pub(in crate::group) fn replace_member(
        &mut self,
        old_key: MemberKey,
        member_id: &str,
        displaced: impl FnOnce(&mut Self, &K::Metadata),
    ) -> Result<bool, ModernError> {
        let member = self.group.member(old_key).ok_or(ModernError::UnknownMember)?;
        let growth = Usage::bytes(member_id.len().saturating_sub(member.id().len()));
        self.quota().check(growth).map_err(ModernError::Limit)?;
        let old_id = Box::<str>::from(member.id());
        let metadata = member.metadata().clone();
        let target = member.target_record().cloned().unwrap_or_default();
        let assignment = member.assignment().for_static_rejoin();
        info!(group = self.id, member = member_id, former = &*old_id, "static member replaced");
        let other = self.group.find(member_id).filter(|&other| other != old_key);
        if let Some(other) = other.and_then(|other| self.group.member(other)) {
            let metadata = other.metadata().clone();
            // Its timers are kept in the undo entry, so a rollback restores them.
            self.delete_member(member_id);
            displaced(self, &metadata);
        }
        self.delete_member(&old_id);
        self.write(Change::Metadata(member_id, Some(Box::new(metadata))));
        self.write(Change::Target(member_id, Some(target)));
        self.write(Change::Assignment(member_id, Some(assignment)));
        Ok(other.is_some())
    }

    /// Handles a static member's leave with epoch -2. The member keeps its assigned partitions and
    /// its session timer. Partitions pending revocation are released.
    ///
    /// # Errors
    /// `Limit`, only for a repeated leave, since each leave writes a record. The first leave is
    /// never rejected: the restarted member would get the fatal `UNRELEASED_INSTANCE_ID`.
    pub(in crate::group) fn leave_temporarily(
        &mut self,
        key: MemberKey,
    ) -> Result<(), ModernError> {
        let member = self.group.member(key).ok_or(ModernError::UnknownMember)?;
        if member.has_left_temporarily() {
            self.quota().check(Usage::NONE).map_err(ModernError::Limit)?;
        }
        let (id, assignment) =
            (Box::<str>::from(member.id()), member.assignment().for_static_leave());
        let (group, instance) = (self.id, member.metadata().instance_id());
        let (member, (client_id, client_host)) = (&*id, member.metadata().client());
        info!(group, instance, member, client_id, client_host, "static member left temporarily");
        self.write(Change::Assignment(&id, Some(assignment)));
        Ok(())
    }

    /// Names a member as the cause of the next epoch bump of this operation.
    pub(in crate::group) fn set_cause(&mut self, key: MemberKey) {
        self.cause = self.group.member(key).map(|member| {
            let (client_id, client_host) = member.metadata().client();
            let [member, client_id, client_host] =
                [member.id(), client_id, client_host].map(Box::from);
            RebalanceCause { member, client_id, client_host }
        });
    }

    /// Counts and logs the epoch bump that was just written.
    pub(in crate::group) fn report_rebalance(&mut self, reason: &'static str) {
        self.stats.epochs += 1;
        let cause = self.cause.take();
        info!(
            group = self.id,
            epoch = self.group.epoch(),
            reason,
            member = cause.as_ref().map(|it| &*it.member),
            client_id = cause.as_ref().map(|it| &*it.client_id),
            client_host = cause.as_ref().map(|it| &*it.client_host),
            client_reason = self.client_reason.filter(|_| cause.is_some()),
            "rebalance"
        );
    }

    pub(in crate::group) fn log_removal(&self, members: &[MemberKey], removal: Removal) {
        for member in members.iter().filter_map(|&key| self.group.member(key)) {
            let (group, member, reason) = (self.id, member.id(), removal.reason());
            match removal {
                Removal::Timeout(_) => info!(group, member, reason, "member fenced"),
                Removal::Left | Removal::LeaveGroup => info!(group, member, reason, "member left"),
            }
        }
    }

    /// Removes members, then calls `bump` to write the [next epoch](ModernGroup::next_epoch). If no
    /// member is left, the assignment epoch is set to that epoch too.
    ///
    /// Deviation: that record's assignment time tells a later load when the group became empty.
    /// Kafka writes 0.
    ///
    /// # Errors
    /// `EpochOverflow`, and nothing changed; or the error of `bump`.
    pub(in crate::group) fn remove_members(
        &mut self,
        members: &[MemberKey],
        bump: impl FnOnce(&mut Self) -> Result<(), ModernError>,
    ) -> Result<(), ModernError> {
        let epoch = self.group.next_epoch()?;
        if let Some(&first) = members.first() {
            self.set_cause(first);
        }
        let mut ids: Vec<Box<str>> = Vec::new();
        for &key in members {
            self.cancel_session_and_rebalance_timers(key);
            ids.extend(self.group.member(key).map(|member| member.id().into()));
        }
        sort(&mut ids);
        for id in &ids {
            self.delete_member(id);
        }
        bump(self)?;
        if self.group.is_empty() {
            let time = self.time.saturating_add(-EMPTY_TIME_LEAD_MS).max(Timestamp::default());
            let time = if K::EXPIRES { time } else { Timestamp::default() };
            self.write(Change::TargetMetadata(Some((epoch, time))));
        }
        Ok(())
    }

    /// Writes the tombstones of a member.
    fn delete_member(&mut self, member_id: &str) {
        self.write(Change::Assignment(member_id, None));
        self.write(Change::Target(member_id, None));
        self.write(Change::Metadata(member_id, None));
    }
}

/// The member's state was written by a later version of Kafka, and the client has not reported that
/// it owns nothing. The client must drop its partitions and rejoin: `FENCED_MEMBER_EPOCH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the member is in an unknown state, and must abandon all its partitions and join again")]
#[non_exhaustive]
pub struct UnknownMemberState;
