//! Replaying the batches of a log into its producer state.

use crate::producer::rules::batch::{Content, Origin, ProducerBatch};
use crate::producer::rules::entry::CompletedTransaction;
use crate::producer::rules::judge::ProducerAppendError;
use crate::producer::state::states::ProducerStates;
use crate::time::Timestamp;

/// The `replayed_time` after a stored batch with this timestamp.
pub(super) fn time_after(before: Timestamp, timestamp: Timestamp, now: Timestamp) -> Timestamp {
    // A timestamp in the future is no append time, and would keep all later producers alive.
    if timestamp <= now { before.max(timestamp) } else { before }
}

/// Replay.
impl ProducerStates {
    /// Applies a batch that the log already has. O(1), and O(log n) in the ongoing transactions for
    /// a marker.
    ///
    /// A state that lacks the log's batches stores their retries a second time. So after each
    /// [rebuild](Self::rebuild), replay the batches in order, from the one that contains the offset
    /// that it has returned. Then pass the log end offset to
    /// [`set_map_end_offset`](Self::set_map_end_offset).
    ///
    /// Each replayed transaction takes memory until the high watermark passes its marker. So a host
    /// with transactions calls [`on_high_watermark`](Self::on_high_watermark) after each batch, with
    /// the high watermark that it has stored.
    ///
    /// `now` is the current time, not that of the batch. With
    /// [`ExpiryTime::Append`](crate::producer::ExpiryTime::Append), the producer is kept for at least an hour
    /// from `now` on, or half of the expiration if that is less, however old its records are. A log
    /// is in the order of its appends, so the batch also counts as at least as young as each batch
    /// before it.
    ///
    /// If the batch ends a transaction, the result is that of
    /// [`next_completed`](Self::next_completed), for a host that rebuilds its transaction index.
    /// The transaction is already confirmed.
    ///
    /// ```
    /// use kafka_coordination::Timestamp;
    /// use kafka_coordination::producer::{Content, ProducerBatch, ProducerConfig, ProducerStates};
    ///
    /// // `RecordBatch::producer_batch` reads this from the bytes of a stored batch.
    /// let max_timestamp = Timestamp::from_millis(1_000);
    /// let log = [ProducerBatch {
    ///     producer_id: 7,
    ///     producer_epoch: 0,
    ///     base_offset: 0,
    ///     last_offset: 9,
    ///     content: Content::Data { base_sequence: 0, max_timestamp, is_transactional: false },
    ///     position: None,
    /// }];
    ///
    /// let now = Timestamp::from_millis(1_700_000_000_000);
    /// let mut states = ProducerStates::new(ProducerConfig::default());
    /// assert_eq!(states.rebuild(None, 0..10, |_| None, now)?, 0);
    /// for batch in &log {
    ///     states.replay(batch, now)?;
    /// }
    /// states.set_map_end_offset(10);
    ///
    /// // The producer of these old records has not expired, so its retry will be detected.
    /// assert_eq!(states.expire(now), 0);
    /// assert_eq!(states.producer(7).map(|it| it.window().last_sequence()), Some(9));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`ProducerAppendError`], if the batch is malformed. The error is
    /// [`Offsets`](ProducerAppendError::Offsets) if the batch overlaps one that the state has seen,
    /// or ends below the map end offset. Nothing changed.
    pub fn replay(
        &mut self,
        batch: &ProducerBatch,
        now: Timestamp,
    ) -> Result<Option<(CompletedTransaction, i64)>, ProducerAppendError> {
        let &ProducerBatch { base_offset, last_offset, content, .. } = batch;
        // The state may have batches that a truncation has removed. It would acknowledge their
        // retries without storing them. But the batch that contains the log start offset begins
        // below the map end offset, and may open a transaction.
        let end_offset = self.pending_map_end_offset;
        if last_offset < end_offset || base_offset < self.seen_end_offset.min(end_offset) {
            return Err(ProducerAppendError::Offsets { base_offset, last_offset });
        }
        let timestamp = match content {
            Content::Data { max_timestamp, .. } | Content::EmptiedMarker { max_timestamp } => {
                max_timestamp
            }
            Content::Marker(marker) => marker.timestamp,
        };
        let appended_at = self.config.estimate_append_time(timestamp.max(self.replayed_time), now);
        let mut append = self.append(Origin::Replication);
        let _never_a_duplicate = append.push(batch)?;
        append.commit(appended_at);
        self.replayed_time = time_after(self.replayed_time, timestamp, now);
        let completed = self.next_completed();
        self.confirm_completed();
        Ok(completed)
    }
}
