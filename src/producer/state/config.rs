//! The config of a partition's producer state: expiration, verification and limits.

use core::time::Duration;

use thiserror::Error;

use crate::producer::rules::judge::{FirstSequence, Verify};
use crate::producer::rules::verification::Guard;
use crate::time::Timestamp;

/// How long a load keeps a producer of old records. It outlasts the retries of a client.
pub(super) const KEPT_AFTER_LOAD_MS: i64 = 3_600_000;

/// The time from which a producer's age is counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the record's timestamp or the append time")]
pub enum ExpiryTime {
    /// The timestamp of the producer's last batch or marker, as in Kafka. In `CreateTime` topics,
    /// an old timestamp lets a producer expire at once, and a future timestamp keeps it forever.
    Record,
    /// The host's time when the producer's last batch or marker was appended. Neither snapshots
    /// nor logs store this time. So a loaded or replayed producer is as old as its record's
    /// timestamp says, but has at least an hour left, or half of the expiration if that is less. A
    /// later retry of old records can be stored twice. Idle producers never expire if the state is
    /// always rebuilt before `expire` is called at the end of that time.
    ///
    /// A timestamp in the future counts as the time of the load. A replayed producer is also no
    /// older than the batches before its own.
    ///
    /// Deviation: Kafka goes by the record's timestamp alone.
    #[default]
    Append,
}

/// The config of [`ProducerStates`](crate::producer::ProducerStates). Its default differs from Kafka's in
/// two settings, and each has a setter.
///
/// - [`ExpiryTime::Append`]. Clients choose the timestamps of their records. By those, a
///   producer that copies old records expires while it still retries, and its retry is stored
///   twice. With this setting, a producer's age counts from the time that the host passes.
/// - A [limit](Self::with_producers_max) of 100,000 producers in each partition, which take
///   about 20 MB. Beyond it, the producers that have been idle for longest are evicted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerConfig {
    pub(super) expiration_ms: i64,
    pub(super) verify: Verify,
    pub(super) transaction_timeout_max_ms: i32,
    pub(super) expiry_time: ExpiryTime,
    pub(super) first_sequence: FirstSequence,
    pub(super) producers_max: u32,
    pub(super) reports_removed_ids: bool,
    pub(super) first_guard: Guard,
    pub(super) hash_seed: u64,
}

/// Why a config value was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message explains the fields")]
#[non_exhaustive]
pub enum ProducerConfigError {
    /// A value is out of range.
    #[error("{name} is {value}, not in {min}..={max}")]
    OutOfRange { name: &'static str, value: i64, min: i64, max: i64 },
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            expiration_ms: 86_400_000,
            verify: Verify::On,
            transaction_timeout_max_ms: 900_000,
            expiry_time: ExpiryTime::Append,
            first_sequence: FirstSequence::Any,
            producers_max: 100_000,
            reports_removed_ids: false,
            first_guard: Guard::default(),
            hash_seed: crate::random::default_hash_seed(),
        }
    }
}

impl ProducerConfig {
    /// Sets Kafka's `producer.id.expiration.ms`: one day by default (KIP-854). A producer without
    /// an open transaction expires this long after its last batch. A pending verification expires
    /// this long after it started. With [`Duration::MAX`] nothing expires.
    #[must_use]
    pub fn with_expiration(mut self, expiration: Duration) -> Self {
        self.expiration_ms = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
        self
    }

    /// Whether transactions must be verified: Kafka's `transaction.partition.verification.enable`.
    /// On by default.
    #[must_use]
    pub const fn with_verification(mut self, verify: Verify) -> Self {
        self.verify = verify;
        self
    }

    /// The longest timeout that a transaction may have, in milliseconds: Kafka's
    /// `transaction.max.timeout.ms`. 0 to 2147483647; 900000 by default.
    ///
    /// # Errors
    /// [`ProducerConfigError::OutOfRange`].
    pub fn with_transaction_timeout_max_ms(
        mut self,
        timeout_ms: i32,
    ) -> Result<Self, ProducerConfigError> {
        self.transaction_timeout_max_ms =
            check_non_negative("transaction_timeout_max_ms", timeout_ms)?;
        Ok(self)
    }

    /// Sets the time from which a producer's age is counted. The append time by default.
    #[must_use]
    pub const fn with_expiry_time(mut self, expiry_time: ExpiryTime) -> Self {
        self.expiry_time = expiry_time;
        self
    }

