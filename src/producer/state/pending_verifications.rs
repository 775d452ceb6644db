//! The verifications of a partition that wait for their coordinator or for their batch (KIP-890).

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::states::ProducerStates;
#[cfg(feature = "coordinators")]
use crate::error_code::ErrorCode;
use crate::events::debug;
use crate::heap;
use crate::producer::rules::entry::ProducerEntry;
use crate::producer::rules::verification::{EpochBump, Guard, Verification, VerificationError};
use crate::time::Timestamp;

/// Verifications, for the vectors and tests. A host gets them from [`ProducerQueue`](crate::producer::ProducerQueue).
#[doc(hidden)]
impl ProducerStates {
    /// Starts the verification of a transaction with its coordinator, or joins the pending
    /// verification. The leader calls it before it appends a batch that may start a transaction in
    /// this partition. O(1).
    ///
    /// Returns the guard to pass with the append once the coordinator has verified the transaction.
    /// `None` means that the transaction is already open in this partition and needs no
    /// verification.
    ///
    /// `sequence` is the batch's base sequence; -1 for transactional offset commits.
    ///
    /// Deviation: sequences are compared with wrap-around, and a request with a different
    /// `epoch_bump` starts a new verification with a new guard. Kafka compares plain integers, and
    /// keeps the `supportsEpochBump` of the first request.
    ///
    /// # Errors
    /// [`VerificationError`].
    pub fn start_verification(
        &mut self,
        producer_id: i64,
        sequence: i32,
        epoch: i16,
        epoch_bump: EpochBump,
        now: Timestamp,
    ) -> Result<Option<Guard>, VerificationError> {
        if producer_id < 0 {
            return Ok(None);
        }
        let request = VerificationRequest { producer_id, sequence, epoch, epoch_bump };
        let entry = self.table.get(producer_id).unwrap_or(&ProducerEntry::UNKNOWN);
        let started = self.verifications.start(entry, request, self.config.producers_max, now);
        if let Err(error) = &started {
            debug!(producer_id, %error, "verification refused");
        }
        started
    }

    /// Drops a verification that the coordinator rejected with a non-retriable error. Returns
    /// whether it was pending.
    ///
    /// Kafka keeps the verification, with the requested sequence. A late duplicate of an old batch
    /// then blocks the producer's next transaction. Do not call this if responses must match
    /// Kafka's exactly.
    pub fn abandon_verification(&mut self, producer_id: i64, guard: Guard) -> bool {
        self.verifications.remove_if_guard(producer_id, guard)
    }

    /// Takes a coordinator's error. The verification stays for the retry, if clients send one.
    #[cfg(feature = "coordinators")]
    pub(crate) fn fail_verification(&mut self, producer_id: i64, guard: Guard, code: ErrorCode) {
        if !code.is_retriable() {
            self.abandon_verification(producer_id, guard);
        }
    }

    /// The pending verification of a producer.
    pub fn verification(&self, producer_id: i64) -> Option<&Verification> {
        self.verifications.get(producer_id)
    }

    /// All pending verifications, in no particular order.
    pub fn verifications(&self) -> impl Iterator<Item = (i64, &Verification)> {
        self.verifications.iter()
    }

    /// Removes the pending verification of a producer, whatever its guard.
    pub fn clear_verification(&mut self, producer_id: i64) {
        self.verifications.remove(producer_id);
    }

    /// Removes all pending verifications. Call it when the broker no longer leads the partition.
    /// A rebuild keeps the verifications, as in Kafka.
    pub fn clear_verifications(&mut self) {
        self.verifications.clear();
    }
}

/// The capacity that the table of verifications keeps after a burst. Few are pending at a time.
const MIN_PENDING_CAPACITY: usize = 64;

/// The pending verifications of a partition.
#[derive(Clone, Debug)]
pub(super) struct Verifications {
    pending: HashMap<i64, Verification, FixedState>,
    next_guard: Guard,
}

/// A request for a verification.
#[derive(Clone, Copy, Debug)]
struct VerificationRequest {
    producer_id: i64,
    sequence: i32,
    epoch: i16,
    epoch_bump: EpochBump,
}

impl Verifications {
    pub(super) fn new(first_guard: Guard, seed: u64) -> Self {
        let pending = HashMap::with_hasher(FixedState::with_seed(seed));
        Self { pending, next_guard: first_guard }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        heap::allocation(self.pending.allocation_size())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    #[inline]
    pub(super) fn get(&self, producer_id: i64) -> Option<&Verification> {
        // Usually nothing is pending, so skip the hashing.
        if self.pending.is_empty() { None } else { self.pending.get(&producer_id) }
    }

    pub(super) const fn next_guard(&self) -> Guard {
        self.next_guard
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, &Verification)> {
        self.pending.iter().map(|(&producer_id, verification)| (producer_id, verification))
    }

    /// Starts or joins the verification of a producer with this entry.
    fn start(
        &mut self,
        entry: &ProducerEntry,
        request: VerificationRequest,
        max: u32,
        now: Timestamp,
    ) -> Result<Option<Guard>, VerificationError> {
        let VerificationRequest { producer_id, sequence, epoch, epoch_bump } = request;
        if epoch < entry.epoch() {
            let current = entry.epoch();
            return Err(VerificationError::StaleEpoch { producer_id, epoch, current });
        }
        if entry.is_in_transaction(epoch) {
            return Ok(None);
        }
        if let Some(pending) = self.pending.get_mut(&producer_id)
            && (pending.epoch_bump == epoch_bump || epoch < pending.epoch)
        {
            pending.observe(sequence, epoch);
            return Ok(Some(pending.guard));
        }
        if self.pending.len() >= max as usize && !self.pending.contains_key(&producer_id) {
            return Err(VerificationError::TooMany { max });
        }
        let guard = self.next_guard;
        self.next_guard = guard.next();
        let new = Verification::new(guard, sequence, epoch, epoch_bump, now);
        self.pending.insert(producer_id, new);
        Ok(Some(guard))
    }

    /// Adds an exported verification.
    pub(super) fn insert(&mut self, producer_id: i64, verification: Verification) {
        self.pending.insert(producer_id, verification);
    }

    fn remove(&mut self, producer_id: i64) {
        self.pending.remove(&producer_id);
    }

    /// Removes the verification that has this guard.
    pub(super) fn remove_if_guard(&mut self, producer_id: i64, guard: Guard) -> bool {
        let is_match = self.get(producer_id).is_some_and(|pending| pending.guard == guard);
        if is_match {
            self.pending.remove(&producer_id);
        }
        is_match
    }

    /// Removes the verifications that are at least `age_ms` old.
    pub(super) fn expire(&mut self, age_ms: i64, now: Timestamp) {
        let now = now.as_millis();
        self.pending.retain(|_, it| now.saturating_sub(it.created.as_millis()) < age_ms);
        heap::trim_to(&mut self.pending, MIN_PENDING_CAPACITY);
    }

    fn clear(&mut self) {
        self.pending.clear();
    }
}
