//! A consumer group: its records, and what follows from them.

mod changes;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub(in crate::group) use changes::{Change, UndoEntry};

use super::assignment::{CurrentAssignment, MemberState};
use super::index::{Expression, Index};
use super::usage::PARTITION_BYTES;
use crate::group::classic::Protocol;
use crate::group::counts::Counts;
use crate::group::group_metadata::GroupMetadata;
use crate::group::heap::{self, HeapSize};
use crate::group::inline_text::{ClientHost, ClientId, InlineText};
use crate::group::shared_list::SharedList;
use crate::group::timers::Timer;
use crate::group::topic_hash::MetadataHash;
use crate::slab::{Named, Registry};
use crate::time::Timestamp;
use crate::topic::{TopicIdPartition, TopicName};

/// The epoch of a group, and of its target, before any record has one.
pub(super) const FIRST_EPOCH: i32 = 1;

/// The epoch of a static member that is away.
pub(super) const AWAY: i32 = -2;

/// Identifies a member within its group. The key of a removed member is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::group) struct MemberKey(u32);

/// The value of a member's `ConsumerGroupMemberMetadata` record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct MemberMetadata {
    pub(in crate::group) client_id: ClientId,
    pub(in crate::group) client_host: ClientHost,
    /// What a member of the classic protocol has beyond the rest.
    pub(in crate::group) classic: Option<Arc<ClassicMetadata>>,
    pub(in crate::group) instance_id: Option<Box<str>>,
    pub(in crate::group) rack_id: Option<Box<str>>,
    /// The topics that it names, existing or not, in the order of their UTF-16 and each once.
    pub(in crate::group) topics: SharedList<TopicName>,
    /// Empty and none mean the same; only a comparison tells them apart.
    pub(in crate::group) expression: Option<Box<str>>,
    pub(in crate::group) rebalance_timeout_ms: i32,
    pub(in crate::group) assignor: Option<Box<str>>,
}

/// What a member of the classic protocol has sent in its last `JoinGroup`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct ClassicMetadata {
    pub(in crate::group) session_timeout_ms: i32,
    /// What it supports, the preferred protocol first.
    pub(in crate::group) protocols: Vec<Protocol>,
}

impl MemberMetadata {
    /// That of a member without a record.
    pub(super) fn new() -> Self {
        Self {
            instance_id: None,
            rack_id: None,
            client_id: "".into(),
            client_host: "".into(),
            topics: SharedList::EMPTY,
            expression: Some(Box::default()),
            rebalance_timeout_ms: -1,
            assignor: None,
            classic: None,
        }
    }

    /// The regular expression, if there is one.
    pub(in crate::group) fn expression(&self) -> Option<&str> {
        self.expression.as_deref().filter(|expression| !expression.is_empty())
    }
}

/// What a member owns, and the epoch before its present one.
#[derive(Clone, Debug)]
pub(in crate::group) struct AssignmentState {
    assignment: CurrentAssignment,
    /// No record holds it: after a load it is what the records that were left gave.
    earlier_epoch: Option<i32>,
}

/// A member, or what the log holds under the id of one that is yet to come or has just gone.
#[derive(Clone, Debug)]
pub(in crate::group) struct Member {
    pub(in crate::group) timers: MemberTimers,
    id: InlineText<56>,
    has_metadata: bool,
    held: Option<AssignmentState>,
    metadata: MemberMetadata,
    /// None differs from an empty one, which has a record.
    target: Option<SharedList<TopicIdPartition>>,
}

/// When a member has been silent, or has kept others waiting, for too long.
#[derive(Clone, Debug, Default)]
pub(in crate::group) struct MemberTimers {
    pub(in crate::group) rebalance: Option<Timer>,
    /// The epoch of the member that `rebalance` is for.
    pub(in crate::group) rebalance_epoch: i32,
    /// By when a member of the classic protocol has to join again, and to send its `SyncGroup`.
    pub(in crate::group) classic: Option<Box<[Option<Timer>; 2]>>,
    pub(in crate::group) session: Option<Timer>,
}

