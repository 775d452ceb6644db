//! Warnings about calls that the host has left out: see [the module](crate::producer::ProducerStates#mistakes-of-a-host).

use core::sync::atomic::{AtomicBool, Ordering};

use super::config::ExpiryTime;
use super::states::ProducerStates;
use crate::events::warn;
use crate::producer::rules::batch::ProducerBatch;
use crate::producer::rules::judge::ProducerVerdict;
use crate::time::Timestamp;

/// How long a host may take to write a completed transaction to its transaction index.
const CONFIRMATION_TIMEOUT_MS: i64 = 60_000;

/// A flag that `push` and queries can set, though they take `&self`. No result depends on it.
#[derive(Debug, Default)]
struct Flag(AtomicBool);

impl Flag {
    /// Sets the flag, and returns whether it was clear. Some targets have no atomic swap, and a
    /// race only repeats a warning.
    fn set(&self) -> bool {
        let was_clear = !self.0.load(Ordering::Relaxed);
        self.0.store(true, Ordering::Relaxed);
        was_clear
    }
}

/// What the host has done so far, and the warnings that were logged. Each is logged once.
#[derive(Debug, Default)]
pub(super) struct Mistakes {
    /// Whether the state has all producers of the log, even if its map end offset is 0.
    is_restored: bool,
    /// Whether the host has committed a client's append, so that it pushes real offsets. A host
    /// with provisional offsets commits as a follower.
    pub(super) has_real_offsets: bool,
    pub(super) has_high_watermark: bool,
    /// Whether a client's batch was pushed while the state covered nothing.
    has_first_push: Flag,
    /// The marker offset of the oldest unconfirmed transaction, and when it was first seen.
    unconfirmed_since: Option<(i64, Timestamp)>,
    warned_of_coverage: Flag,
    warned_of_truncation: Flag,
    warned_of_end_offset: Flag,
    warned_of_last_batch: Flag,
    warned_of_expiry: Flag,
    warned_of_confirmation: Flag,
    warned_of_high_watermark: Flag,
}

impl Mistakes {
    /// After the state was cleared, the host has to replay the log again.
    pub(super) fn expect_replay(&mut self) {
        self.is_restored = false;
        self.has_first_push = Flag::default();
        // Another marker may take that offset.
        self.unconfirmed_since = None;
    }
}

impl ProducerStates {
    /// Notes that no replay is missing.
    pub(crate) const fn mark_restored(&mut self) {
        self.mistakes.is_restored = true;
    }

    /// Warns if a client's batch lies behind records, while the state has seen none.
    #[inline]
    pub(super) fn warn_if_uncovered(&self, batch: &ProducerBatch) {
        if self.pending_map_end_offset != 0 || self.mistakes.is_restored {
            return;
        }
        let is_first_push = self.mistakes.has_first_push.set();
        let base_offset = batch.base_offset;
        if base_offset <= 0 || !self.mistakes.warned_of_coverage.set() {
            return;
        }
        if is_first_push {
            warn!(
                host_must = "ProducerStates::replay",
                base_offset,
                "The producer state has seen none of the log's batches, so their retries are stored \
                 twice. Replay them, and then pass the log end offset to set_map_end_offset."
            );
        } else {
            warn!(
                host_must = "ProducerStates::commit",
                base_offset,
                "The log has grown, but no append was committed, so retries are stored twice."
            );
        }
    }

    /// Warns if the original of a duplicate is not below the offset that the log would assign now.
    #[inline]
    pub(super) fn warn_if_original_is_gone(&self, batch: &ProducerBatch, verdict: ProducerVerdict) {
        if let ProducerVerdict::Duplicate(original) = verdict
            && original.last_offset >= batch.base_offset
            && self.mistakes.has_real_offsets
        {
            self.warn_of_truncation(original.last_offset);
        }
    }

    /// Warns that the state has this offset, though the log is about to assign it again.
    #[cold]
    pub(super) fn warn_of_truncation(&self, offset: i64) {
        if self.mistakes.warned_of_truncation.set() {
            warn!(
                host_must = "ProducerStates::rebuild",
                offset,
                "The producer state has batches that the log has lost, so their retries are \
                 acknowledged and not stored. After a truncation, rebuild the state."
            );
        }
    }

    /// Warns if the host reports a log end offset below the batches that the state has.
    pub(super) fn warn_if_below_batches(&self, end_offset: i64) {
        if end_offset < self.seen_end_offset && self.mistakes.warned_of_end_offset.set() {
            warn!(
                host_must = "ProducerStates::set_map_end_offset",
                end_offset,
                batches_end_offset = self.seen_end_offset,
                "The log end offset is below the end of the log's batches, so the next batch \
                 overlaps them. Pass the last offset of the last batch plus one."
            );
        }
    }

    /// Warns that the host has named this batch as the log's last, though the state has later ones.
    #[cold]
    pub(super) fn warn_of_earlier_batch(&self, last_offset: i64) {
        if self.mistakes.warned_of_last_batch.set() {
            warn!(
                host_must = "ProducerStates::checkpoint",
                last_offset,
                batches_end_offset = self.seen_end_offset,
                "No checkpoint is taken, since the producer state has later batches than the given \
                 one. Pass the header of the log's last batch, with the offset at which it is stored."
            );
        }
    }

    /// Warns if a producer that a client has just added is expired already.
    pub(super) fn warn_if_expired(&self, producer_id: i64, now: Timestamp) {
        if self.config.expiry_time == ExpiryTime::Record
            && let Some(cutoff) = self.expiry_cutoff(now)
            && let Some(slot) = self.table.find(producer_id)
            && self.table.timestamp(slot).is_some_and(|it| it <= cutoff)
            && self.mistakes.warned_of_expiry.set()
        {
            warn!(
                host_must = "ProducerConfig::with_expiry_time",
                producer_id,
                "A producer's records are older than the expiration. With ExpiryTime::Record it \
                 expires while it still writes, and its retries are stored twice."
            );
        }
    }

    /// Warns if the same completed transaction has been unconfirmed for too long.
    pub(super) fn warn_if_unconfirmed(&mut self, now: Timestamp) {
        let Some(oldest) = self.transactions.unconfirmed().next() else { return };
        let marker_offset = oldest.last_offset;
        match self.mistakes.unconfirmed_since {
            Some((offset, since)) if offset == marker_offset => {
                let is_late = now >= since.saturating_add(CONFIRMATION_TIMEOUT_MS);
                if is_late && self.mistakes.warned_of_confirmation.set() {
                    warn!(
                        host_must = "ProducerStates::confirm_completed",
                        marker_offset,
                        "A completed transaction has not been confirmed for a minute, so \
                         read_committed consumers cannot read past it."
                    );
                }
            }
            _ => self.mistakes.unconfirmed_since = Some((marker_offset, now)),
        }
    }

    /// Warns if the high watermark has passed a marker, and the host has never reported one.
    #[inline]
    pub(super) fn warn_if_unreported(&self, high_watermark: i64) {
        if !self.mistakes.has_high_watermark
            && self.transactions.has_marker_below(high_watermark)
            && self.mistakes.warned_of_high_watermark.set()
        {
            warn!(
                host_must = "ProducerStates::on_high_watermark",
                high_watermark,
                "The high watermark has passed a transaction's marker and was not reported, so \
                 read_committed consumers cannot read that transaction."
            );
        }
    }
}
