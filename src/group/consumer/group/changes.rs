//! How a record changes a consumer group, and how that is rolled back.

use alloc::borrow::Cow;
use alloc::boxed::Box;

use super::{
    AssignmentState, ConsumerGroup, FIRST_EPOCH, Member, MemberCounts, MemberKey, MemberMetadata,
    NOTHING_OWNED,
};
use crate::group::consumer::assignment::{CurrentAssignment, OwnedPartition};
use crate::group::consumer::index::Resolution;
use crate::group::consumer::usage::member_bytes;
use crate::group::heap::{self, HeapSize};
use crate::group::shared_list::SharedList;
use crate::group::topic_hash::MetadataHash;
use crate::time::Timestamp;
use crate::topic::TopicIdPartition;

/// The value of a record of the group, or its tombstone.
#[derive(Clone, Debug)]
pub(in crate::group) enum Change<'a> {
    /// The group's epoch, with the hash of what it subscribes to.
    Epoch(Option<(i32, MetadataHash)>),
    /// Whether the log has a record from before Kafka 4.1.
    Legacy(bool),
    /// The epoch that the target assignment was made for, and when.
    Assigned(Option<(i32, Timestamp)>),
    Expression(&'a str, Option<Resolution>),
    Metadata(&'a str, Option<Box<MemberMetadata>>),
    Target(&'a str, Option<SharedList<TopicIdPartition>>),
    Assignment(&'a str, Option<CurrentAssignment>),
}

/// What a change has replaced.
#[derive(Clone, Debug)]
pub(in crate::group) enum UndoEntry {
    Epoch {
        epoch: i32,
        metadata_hash: MetadataHash,
        has_epoch: bool,
    },
    Legacy(bool),
    Assigned(i32, Timestamp),
    Expression(Box<str>, Option<Resolution>),
    /// The member with this key is new.
    NoMember(MemberKey),
    Member(MemberKey, MemberField),
    /// The last thing that the log held under the member's id.
    LastOfMember(MemberKey, Box<Member>, MemberField),
}

/// One of the three records of a member.
#[derive(Clone, Debug)]
pub(in crate::group) enum MemberField {
    Metadata(Option<Box<MemberMetadata>>),
    Target(Option<SharedList<TopicIdPartition>>),
    AssignmentState(Option<AssignmentState>),
}

impl Change<'_> {
    pub(in crate::group) const fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Epoch(None)
                | Self::Legacy(false)
                | Self::Assigned(None)
                | Self::Expression(_, None)
                | Self::Metadata(_, None)
                | Self::Target(_, None)
                | Self::Assignment(_, None)
        )
    }
}

impl HeapSize for UndoEntry {
    fn heap_size(&self) -> usize {
        match self {
            Self::Epoch { .. } | Self::Legacy(_) | Self::Assigned(..) | Self::NoMember(_) => 0,
            Self::Expression(regex, resolution) => {
                heap::allocation(regex.len()) + resolution.as_ref().map_or(0, HeapSize::heap_size)
            }
            Self::Member(_, field) => field.heap_size(),
            Self::LastOfMember(_, member, field) => {
                heap::array::<Member>(1) + member_bytes(member.id()) + field.heap_size()
            }
        }
    }
}

impl HeapSize for MemberField {
    fn heap_size(&self) -> usize {
        match self {
            Self::Metadata(Some(it)) => heap::array::<MemberMetadata>(1) + it.heap_size(),
            Self::Target(Some(target)) => heap::array::<TopicIdPartition>(target.len()),
            Self::AssignmentState(Some(AssignmentState { assignment, .. })) => {
                heap::array::<OwnedPartition>(assignment.assigned.len())
                    + heap::array::<OwnedPartition>(assignment.pending.len())
            }
            Self::Metadata(None) | Self::Target(None) | Self::AssignmentState(None) => 0,
        }
    }
}

impl MemberField {
    const fn is_none(&self) -> bool {
        matches!(self, Self::Metadata(None) | Self::Target(None) | Self::AssignmentState(None))
    }
}

