//! Upper estimates of heap memory, for the statistics and limits of groups and offsets.

pub(super) use crate::heap::*;

/// The extra bytes that a long group id adds to one record key. Deleting or converting a group
/// builds the records of all its offsets or members at once, so the memory limit has to cover their
/// keys.
///
/// Deviation: Kafka does not limit this memory.
pub(super) const fn long_key_bytes(group_id: &[u8]) -> usize {
    group_id.len().saturating_sub(64)
}
