//! What tests compare and hosts need not see.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::pages::Slot;
use super::store::{Key, OffsetStore};
use crate::group_record::{OffsetCommitKey, OffsetCommitValue, Text};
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
            let detail = self.offset_metadata.get(slot.detail);
            let expires = detail.and_then(|detail| detail.expires);
            let value = OffsetCommitValue {
                offset: slot.offset,
                leader_epoch: Some(slot.leader_epoch).filter(|&epoch| epoch != -1),
                metadata: Text::from(detail.map_or(&[][..], |detail| &*detail.metadata)),
                commit_time: Timestamp::from_millis(slot.commit_time),
                expire_time: expires,
                topic_id: detail.map(|detail| detail.topic_id).unwrap_or_default(),
            };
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
                expires,
            }
        };
        let mut groups: Vec<Box<str>> =
            self.known().map(|group_id| group_id.to_str_lossy().into()).collect();
        groups.sort_unstable();
        let mut committed: Vec<InspectedOffset> = { self.groups.numbered() }
            .flat_map(|(group, it)| it.pages.iter().map(move |(topic, slot)| (group, topic, slot)))
            .filter(|(_, _, slot)| !slot.is_gone())
            .map(|(group, topic, slot)| {
                shown(Key { group, topic, partition: slot.partition }, slot)
            })
            .collect();
        committed.sort_unstable();
        let mut staged: Vec<(i64, InspectedOffset)> =
            self.pending.iter().map(|(&(id, key), slot)| (id, shown(key, slot))).collect();
        staged.sort_unstable();
        InspectOffsets { groups, committed, staged }
    }
}
