//! Groups of share and streams consumers. This coordinator does not serve them; their ids stay taken.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use super::{Group, GroupCoordinator, Kind};
use crate::codec::Reader;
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

    /// The kind whose member has a record with a key of this type.
    const fn of_member_key(key_type: i16) -> Option<Self> {
        match key_type {
            10 => Some(Self::Share),
            19 => Some(Self::Streams),
            _ => None,
        }
    }
}

/// A group that this coordinator does not serve.
#[derive(Clone, Debug)]
pub(in crate::group) struct ForeignGroup {
    pub(in crate::group) kind: ForeignKind,
    /// The ids of its members.
    members: BTreeSet<Box<[u8]>>,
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
                let group = ForeignGroup { kind, members: BTreeSet::new() };
                self.put_group(id, Kind::Foreign(group));
            }
            _ => {}
        }
    }

    /// Takes up the record of a member of such a group, or that it is gone.
    ///
    /// # Errors
    /// The `error` of the record, if it is not that of a member.
    pub(super) fn replay_foreign_member(
        &mut self,
        key: &[u8],
        is_present: bool,
        error: GroupRecordError,
    ) -> Result<(), GroupRecordError> {
        let mut reader = Reader::new(key);
        let key_type = reader.int16("type")?;
        let Some(kind) = ForeignKind::of_member_key(key_type) else {
            // Tombstones that the end of a group leaves.
            let is_own = !is_present && STREAMS_KEYS.contains(&key_type);
            return if is_own { Ok(()) } else { Err(error) };
        };
        let id = Text::read(&mut reader, false, "group id")?;
        let member = Text::read(&mut reader, false, "member id")?.as_bytes();
        let id = id.as_str().ok_or(GroupRecordError::Text)?;
        if is_present {
            self.replay_foreign(id, kind, true);
        }
        let number = self.groups.find(id).filter(|&number| self.is_foreign(number, kind));
        let group = number.and_then(|number| self.groups.get_mut(number));
        if let Some(Group { kind: Kind::Foreign(group), .. }) = group {
            if is_present {
                group.members.insert(member.into());
            } else {
                group.members.remove(member);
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