impl ConsumerGroup {
    /// Applies a record. Returns what was there before, or `None` if nothing changed. O(size of the
    /// record), and O(members) for one that joins or leaves.
    pub(in crate::group) fn apply(&mut self, change: Change<'_>) -> Option<UndoEntry> {
        match change {
            Change::Epoch(change) => {
                let (epoch, metadata_hash) = (self.epoch(), self.metadata.metadata_hash());
                let former = UndoEntry::Epoch { epoch, metadata_hash, has_epoch: self.has_epoch };
                self.has_epoch = change.is_some();
                let (epoch, hash) = change.unwrap_or((FIRST_EPOCH, MetadataHash::NONE));
                self.metadata.load(epoch, hash);
                Some(former)
            }
            Change::Legacy(is_present) => {
                Some(UndoEntry::Legacy(core::mem::replace(&mut self.has_legacy_record, is_present)))
            }
            Change::Assigned(change) => {
                let former = UndoEntry::Assigned(self.assignment_epoch, self.assignment_time);
                (self.assignment_epoch, self.assignment_time) =
                    change.unwrap_or_else(|| (FIRST_EPOCH, Timestamp::default()));
                Some(former)
            }
            Change::Expression(text, resolution) => {
                let former = self.index.resolve(text, resolution);
                Some(UndoEntry::Expression(text.into(), former))
            }
            Change::Metadata(id, metadata) => {
                self.change_member(id, |_| MemberField::Metadata(metadata))
            }
            Change::Target(id, target) => self.change_member(id, |_| MemberField::Target(target)),
            Change::Assignment(id, assignment) => self.change_member(id, |member| {
                let (before, earlier) = (member.assignment().epoch, member.earlier_epoch());
                MemberField::AssignmentState(assignment.map(|assignment| AssignmentState {
                    earlier_epoch: if assignment.epoch == before { earlier } else { Some(before) },
                    assignment,
                }))
            }),
        }
    }

    /// Rolls back the latest change.
    pub(in crate::group) fn roll_back(&mut self, former: UndoEntry) {
        match former {
            UndoEntry::Epoch { epoch, metadata_hash, has_epoch } => {
                self.metadata.load(epoch, metadata_hash);
                self.has_epoch = has_epoch;
            }
            UndoEntry::Legacy(is_present) => self.has_legacy_record = is_present,
            UndoEntry::Assigned(epoch, time) => {
                (self.assignment_epoch, self.assignment_time) = (epoch, time);
            }
            UndoEntry::Expression(text, resolution) => _ = self.index.resolve(&text, resolution),
            UndoEntry::NoMember(MemberKey(number)) => {
                for field in [
                    MemberField::Metadata(None),
                    MemberField::Target(None),
                    MemberField::AssignmentState(None),
                ] {
                    self.exchange(number, field);
                }
                let removed = self.members.remove(number);
                self.member_bytes -= removed.map_or(0, |member| member_bytes(member.id()));
            }
            UndoEntry::Member(MemberKey(number), field) => _ = self.exchange(number, field),
            UndoEntry::LastOfMember(MemberKey(number), member, field) => {
                self.member_bytes += member_bytes(member.id());
                self.members.put_back(number, *member);
                self.exchange(number, field);
            }
        }
    }

