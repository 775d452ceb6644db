//! Share groups, and streams groups while they are off. They are not served, but their ids stay
//! taken.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use super::GroupCoordinator;
use super::table::Kind;
use crate::codec::Reader;
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::GroupKey;
use crate::group_record::{GroupRecordError, Text};

/// What kind of group it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnsupportedType {
    Share,
    Streams,
}

impl UnsupportedType {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// The type of group that has records with this key type, other than the record of the group
    /// itself, and what they describe.
    const fn of_key(key_type: i16) -> Option<(Self, Subject)> {
        match key_type {
            10 => Some((Self::Share, Subject::Member)),
            9 | 12 | 15 => Some((Self::Share, Subject::Group)),
            13 | 14 => Some((Self::Share, Subject::Assignment)),
            19 => Some((Self::Streams, Subject::Member)),
            18 | 20 | 23 => Some((Self::Streams, Subject::Group)),
            21 | 22 => Some((Self::Streams, Subject::Assignment)),
            _ => None,
        }
    }
}

/// What a record describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    /// The topology, partitions or assignment epoch of a group. The key has no member id.
    Group,
    /// A member's metadata.
    Member,
    /// A member's target or current assignment.
    Assignment,
}

/// A group that this coordinator does not serve.
#[derive(Clone, Debug)]
pub(super) struct UnsupportedGroup {
    pub(super) kind: UnsupportedType,
    /// The ids of its members.
    members: BTreeSet<Box<[u8]>>,
    /// The memory of those ids.
    id_bytes: usize,
}

impl HeapSize for UnsupportedGroup {
    fn heap_size(&self) -> usize {
        heap::tree::<Box<[u8]>>(self.members.len()) + self.id_bytes
    }
}

impl UnsupportedGroup {
    pub(super) const fn is_share(&self) -> bool {
        matches!(self.kind, UnsupportedType::Share)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Its state, as far as the coordinator can tell: nothing is assigned to the members of a
    /// streams group.
    pub(super) fn state(&self) -> &'static str {
        match self.kind {
            _ if self.is_empty() => "Empty",
            UnsupportedType::Share => "Stable",
            UnsupportedType::Streams => "NotReady",
        }
    }
}

impl GroupCoordinator {
    /// Replays the record of a group of this kind, or that it is gone.
    pub(super) fn replay_unsupported(&mut self, id: &str, kind: UnsupportedType, is_present: bool) {
        let found = self.groups.key(id);
        match found.filter(|&key| self.unsupported(key, kind).is_some()) {
            Some(key) if !is_present => _ = self.remove_group(key),
            None if is_present => {
                let group = UnsupportedGroup { kind, members: BTreeSet::new(), id_bytes: 0 };
                self.put_group(found, id, Kind::Unsupported(group));
            }
            _ => {}
        }
    }

    /// Replays any other record of such a group. Only its key is read.
    ///
    /// # Errors
    /// The `error` of the record, if its key type is unknown.
    pub(super) fn replay_unsupported_record(
        &mut self,
        key: &[u8],
        is_present: bool,
        error: GroupRecordError,
    ) -> Result<(), GroupRecordError> {
        let mut reader = Reader::new(key);
        let key_type = reader.int16("type")?;
        let is_unsupported = |kind| kind == UnsupportedType::Share || self.config.streams.is_none();
        let found = UnsupportedType::of_key(key_type).filter(|&(kind, _)| is_unsupported(kind));
        let (kind, subject) = found.ok_or(error)?;
        let id = Text::read(&mut reader, false, "group id")?;
        let has_member = subject != Subject::Group;
        let member = has_member.then(|| Text::read(&mut reader, false, "member id")).transpose()?;
        if let bytes @ 1.. = reader.len() {
            return Err(GroupRecordError::Trailing { bytes });
        }
        let id = id.as_str().ok_or(GroupRecordError::Text)?;
        if is_present {
            self.replay_unsupported(id, kind, true);
        }
        if let Some(group) = self.groups.key(id).and_then(|key| self.unsupported(key, kind))
            && let Some(member) = member.filter(|_| subject == Subject::Member)
        {
            let member = member.as_bytes();
            if is_present && group.members.insert(member.into()) {
                group.id_bytes += heap::allocation(member.len());
            } else if !is_present && group.members.remove(member) {
                group.id_bytes -= heap::allocation(member.len());
            }
        }
        Ok(())
    }

    fn unsupported(
        &mut self,
        key: GroupKey,
        kind: UnsupportedType,
    ) -> Option<&mut UnsupportedGroup> {
        let Kind::Unsupported(group) = &mut self.groups.get_mut(key)?.kind else { return None };
        (group.kind == kind).then_some(group)
    }
}
