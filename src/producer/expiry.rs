//! Forgetting producers: by age, and at the limit.

use alloc::collections::BinaryHeap;
use core::cmp::Reverse;

use tracing::debug;

use super::states::ProducerStates;
use super::table::{NEVER, ProducerTable};
use crate::time::Timestamp;

/// At the limit, one in this many of it is forgotten at once.
const SHARE: usize = 16;

/// Forgetting producers.
impl ProducerStates {
    /// Forgets producers and pending verifications that have reached their age. Returns the number
    /// of producers; [`next_forgotten`](Self::next_forgotten) names them. Kafka calls it every 10
    /// minutes (`producer.id.expiration.check.interval.ms`).
    ///
    /// A producer with an open transaction is never forgotten. After a producer is forgotten, its
    /// next batch is accepted with any epoch and sequence, and old duplicates are not detected.
    ///
    /// O(n), a scan of 8 bytes a producer; O(1) for each that is forgotten.
    pub fn expire(&mut self, now: Timestamp) -> usize {
        self.verifications.expire(self.config.expiration_ms, now);
        let Some(last) = self.last_expired(now) else {
            return 0;
        };
        let is_due = |stamp| stamp <= last;
        let due = self.table.count(is_due);
        if due > 0 {
            debug!(count = due, "producers expired");
            if self.config.names_forgotten {
                self.forgotten.extend(self.table.due(is_due));
            }
            self.table.remove_due(is_due, due);
            self.revision += 1;
        }
        // If the limit is reached again, the ages are noted again.
        self.ages = None;
        due
    }

    /// The id of a producer that was forgotten and has not written since, whatever removed it: age,
    /// the limit, truncation, or a snapshot that was loaded. `None` when all were returned.
    ///
    /// Hosts that store producers delete the stored one: after each commit, expiry and truncation,
    /// but not between the write of an append and its commit. Nothing is returned unless
    /// [`ProducerConfig::with_forgotten_named`](super::ProducerConfig::with_forgotten_named) is
    /// set.
    pub fn next_forgotten(&mut self) -> Option<i64> {
        while let Some(producer_id) = self.forgotten.pop() {
            if self.table.find(producer_id).is_none() {
                return Some(producer_id);
            }
        }
        None
    }

    /// The highest stamp that has reached its age; `None` if no stamp can be as low.
    pub(super) fn last_expired(&self, now: Timestamp) -> Option<i64> {
        let last = now.as_millis().checked_sub(self.config.expiration_ms)?;
        Some(last.min(NEVER - 1))
    }

    /// How many producers over the limit there would be with that many new ones.
    #[inline]
    pub(super) fn excess(&self, new: usize) -> usize {
        (self.table.len() + new).saturating_sub(self.config.producers_max as usize)
    }

    /// Forgets enough producers for that many new ones, if so many may be forgotten. O(log n) a
    /// producer, counted over many, whatever transactions are open.
    pub(super) fn make_room(&mut self, new: usize) {
        let excess = self.excess(new);
        if excess == 0 {
            return;
        }
        let max = self.config.producers_max as usize;
        let Self { table, ages, .. } = self;
        let ages = ages.get_or_insert_with(|| Ages::of(table));
        let mut count = 0;
        while count < excess.max(max / SHARE)
            && let Some(slot) = ages.next(table)
        {
            if self.config.names_forgotten {
                self.forgotten.extend(table.id(slot));
            }
            table.remove(slot);
            count += 1;
        }
        if count > 0 {
            debug!(count, max, "producers forgotten for new ones");
            self.revision += 1;
        }
    }

    /// Follows a producer's stamp from one value to the next, from [`NEVER`] for a new one.
    #[inline]
    pub(super) fn note_age(&mut self, producer_id: i64, before: i64, stamp: i64) {
        if let Some(ages) = &mut self.ages
            && stamp < before
        {
            ages.note(producer_id, stamp, &self.table);
        }
    }
}

/// Producers by age, kept only for a partition that has reached its limit.
///
/// Appends raise stamps all the time, and nothing is moved for that: a noted stamp may be older
/// than the producer's, and is corrected when its turn comes. Only a producer that is new, or whose
/// stamp goes down, is noted.
///
/// Invariant: for each producer that can expire, its stamp or a lower one is noted.
#[derive(Debug)]
pub(super) struct Ages {
    /// Stamps and ids.
    noted: BinaryHeap<Reverse<(i64, i64)>>,
}

impl Ages {
    /// With fewer notes it is not worth while to drop those that are out of date.
    const LEAST: usize = 64;

    /// The ages of all producers. O(n).
    pub(super) fn of(table: &ProducerTable) -> Self {
        let can_expire = |&(_, stamp): &(i64, i64)| stamp < NEVER;
        let noted = { table.stamps() }.filter(can_expire).map(|(id, stamp)| Reverse((stamp, id)));
        Self { noted: noted.collect() }
    }

    /// Notes a producer that is new, or whose stamp went down. O(log n), counted over many.
    pub(super) fn note(&mut self, producer_id: i64, stamp: i64, table: &ProducerTable) {
        self.noted.push(Reverse((stamp, producer_id)));
        if self.noted.len() > 2 * table.len() + Self::LEAST {
            *self = Self::of(table);
        }
    }

    /// The slot of the producer that would expire first; of equal ones, that of the lowest id. The
    /// caller removes the producer. O(log n), counted over many.
    pub(super) fn next(&mut self, table: &ProducerTable) -> Option<u32> {
        // If many wrote since, it is cheaper to look at all.
        let mut corrections = table.len() / 16 + Self::LEAST;
        loop {
            let Reverse((noted, id)) = *self.noted.peek()?;
            let slot = table.find(id);
            match slot.and_then(|slot| table.stamp(slot)) {
                Some(stamp) if noted < stamp && stamp < NEVER => {
                    if let Some(mut first) = self.noted.peek_mut() {
                        *first = Reverse((stamp, id));
                    }
                }
                stamp => {
                    self.noted.pop();
                    if stamp == Some(noted) {
                        return slot;
                    }
                    // It left, or cannot expire now: when it can again, its stamp goes down.
                }
            }
            corrections = corrections.saturating_sub(1);
            if corrections == 0 {
                *self = Self::of(table);
            }
        }
    }
}