impl Named for Member {
    fn name(&self) -> &str {
        &self.id
    }
}

/// What a member contributes to the counts of its group.
#[derive(Clone, Copy)]
struct MemberCounts {
    is_member: bool,
    is_away: bool,
    /// The epoch in which it is stable.
    reconciled: Option<i32>,
}

static NOTHING_OWNED: CurrentAssignment = CurrentAssignment::NEW;

impl Member {
    fn new(id: &str) -> Self {
        Self {
            id: id.into(),
            metadata: MemberMetadata::new(),
            has_metadata: false,
            held: None,
            target: None,
            timers: MemberTimers::default(),
        }
    }

    pub(in crate::group) fn id(&self) -> &str {
        &self.id
    }

    pub(in crate::group) const fn metadata(&self) -> &MemberMetadata {
        &self.metadata
    }

    pub(in crate::group) fn assignment(&self) -> &CurrentAssignment {
        self.held.as_ref().map_or(&NOTHING_OWNED, |held| &held.assignment)
    }

    pub(in crate::group) fn earlier_epoch(&self) -> Option<i32> {
        self.held.as_ref()?.earlier_epoch
    }

    /// Its part of the target assignment.
    pub(in crate::group) fn target(&self) -> &[TopicIdPartition] {
        self.target.as_deref().unwrap_or_default()
    }

    pub(super) const fn target_record(&self) -> Option<&SharedList<TopicIdPartition>> {
        self.target.as_ref()
    }

    /// Whether it is a static member that is away for a while.
    pub(in crate::group) fn is_away(&self) -> bool {
        self.assignment().epoch == AWAY
    }

    /// A target assignment alone does not make a member.
    pub(super) const fn is_member(&self) -> bool {
        self.has_metadata || self.held.is_some()
    }

    fn counts(&self) -> MemberCounts {
        let is_member = self.is_member();
        let assignment = self.assignment();
        let is_reconciled = is_member && assignment.state == MemberState::Stable;
        MemberCounts {
            is_member,
            is_away: is_member && self.is_away(),
            reconciled: is_reconciled.then_some(assignment.epoch),
        }
    }
}

/// A consumer group (KIP-848). Its state is that of its records; nothing but [`apply`](Self::apply)
/// and [`roll_back`](Self::roll_back) changes that.
#[derive(Clone, Debug)]
pub(in crate::group) struct ConsumerGroup {
    members: Registry<Member>,
    pub(in crate::group) metadata: GroupMetadata,
    assignment_epoch: i32,
    /// Whether a record holds its epoch. Without that it goes when nothing else is left.
    has_epoch: bool,
    has_legacy_record: bool,
    /// Members by id.
    order: Vec<u32>,
    index: Index,
    assignment_time: Timestamp,
    /// How many members are stable, by their epochs.
    reconciled: Counts<i32>,
    /// How many members are away.
    away: usize,
    /// The sum of [`member_bytes`](super::usage::member_bytes).
    member_bytes: usize,
    /// When its last member has left, or when it was loaded without any. No record holds it.
    pub(in crate::group) empty_since: Option<Timestamp>,
}

impl HeapSize for ConsumerGroup {
    /// O(1).
    fn heap_size(&self) -> usize {
        heap::allocation(self.members.table_bytes())
            + heap::array::<u32>(self.order.capacity())
            + self.member_bytes
            + self.index.bytes()
            + self.index.peak_partitions * PARTITION_BYTES
    }
}

