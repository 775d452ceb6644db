//! Groups of share and streams consumers. This coordinator does not serve them; their ids stay taken.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use super::{Group, GroupCoordinator, Kind};
use crate::codec::Reader;
use crate::group::heap::{self, HeapSize};
use crate::group_record::{GroupRecordError, Text};

/// What kind of group it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum ForeignKind {
    Share,
    Streams,
}

impl ForeignKind {
    pub(in crate::group) const fn name(self) -> &'static str {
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
pub(in crate::group) struct ForeignGroup {
    pub(in crate::group) kind: ForeignKind,
    /// The ids of its members.
    members: BTreeSet<Box<[u8]>>,
    /// The memory of those ids.
    id_bytes: usize,
}

impl HeapSize for ForeignGroup {
    fn heap_size(&self) -> usize {
        heap::tree::<Box<[u8]>>(self.members.len()) + self.id_bytes
    }
}

impl ForeignGroup {
    pub(in crate::group) const fn is_share(&self) -> bool {
        matches!(self.kind, ForeignKind::Share)
    }

    pub(in crate::group) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Its state, as far as the coordinator can tell: nobody assigns anything to the members of a streams group.
    pub(in crate::group) fn state(&self) -> &'static str {
        match self.kind {
            _ if self.is_empty() => "Empty",
            ForeignKind::Share => "Stable",
            ForeignKind::Streams => "NotReady",
        }
    }
}

/// The keys of the records of a streams group without members, in the order in which their tombstones are written.
const STREAMS_KEYS: [i16; 3] = [20, 17, 23];

impl GroupCoordinator {
    /// Takes up the record of a group of this kind, or that it is gone.
    pub(super) fn replay_foreign(&mut self, id: &str, kind: ForeignKind, is_present: bool) {
        let found = self.groups.find(id);
        let is_it = found.is_some_and(|number| self.is_foreign(number, kind));
        match found {
            Some(number) if !is_present && is_it => _ = self.remove_group(number),
            _ if is_present && !is_it => {
                let group = ForeignGroup { kind, members: BTreeSet::new(), id_bytes: 0 };
                self.put_group(id, Kind::Foreign(group));
            }
            _ => {}
        }
    }

    /// Replays any other record of such a group. Only its key is read.
    ///
    /// # Errors
    /// The `error` of the record, if its key type is unknown.
    pub(super) fn replay_foreign_record(
        &mut self,
        key: &[u8],
        is_present: bool,
        error: GroupRecordError,
    ) -> Result<(), GroupRecordError> {
        let mut reader = Reader::new(key);
        let key_type = reader.int16("type")?;
        let (kind, subject) = ForeignKind::of_key(key_type).ok_or(error)?;
        let id = Text::read(&mut reader, false, "group id")?;
        let has_member = subject != Subject::Group;
        let member = has_member.then(|| Text::read(&mut reader, false, "member id")).transpose()?;
        if let bytes @ 1.. = reader.len() {
            return Err(GroupRecordError::Trailing { bytes });
        }
        let id = id.as_str().ok_or(GroupRecordError::Text)?;
        if is_present {
            self.replay_foreign(id, kind, true);
        }
        let number = self.groups.find(id).filter(|&number| self.is_foreign(number, kind));
        let group = number.and_then(|number| self.groups.get_mut(number));
        if let Some(Group { kind: Kind::Foreign(group), .. }) = group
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

    fn is_foreign(&self, number: u32, kind: ForeignKind) -> bool {
        let group = self.groups.get(number);
        matches!(group, Some(Group { kind: Kind::Foreign(group), .. }) if group.kind == kind)
    }

    /// Writes that a streams group without members is gone.
    pub(super) fn put_streams_tombstones(&mut self, id: &str) {
        for key_type in STREAMS_KEYS {
            self.journal.records().put_tombstone(|key| {
                key.extend_from_slice(&key_type.to_be_bytes());
                // Such an id was read from a key.
                let length = i16::try_from(id.len()).unwrap_or(i16::MAX);
                key.extend_from_slice(&length.to_be_bytes());
                key.extend_from_slice(id.as_bytes());
            });
        }
    }
}
