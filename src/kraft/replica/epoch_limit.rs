//! The limit on the epochs that a replica adopts from its peers.
//!
//! An epoch never decreases, and no election can follow the last one. So a replica jumps freely
//! only within the lower part of the range, which no quorum uses up. Above it, a token bucket limits
//! how fast the epoch rises, so that the remaining epochs last for years.

use super::Replica;
use crate::events::warn;
use crate::time::Monotonic;

/// The capacity of the bucket, in epochs.
const BURST_EPOCHS: i64 = 10_000;

/// The time in which the bucket gains one epoch.
const REFILL_MS: i64 = 1_000;

/// The maximum number of epochs that a replica gains by waiting, beyond the bucket.
const MAX_CATCH_UP_EPOCHS: i64 = 1 << 20;

/// The kind of message that has a peer's epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EpochSource {
    /// Any node can send a request.
    Request,
    /// A response comes from a voter or a bootstrap server.
    Response,
}

impl EpochSource {
    /// The epoch up to which every jump is followed. It is far higher for responses, so that all
    /// replicas can follow one whose epoch was raised by requests.
    const fn unlimited_up_to(self) -> i32 {
        match self {
            Self::Request => 1 << 30,
            Self::Response => 3 << 29,
        }
    }
}

/// The token bucket for epochs in the upper part of the range.
#[derive(Clone, Copy, Debug)]
pub(super) struct EpochLimit {
    /// When the bucket is full again.
    full_at: Monotonic,
    /// The first rejection since a peer's epoch was last adopted.
    first_rejected_at: Option<Monotonic>,
}

impl EpochLimit {
    pub(super) const fn new(now: Monotonic) -> Self {
        Self { full_at: now, first_rejected_at: None }
    }

    /// Takes `epochs` from the bucket. Returns `false` if it has too few.
    fn take(&mut self, epochs: i64, source: EpochSource, now: Monotonic) -> bool {
        let capacity_ms = BURST_EPOCHS * REFILL_MS;
        let used_ms = self.full_at.millis_since(now).min(capacity_ms);
        // A replica that is further behind the quorum than the bucket holds must still catch up.
        let waiting_since = self.first_rejected_at.filter(|_| source == EpochSource::Response);
        let waited_ms = waiting_since.map_or(0, |since| now.millis_since(since));
        let waited_ms = waited_ms.min(MAX_CATCH_UP_EPOCHS * REFILL_MS);
        let used_ms = used_ms + epochs * REFILL_MS;
        if used_ms > capacity_ms + waited_ms {
            return false;
        }
        self.full_at = now.saturating_add(used_ms.min(capacity_ms));
        self.first_rejected_at = None;
        true
    }
}

impl Replica {
    /// Decides whether a message with this epoch is handled. If so, the caller adopts the epoch.
    ///
    /// `Deviation:` Kafka adopts any epoch, so one message with the last epoch ends all elections.
    pub(super) fn admit_epoch(&mut self, epoch: i32, source: EpochSource, now: Monotonic) -> bool {
        let current = self.epoch();
        if epoch <= current {
            return true;
        }
        let limited_epochs = (epoch - current.max(source.unlimited_up_to())).max(0);
        let is_admitted = self.epoch_limit.take(limited_epochs.into(), source, now);
        if !is_admitted && self.epoch_limit.first_rejected_at.is_none() {
            warn!(epoch, current, ?source, "a peer's epoch is too far ahead");
            self.epoch_limit.first_rejected_at = Some(now);
        }
        is_admitted
    }
}