impl ConsumerGroup {
    pub(in crate::group) fn new(hash_seed: u64) -> Self {
        Self {
            metadata: GroupMetadata::new(FIRST_EPOCH, MetadataHash::NONE),
            has_epoch: false,
            has_legacy_record: false,
            assignment_epoch: FIRST_EPOCH,
            assignment_time: Timestamp::default(),
            members: Registry::new(hash_seed),
            order: Vec::new(),
            reconciled: Counts::default(),
            away: 0,
            index: Index::new(hash_seed),
            member_bytes: 0,
            empty_since: None,
        }
    }

    /// How many members it has.
    pub(in crate::group) const fn len(&self) -> usize {
        self.order.len()
    }

    pub(in crate::group) const fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// How many of its members use the classic protocol.
    pub(in crate::group) const fn classic_members(&self) -> usize {
        self.index.classic_members as usize
    }

    pub(in crate::group) const fn epoch(&self) -> i32 {
        self.metadata.epoch()
    }

    pub(in crate::group) const fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    pub(in crate::group) const fn assignment_time(&self) -> Timestamp {
        self.assignment_time
    }

    pub(in crate::group) const fn has_legacy_record(&self) -> bool {
        self.has_legacy_record
    }

    /// Whether the counts and indexes agree with a recount of the members. Debug builds ask at each
    /// operation, so this allocates nothing and skips what is large.
    pub(super) fn is_consistent(&self) -> bool {
        const CHECKED_MAX: usize = 32;
        let members = || self.members().map(|(_, member)| member);
        let count =
            |is_counted: &dyn Fn(&Member) -> bool| members().filter(|it| is_counted(it)).count();
        let is_indexed = |member: &Member| {
            let (metadata, mut owned) =
                (&member.metadata, member.assignment().owned().take(CHECKED_MAX));
            let has_regex = |regex| {
                let subscribers = count(&|other| other.metadata.expression() == Some(regex));
                self.expression(regex).is_some_and(|it| it.subscribers as usize == subscribers)
            };
            owned.all(|owned| !self.is_free(owned.partition))
                && metadata.topics.iter().take(CHECKED_MAX).all(|it| self.is_subscribed_to(it))
                && metadata.expression().is_none_or(has_regex)
        };
        let epoch = self.assignment_epoch;
        self.len() > CHECKED_MAX
            || count(&Member::is_member) == self.len()
                && members().map(Member::id).is_sorted()
                && count(&|it| it.metadata.classic.is_some()) == self.classic_members()
                && count(&Member::is_away) == self.away
                && count(&|it| it.counts().reconciled == Some(epoch))
                    == self.reconciled.of(&epoch) as usize
                && members().all(is_indexed)
    }

    /// Whether the log has nothing of the group any more.
    pub(in crate::group) fn is_gone(&self) -> bool {
        !self.has_epoch
            && (self.assignment_epoch, self.assignment_time) == (FIRST_EPOCH, Timestamp::default())
            && !self.has_legacy_record
            && self.members.len() == 0
            && self.index.resolutions.iter().next().is_none()
    }

    /// The member with this id. O(1).
    pub(in crate::group) fn find(&self, id: &str) -> Option<MemberKey> {
        self.members.find(id).map(MemberKey).filter(|&key| self.is_member(key))
    }

    /// The static member with this instance id. O(log static members).
    pub(in crate::group) fn find_instance(&self, instance_id: &str) -> Option<MemberKey> {
        self.index.instances.get(instance_id).copied().map(MemberKey)
    }

    /// Whether a key, which may be outdated, is that of a member.
    pub(in crate::group) fn is_member(&self, key: MemberKey) -> bool {
        self.members.get(key.0).is_some_and(Member::is_member)
    }

    /// The member with a key that is not outdated. It is `None` only through a bug.
    pub(in crate::group) fn member(&self, key: MemberKey) -> Option<&Member> {
        let member = self.members.get(key.0);
        debug_assert!(member.is_some(), "{key:?} is outdated");
        member
    }

    /// A member, to change its timers. `None` if the key is outdated, as that of a timer may be.
    pub(super) fn member_mut(&mut self, key: MemberKey) -> Option<&mut Member> {
        self.members.get_mut(key.0)
    }

