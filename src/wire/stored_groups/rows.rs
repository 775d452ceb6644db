//! The format of the rows, which [the module](super#the-rows) promises.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::StoredGroupsError;
use crate::codec::check_string_len;
use crate::group::GroupWrite;
use crate::group::offsets::OffsetToCommit;
use crate::group_record::{GroupRecord, OffsetCommitKey, OffsetCommitValue};
use crate::metadata::{ClusterImage, MetadataImage as _};
use crate::time::Timestamp;

/// The new row of each key, or `None` to delete the key.
pub(super) type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// A key and a value. A tombstone has no value.
type Record<'a> = (&'a [u8], Option<&'a [u8]>);

/// No key of a record begins with this byte, since the types of records are not negative.
const RESERVED: u8 = 0xff;
pub(super) const MARKER_KEY: &[u8] = &[RESERVED, 0xff];
// These begin as all rows do, so that a host that knows no marker row skips them.
const IMPORTING_MARKER: &[u8] = b"\0\0\0\0\0\0\0\0\0";
const READY_MARKER: &[u8] = b"\0\0\0\0\0\0\0\0\x01";

/// What a table holds. It never goes back to an earlier variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TableState {
    New,
    /// A table without the marker row, as early versions of the example `stored_groups` wrote it.
    Unmarked,
    Importing,
    Ready,
}

/// Adds the marker of an import that has more parts, or else that of a table that is ready.
pub(super) fn mark(changes: &mut Changes, is_importing: bool) {
    let marker = if is_importing { IMPORTING_MARKER } else { READY_MARKER };
    changes.insert(MARKER_KEY.into(), Some(marker.into()));
}

pub(super) fn encode(write: &GroupWrite) -> Changes {
    let mut changes = Changes::new();
    let mut previous = None;
    for record @ (key, value) in write.records() {
        // Without its tombstone, a downgraded group loads as stable and never ends its rebalance.
        let tombstone = previous.filter(|&it| is_downgrade(it, record)).map_or(&[][..], |it| it.0);
        changes.insert(key.to_vec(), value.map(|value| row(tombstone, value)));
        previous = Some(record);
    }
    changes
}

fn row(tombstone: &[u8], value: &[u8]) -> Vec<u8> {
    [&(tombstone.len() as u64).to_be_bytes(), tombstone, value].concat()
}

/// Whether these adjacent records of one write turn a consumer group into a classic group.
fn is_downgrade(first: Record<'_>, second: Record<'_>) -> bool {
    use GroupRecord::{ConsumerGroupMetadata, GroupMetadata};
    // Values can be large, and the keys suffice.
    match (GroupRecord::decode(first.0, None), GroupRecord::decode(second.0, None)) {
        (
            Ok(ConsumerGroupMetadata { group_id: deleted, .. }),
            Ok(GroupMetadata { group_id, .. }),
        ) => deleted == group_id && first.1.is_none() && second.1.is_some(),
        _ => false,
    }
}

/// The state of a table, and its records in the order of their replay.
pub(super) fn decode<'a>(
    rows: impl Iterator<Item = (&'a [u8], &'a [u8])>,
) -> Result<(TableState, Vec<Record<'a>>), StoredGroupsError> {
    let (mut state, mut records) = (TableState::New, Vec::new());
    for (key, row) in rows {
        state = state.max(match (key, row) {
            (MARKER_KEY, IMPORTING_MARKER) => TableState::Importing,
            (MARKER_KEY, READY_MARKER) => TableState::Ready,
            ([RESERVED, ..], _) => return Err(StoredGroupsError::ReservedRow { key: key.into() }),
            _ => {
                let damaged = || StoredGroupsError::DamagedRow { key: key.into() };
                let (tombstone, value) = split_row(row).ok_or_else(damaged)?;
                records.extend((!tombstone.is_empty()).then_some((tombstone, None)));
                records.push((key, Some(value)));
                TableState::Unmarked
            }
        });
    }
    Ok((state, records))
}

fn split_row(row: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = row.split_first_chunk()?;
    rest.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)
}

/// The name of the topic, if this is an offset that was committed for another topic of that name.
pub(super) fn replaced_topic<'a>(
    (key, value): Record<'a>,
    image: &ClusterImage,
) -> Option<&'a str> {
    let Ok(GroupRecord::OffsetCommit { key, value: Some(value) }) = GroupRecord::decode(key, value)
    else {
        return None;
    };
    let name = key.topic.as_str().filter(|_| !value.topic_id.is_zero())?;
    (image.topic_by_name(name)?.id() != value.topic_id).then_some(name)
}

/// The key and the row of an offset. `None` if the image lacks its partition, or a string is too long.
pub(super) fn encode_offset(
    group_id: &str,
    committed: OffsetToCommit<'_>,
    image: &ClusterImage,
    commit_time: Timestamp,
) -> Option<(Vec<u8>, Vec<u8>)> {
    let OffsetToCommit { topic, topic_id, partition, offset, leader_epoch, metadata } = committed;
    let view = image.topic_by_name(topic).filter(|it| topic_id.is_zero() || it.id() == topic_id)?;
    view.replicas(partition)?;
    // The record could hold more, but `OffsetFetch` up to version 5 cannot, and Java rejects it.
    check_string_len(metadata.as_bytes(), "metadata").ok()?;
    let (metadata, topic_id, expire_time) = (metadata.into(), view.id(), None);
    let value =
        OffsetCommitValue { offset, leader_epoch, metadata, commit_time, expire_time, topic_id };
    let key = OffsetCommitKey { group_id: group_id.into(), topic: topic.into(), partition };
    let record = GroupRecord::OffsetCommit { key, value: Some(value) };
    let (mut key, mut value) = (Vec::new(), Vec::new());
    record.encode_key(&mut key).and_then(|()| record.encode_value(&mut value)).ok()?;
    Some((key, row(&[], &value)))
}
