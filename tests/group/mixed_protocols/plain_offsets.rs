//! A plain model of the offsets of all groups: a map, and a copy of it for each change.

use kafka_coordination::RequestId;
use std::collections::BTreeMap;

/// Identifies a committed offset, or the pending offset of the only transactional producer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OffsetKey {
    pub(crate) group_id: Box<str>,
    pub(crate) topic: Box<str>,
    pub(crate) partition: i32,
    pub(crate) is_pending: bool,
}

/// Each commit has a higher offset than all earlier ones.
pub(crate) type OffsetMap = BTreeMap<OffsetKey, i64>;

#[derive(Clone, Debug)]
struct Change {
    request: RequestId,
    /// The log end offset after the records of this change.
    log_end: usize,
    offsets: OffsetMap,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PlainOffsets(Vec<Change>);

impl PlainOffsets {
    /// The offsets in the log up to `log_end`.
    pub(crate) fn at(&self, log_end: usize) -> OffsetMap {
        let last = self.0.iter().rfind(|change| change.log_end <= log_end);
        last.map(|change| change.offsets.clone()).unwrap_or_default()
    }

    /// The offsets after all changes.
    pub(crate) fn latest(&self) -> OffsetMap {
        self.at(usize::MAX)
    }

    pub(crate) fn push(&mut self, request: RequestId, log_end: usize, offsets: OffsetMap) {
        self.0.push(Change { request, log_end, offsets });
    }

    /// Drops the changes that a log with this end offset lacks.
    pub(crate) fn truncate(&mut self, log_end: usize) {
        self.0.retain(|change| change.log_end <= log_end);
    }

    pub(crate) fn is_committed(&self, request: RequestId, high_watermark: usize) -> bool {
        self.0.iter().any(|change| change.request == request && change.log_end <= high_watermark)
    }

    /// The offsets after the transaction has ended. The later of two commits wins.
    pub(crate) fn after_marker(&self, is_committed: bool) -> OffsetMap {
        let mut offsets = OffsetMap::new();
        for (key, offset) in self.latest() {
            if is_committed || !key.is_pending {
                let latest = offsets.entry(OffsetKey { is_pending: false, ..key }).or_default();
                *latest = offset.max(*latest);
            }
        }
        offsets
    }
}