    /// The group without its last changes, which are given newest first. O(size of the group) if
    /// there are any.
    pub(in crate::group) fn before(&self, changes: &[&UndoEntry]) -> Cow<'_, Self> {
        let mut group = Cow::Borrowed(self);
        for &former in changes {
            group.to_mut().roll_back(former.clone());
        }
        group
    }

    /// The epoch that a member had [before](Self::before) these changes, and whether it used the
    /// classic protocol. O(changes).
    pub(in crate::group) fn member_before(
        &self,
        id: &str,
        changes: &[&UndoEntry],
    ) -> Option<(i32, bool)> {
        let mut number = self.members.find(id);
        let now = number.and_then(|number| self.members.get(number));
        let mut metadata = now.filter(|member| member.has_metadata).map(Member::metadata);
        let mut held = now.and_then(|member| member.held.as_ref());
        for former in changes {
            let field = match former {
                UndoEntry::NoMember(MemberKey(new)) if number == Some(*new) => {
                    (number, metadata, held) = (None, None, None);
                    continue;
                }
                UndoEntry::Member(MemberKey(member), field) if number == Some(*member) => field,
                UndoEntry::LastOfMember(MemberKey(gone), member, field) if member.id() == id => {
                    number = Some(*gone);
                    field
                }
                _ => continue,
            };
            match field {
                MemberField::Metadata(former) => metadata = former.as_deref(),
                MemberField::AssignmentState(former) => held = former.as_ref(),
                MemberField::Target(_) => {}
            }
        }
        let epoch = held.map_or(NOTHING_OWNED.epoch, |held| held.assignment.epoch);
        let is_classic = metadata.is_some_and(|metadata| metadata.classic.is_some());
        (metadata.is_some() || held.is_some()).then_some((epoch, is_classic))
    }

    fn change_member(
        &mut self,
        id: &str,
        change: impl FnOnce(&Member) -> MemberField,
    ) -> Option<UndoEntry> {
        let Some(number) = self.members.find(id) else {
            let member = Member::new(id);
            let field = change(&member);
            if field.is_none() {
                return None;
            }
            self.member_bytes += member_bytes(id);
            let number = self.members.find_or_insert(id, || member);
            self.exchange(number, field);
            return Some(UndoEntry::NoMember(MemberKey(number)));
        };
        let field = change(self.members.get(number)?);
        let former = self.exchange(number, field)?;
        let is_left =
            self.members.get(number).is_some_and(|it| it.is_member() || it.target.is_some());
        if is_left {
            return Some(UndoEntry::Member(MemberKey(number), former));
        }
        let member = self.members.remove(number)?;
        self.member_bytes -= member_bytes(id);
        Some(UndoEntry::LastOfMember(MemberKey(number), Box::new(member), former))
    }

    /// Replaces a field of a member, updates the indexes, and returns the former value.
    fn exchange(&mut self, number: u32, field: MemberField) -> Option<MemberField> {
        let member = self.members.get_mut(number)?;
        let before = member.counts();
        let former = match field {
            MemberField::Target(target) => {
                let partitions = target.as_deref().unwrap_or_default().len();
                self.index.target_changed(member.target().len(), partitions);
                return Some(MemberField::Target(core::mem::replace(&mut member.target, target)));
            }
            MemberField::Metadata(metadata) => {
                let has_metadata = core::mem::replace(&mut member.has_metadata, metadata.is_some());
                let metadata = metadata.map_or_else(MemberMetadata::new, |metadata| *metadata);
                let former = core::mem::replace(&mut member.metadata, metadata);
                self.index.metadata_changed(number, &former, &member.metadata);
                MemberField::Metadata(has_metadata.then(|| Box::new(former)))
            }
            MemberField::AssignmentState(held) => {
                let former = core::mem::replace(&mut member.held, held);
                let owned = former.as_ref().map_or(&NOTHING_OWNED, |held| &held.assignment);
                self.index.assignment_changed(owned, member.assignment());
                MemberField::AssignmentState(former)
            }
        };
        self.recount_member(number, before);
        Some(former)
    }

    /// Whether it is a member, and how far it has come.
    fn recount_member(&mut self, number: u32, before: MemberCounts) {
        let Some(member) = self.members.get(number) else { return };
        let now = member.counts();
        if before.reconciled != now.reconciled {
            if let Some(epoch) = before.reconciled {
                self.reconciled.remove(&epoch);
            }
            if let Some(epoch) = now.reconciled {
                self.reconciled.add(epoch);
            }
        }
        self.away += usize::from(now.is_away);
        self.away -= usize::from(before.is_away);
        if before.is_member == now.is_member {
            return;
        }
        let id_of = |number: u32| self.members.get(number).map_or("", Member::id);
        let place = self.order.partition_point(|&other| id_of(other) < member.id());
        if now.is_member {
            self.order.insert(place, number);
        } else if place < self.order.len() {
            self.order.remove(place);
        }
    }
}