    /// The members with their keys, by id.
    pub(in crate::group) fn members(&self) -> impl Iterator<Item = (MemberKey, &Member)> {
        self.order.iter().filter_map(|&key| Some((MemberKey(key), self.members.get(key)?)))
    }

    /// The keys of the members, by id.
    pub(super) fn member_keys(&self) -> Vec<MemberKey> {
        self.order.iter().copied().map(MemberKey).collect()
    }

    /// Whether every member of the classic protocol supports a protocol of this name. O(1).
    pub(in crate::group) fn is_shared(&self, protocol: &str) -> bool {
        let members = self.classic_members();
        members == 0 || self.index.protocols.is_listed_by(protocol, members)
    }

    /// Whether a member of the consumer protocol is there. One that is away is not. O(1).
    pub(in crate::group) const fn has_consumer_member(&self) -> bool {
        self.classic_members() + self.away < self.len()
    }

    /// Whether all members have what they may have of the target.
    pub(in crate::group) fn is_reconciled(&self) -> bool {
        self.reconciled.of(&self.assignment_epoch) as usize == self.len()
    }

    /// Whether no member owns a partition. O(1).
    pub(in crate::group) fn is_free(&self, partition: TopicIdPartition) -> bool {
        self.index.is_free(partition)
    }

    /// The assignors that members vote for, by name, each with its votes.
    pub(in crate::group) fn votes(&self) -> impl Iterator<Item = (&str, u32)> {
        self.index.votes.iter().map(|(name, votes)| (&**name, votes))
    }

    /// The topics that members subscribe to, existing or not.
    pub(in crate::group) fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.index.topics()
    }

    /// Whether a member subscribes to this topic, by name or through a resolved expression. O(log
    /// topics).
    pub(in crate::group) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.index.has_topic(topic)
    }

    /// The topics that came or went since the last call; `None` if they are many.
    pub(super) const fn take_changed_topics(&mut self) -> Option<Vec<TopicName>> {
        self.index.changed_topics.replace(Vec::new())
    }

    /// For how many partitions its memory is counted.
    pub(super) const fn peak_partitions(&self) -> usize {
        self.index.peak_partitions
    }

    pub(in crate::group) fn expression(&self, expression: &str) -> Option<&Expression> {
        self.index.expressions.get(expression)
    }

    /// All expressions, by their pattern.
    pub(super) fn expressions(&self) -> impl Iterator<Item = (&str, &Expression)> {
        self.index.expressions.iter().map(|(text, expression)| (&**text, expression))
    }

    /// How many expressions members use.
    pub(super) const fn subscribed_regexes(&self) -> usize {
        self.index.subscribed_regexes
    }

    /// How many expressions have a resolution.
    pub(super) fn resolved(&self) -> usize {
        self.index.resolutions.iter().map(|(_, count)| count as usize).sum()
    }

    /// On which image and when expressions were last resolved; the earliest, if they differ.
    pub(super) fn last_resolution(&self) -> Option<(i64, Timestamp)> {
        self.index.resolutions.iter().next().map(|(&last, _)| last)
    }

    /// Whether a topic is among those of a member.
    pub(in crate::group) fn reads(&self, member: &MemberMetadata, topic: &str) -> bool {
        let is_in = |topics: &[TopicName]| {
            let order = |name: &TopicName| crate::group::name_order::compare_names(name, topic);
            topics.binary_search_by(order).is_ok()
        };
        is_in(&member.topics) || self.matches(member).is_some_and(is_in)
    }

    /// The topics that a member's regular expression matches, if it is resolved.
    pub(in crate::group) fn matches(&self, member: &MemberMetadata) -> Option<&[TopicName]> {
        let expression = self.index.expressions.get(member.expression()?)?;
        expression.resolution.as_ref().map(|resolution| &*resolution.topics)
    }
}
