//! What tests compare and hosts need not see.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::pages::Slot;
use super::store::{Key, OffsetStore};
use crate::group_record::OffsetCommitKey;
use crate::sort::sort;
use crate::time::Timestamp;

/// All offsets of a partition of `__consumer_offsets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released as exhaustive")]
pub struct InspectOffsets {
    /// The groups that exist according to their offsets, in order.
    pub groups: Vec<Box<str>>,
    /// The committed offsets, by group, topic and partition.
    pub committed: Vec<InspectedOffset>,
    /// The pending ones with their producers.
    pub staged: Vec<(i64, InspectedOffset)>,
}

/// A committed or pending offset.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "released as exhaustive")]
pub struct InspectedOffset {
    /// The group's id.
    pub group_id: Box<str>,
    /// The topic's name.
    pub topic: Box<str>,
    /// The partition's index.
    pub partition: i32,
    /// Grows from record to record.
    pub sequence: u64,
    /// The bytes of the value, as version 4 has them.
    pub value: Vec<u8>,
    /// When it expires on its own.
    pub expires: Option<Timestamp>,
}

impl OffsetStore {
    pub(in crate::group) fn inspect(&self) -> InspectOffsets {
        let shown = |key: Key, slot: &Slot| {
            let value = self.value(slot);
            let mut bytes = Vec::new();
            // Version 4 has room for any metadata.
            value.encode(4, &mut bytes).unwrap_or_default();
            let OffsetCommitKey { group_id, topic, partition } = self.named(key);
            InspectedOffset {
                group_id: group_id.to_str_lossy().into(),
                topic: topic.to_str_lossy().into(),
                partition,
                sequence: slot.sequence,
                value: bytes,
                expires: value.expire_time,
            }
        };
        let slots = self.groups.numbered().flat_map(|(group, _)| self.slots(group, None));
        let committed = slots.filter(|(_, slot)| !slot.is_gone());
        let mut all = InspectOffsets {
            groups: self.known().map(|group_id| group_id.to_str_lossy().into()).collect(),
            committed: committed.map(|(key, slot)| shown(key, slot)).collect(),
            staged: self.pending.iter().map(|(&(id, key), slot)| (id, shown(key, slot))).collect(),
        };
        sort(&mut all.groups);
        sort(&mut all.committed);
        sort(&mut all.staged);
        all
    }
}
