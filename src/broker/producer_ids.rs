//! The producer ids of a broker without a controller, and the detection of an id that was issued
//! twice.

use alloc::collections::BTreeSet;

use super::log::PartitionLog;
use crate::codec::{BatchHeader, TimestampType};
use crate::error_code::ErrorCode;
use crate::events::error;
use crate::producer::{CachedBatch, ProducerIdBlock};

/// Issues the producer ids of a single broker, none of them twice, also across restarts. A member
/// of a cluster uses [`ProducerIds`](crate::producer::ProducerIds) instead. So does a host whose
/// storage is asynchronous, since [`take`](Self::take) waits for its `store`.
///
/// If an id is issued twice, the first batch of its second producer looks like a retry: it is
/// acknowledged and lost. So an id is issued only after the host has stored a number above it.
///
/// ```
/// use kafka_coordination::broker::LocalProducerIds;
///
/// let (mut disk, logs) = (0, []);
/// let mut first_id_after_a_restart = || {
///     let mut ids = LocalProducerIds::recover(disk, &logs);
///     ids.take(|block_end| {
///         disk = block_end;
///         Ok(())
///     })
/// };
/// assert_eq!(first_id_after_a_restart(), Ok(0));
/// assert_eq!(first_id_after_a_restart(), Ok(1_000));
/// ```
#[derive(Debug)]
#[doc(alias = "ProducerIdManager")]
pub struct LocalProducerIds {
    next_id: i64,
    /// The number that the host has stored. All issued ids are below it.
    block_end: i64,
    /// The ids from `next_id` on that the recovered logs have. Normally empty.
    in_use: BTreeSet<i64>,
}

impl LocalProducerIds {
    /// Continues at `block_end`, the last number that [`take`](Self::take) has stored, or 0 for a
    /// new broker. `logs` are all logs of the broker, after their recovery. O(producers).
    ///
    /// If a log has a producer id that was not issued according to `block_end`, then that number
    /// was lost, or a client has made up its id. This logs an error, and such ids are never issued.
    pub fn recover<'a>(block_end: i64, logs: impl IntoIterator<Item = &'a PartitionLog>) -> Self {
        let block_end = block_end.max(0);
        let ids = logs.into_iter().flat_map(|log| log.producers().producers().map(|(id, _)| id));
        let mut in_use = BTreeSet::new();
        in_use.extend(ids.filter(|&id| id >= block_end));
        if let Some(producer_id) = in_use.last() {
            error!(producer_id, block_end, "a log has a producer id beyond the stored block");
        }
        Self { next_id: block_end, block_end, in_use }
    }

    /// Returns the next producer id. Once in 1,000 ids it calls `store`, which must durably store
    /// the number for [`recover`](Self::recover) before it returns `Ok`. Amortized O(1).
    ///
    /// # Errors
    /// The error of `store`, or `UNKNOWN_SERVER_ERROR` if no ids are left. No id is issued.
    pub fn take(
        &mut self,
        store: impl FnOnce(i64) -> Result<(), ErrorCode>,
    ) -> Result<i64, ErrorCode> {
        while self.in_use.remove(&self.next_id) {
            self.next_id = self.next_id.saturating_add(1);
        }
        let id = self.next_id;
        if id >= self.block_end {
            let block = ProducerIdBlock::new(id, ProducerIdBlock::LENGTH);
            let block_end = block.map_err(|_| ErrorCode::UnknownServerError)?.end();
            store(block_end)?;
            self.block_end = block_end;
        }
        self.next_id += 1;
        Ok(id)
    }
}

impl PartitionLog {
    /// Logs an error, once, if a duplicate looks like the first batch of another producer: it has
    /// other timestamps than its `original`, which this log has recovered or replicated.
    ///
    /// The batch still counts as a duplicate, since some clients take new timestamps for a retry.
    pub(super) fn check_duplicate(&mut self, header: &BatchHeader, original: &CachedBatch) {
        // A snapshot has the timestamp of a transaction's marker in place of its last batch's.
        let is_comparable =
            header.timestamp_type == TimestampType::CreateTime && !header.is_transactional;
        if is_comparable
            && header.base_sequence == 0
            && header.max_timestamp != original.timestamp
            && original.last_offset < self.replayed_end_offset
            && !core::mem::replace(&mut self.logged.reused_producer_id, true)
        {
            error!(
                topic = %self.partition().topic,
                partition = self.partition().partition,
                producer_id = header.producer_id,
                "a duplicate differs from its original: its producer id may have been issued twice"
            );
        }
    }
}