    /// Sets the sequence at which an unknown producer may start.
    /// [`FirstSequence::Any`] by default.
    #[must_use]
    pub const fn with_first_sequence(mut self, first_sequence: FirstSequence) -> Self {
        self.first_sequence = first_sequence;
        self
    }

    /// Sets the maximum number of producers of the partition: 1 and above. The same limit applies
    /// to pending verifications. 100,000 by default.
    ///
    /// When a new producer would exceed the limit, those whose last batches have the lowest offsets are
    /// evicted: a sixteenth of the limit, but at least one. Producers without a batch in their epoch go
    /// first, since they have no retry to detect. It warns if one was active within the last hour.
    /// [`next_forgotten`](crate::producer::ProducerStates::next_forgotten) returns their ids. A producer with
    /// an open transaction is never evicted. If all producers have an open transaction, a new
    /// producer is rejected ([`TooManyProducers`](crate::producer::ProducerAppendError::TooManyProducers)). A
    /// follower accepts the new producer, as its leader did, and exceeds the limit until
    /// transactions end. Loading a snapshot can exceed the limit in the same way.
    ///
    /// Deviation: Kafka has no limit, as with [`u32::MAX`].
    ///
    /// # Errors
    /// [`ProducerConfigError::OutOfRange`].
    pub fn with_producers_max(mut self, producers: u32) -> Result<Self, ProducerConfigError> {
        if producers == 0 {
            let (min, max) = (1, i64::from(u32::MAX));
            let name = "producers_max";
            return Err(ProducerConfigError::OutOfRange { name, value: 0, min, max });
        }
        self.producers_max = producers;
        Ok(self)
    }

    /// Sets whether [`ProducerStates::next_forgotten`](crate::producer::ProducerStates::next_forgotten)
    /// returns the ids of removed producers. Off by default, but
    /// [`with_producers`](crate::producer::ProducerStates::with_producers) turns it on.
    ///
    /// The ids are kept until `next_forgotten` returns them, and take 8 bytes each.
    #[must_use]
    pub const fn with_forgotten_named(mut self, enabled: bool) -> Self {
        self.reports_removed_ids = enabled;
        self
    }

    /// Sets the initial value of the verification guard counter. 1 by default.
    ///
    /// A host that replaces the state of a partition while verifications are in progress sets a
    /// guard that the old state never issued. Kafka has one counter for all partitions of a
    /// process.
    #[must_use]
    #[doc(hidden)]
    pub const fn with_first_guard(mut self, guard: Guard) -> Self {
        self.first_guard = guard;
        self
    }

    /// Sets the seed of the hash tables, whose keys clients choose. By default it is
    /// [random](crate#the-hash-seed) with the feature `std`, and 0 without it.
    #[must_use]
    pub const fn with_hash_seed(mut self, seed: u64) -> Self {
        self.hash_seed = seed;
        self
    }

    /// Checks that producers are kept long enough to detect a duplicate: as in Kafka, the
    /// expiration must be at least 1 ms. The setters validate everything else. Call it at startup.
    ///
    /// # Errors
    /// [`ProducerConfigError::OutOfRange`].
    pub const fn validate(&self) -> Result<(), ProducerConfigError> {
        let (name, value) = ("expiration_ms", self.expiration_ms);
        if value < 1 {
            return Err(ProducerConfigError::OutOfRange { name, value, min: 1, max: i64::MAX });
        }
        Ok(())
    }

    /// The time that counts as the append time of a stored batch with this timestamp.
    ///
    /// A producer of old records may have written just now, and still retry. The time that it gets
    /// for that is short, since a broker that never runs for so long would keep all producers.
    #[inline]
    pub(super) fn estimate_append_time(&self, timestamp: Timestamp, now: Timestamp) -> Timestamp {
        let age_max_ms = (self.expiration_ms - KEPT_AFTER_LOAD_MS).max(self.expiration_ms / 2);
        timestamp.clamp(now.saturating_add(-age_max_ms), now)
    }
}

fn check_non_negative(name: &'static str, value: i32) -> Result<i32, ProducerConfigError> {
    if value >= 0 {
        return Ok(value);
    }
    let (value, min, max) = (i64::from(value), 0, i64::from(i32::MAX));
    Err(ProducerConfigError::OutOfRange { name, value, min, max })
}
