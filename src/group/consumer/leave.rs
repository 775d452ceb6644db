//! Removing members of a consumer group, and the group itself.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::group::{Consumer, ConsumerGroup, ConsumerGroupMut, ConsumerRecord};
use crate::group::modern::{Change, ModernError, Removal};
use crate::group::runtime::{MemberKey, Records, RecordsSize};

impl ConsumerGroup {
    /// Adds the tombstones of all records of the group, without applying them: the caller removes
    /// or replaces the group as a whole.
    pub(in crate::group) fn put_tombstones(&self, id: &str, records: &mut Records) {
        let members = || self.members().map(|(_, member)| member.id());
        let resolved = self.regex_entries().filter(|(_, regex)| regex.resolution.is_some());
        { members().map(|member| Change::<Consumer>::Assignment(member, None)) }
            .chain(members().map(|member| Change::Target(member, None)))
            .chain([Change::Assigned(None)])
            .chain(members().map(|member| Change::Metadata(member, None)))
            .chain(
                resolved.map(|(regex, _)| Change::Group(ConsumerRecord::Regex(regex.into(), None))),
            )
            .chain([
                Change::Group(ConsumerRecord::Legacy(false)),
                Change::Group(ConsumerRecord::Epoch(None)),
            ])
            .for_each(|tombstone| tombstone.put(id, records));
    }
}

impl ConsumerGroupMut<'_> {
    /// Divides members into parts whose removal fits into a batch.
    pub(in crate::group) fn split_removal<'m>(
        &self,
        members: &'m [MemberKey],
    ) -> Vec<&'m [MemberKey]> {
        let record = |bytes| RecordsSize::record(32 + self.id.len() + bytes);
        let epochs = record(0).plus(record(0));
        let (mut parts, mut rest, mut taken, mut size) = (Vec::new(), members, 0, epochs);
        for &key in members {
            let tombstones = self.group.member(key).map_or_else(RecordsSize::default, |member| {
                let own = record(member.id().len());
                let regex = member.metadata().regex().map(|regex| record(regex.len()));
                own.plus(own).plus(own).plus(regex.unwrap_or_default())
            });
            if taken > 0 && !self.journal.fits_batch(size.plus(tombstones)) {
                let (part, later) = rest.split_at(taken);
                parts.push(part);
                (rest, taken, size) = (later, 0, epochs);
            }
            (taken, size) = (taken + 1, size.plus(tombstones));
        }
        parts.push(rest);
        parts
    }

    /// Frees the members' partitions, and bumps the group epoch even if they subscribed to nothing.
    pub(in crate::group) fn remove_consumers(
        &mut self,
        members: &[MemberKey],
        removal: Removal,
    ) -> Result<(), ModernError> {
        let regexes = members.iter().filter_map(|&key| self.group.member(key)?.metadata().regex());
        let regexes: BTreeSet<Box<str>> = regexes.map(Box::from).collect();
        self.remove_members(members, |group| {
            group.delete_unused_regexes(regexes);
            group.bump(Some(removal.reason())).map(drop)
        })
    }
}
