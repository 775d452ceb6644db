//! The table in which a connection notes each batch until its success is final.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::hash::{BuildHasher as _, Hash};
use core::mem;
use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use foldhash::fast::FixedState;

use super::run::{BatchSpan, Run};
use crate::events::info;
use crate::producer::rules::attempt::{Attempt, BatchSequence, Predecessor};

/// How many notes may have ended without success. A table of this size is not swept either.
pub(super) const MAX_FAILED: usize = 1024;

/// The hash of a topic's name or id, since the name of an unknown topic can be long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TopicKey(u64);

impl TopicKey {
    #[inline]
    pub(crate) fn of(name_or_id: impl Hash) -> Self {
        Self(FixedState::default().hash_one(name_or_id))
    }
}

/// A client has one order for a topic's name, whichever id it sends: Java's client keeps its
/// sequences when its topic is created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NoteKey {
    pub(crate) producer_id: i64,
    pub(crate) partition: i32,
    /// Whether `topic` is an id without a name: the topic is deleted, or this broker does not have it yet.
    pub(crate) is_unknown_id: bool,
    pub(crate) topic: TopicKey,
}

impl NoteKey {
    /// `topic_name` is `None` if the host does not know `topic_id`.
    #[inline]
    pub(crate) fn new(
        producer_id: i64,
        topic_id: TopicKey,
        topic_name: Option<TopicKey>,
        partition: i32,
    ) -> Self {
        let (topic, is_unknown_id) = (topic_name.unwrap_or(topic_id), topic_name.is_none());
        Self { producer_id, partition, is_unknown_id, topic }
    }
}

/// What a note shares with the receipts of its batches.
#[derive(Debug, Default)]
struct Shared {
    /// The latest round whose batch has succeeded.
    confirmed: AtomicUsize,
    is_connection_dropped: AtomicBool,
}

#[derive(Debug)]
struct Note {
    run: Run,
    highest: BatchSequence,
    /// Each new highest batch begins a round. The first is 1.
    round: usize,
    /// The topic id in the request of the last batch.
    topic_id: TopicKey,
    shared: Arc<Shared>,
}

impl Note {
    /// Any other note counts as absent. It only waits to be used again, or to be swept.
    #[inline]
    fn is_open(&self) -> bool {
        self.shared.confirmed.load(Ordering::Acquire) != self.round
    }

    fn is_in_flight(&self) -> bool {
        Arc::strong_count(&self.shared) > 1
    }

    /// Returns the length of the batch's run if it follows the last one, and its receipt.
    #[inline]
    fn add(&mut self, span: BatchSpan, topic_id: TopicKey) -> (Option<i32>, Receipt) {
        let (batch, is_open) = (span.base, self.is_open());
        let follows = is_open && batch.follows(self.run.last());
        if follows {
            self.run.follow(span);
        } else if is_open && self.is_in_flight() {
            self.run.go_back(span);
        } else {
            self.run = Run::new(span);
        }
        if !is_open || !batch.is_at_or_before(self.highest) {
            // With 32 bits the rounds can run out, and no later one could be confirmed.
            if self.round == usize::MAX {
                (self.shared, self.round) = (Arc::default(), 0);
            }
            (self.highest, self.round) = (batch, self.round + 1);
        }
        self.topic_id = topic_id;
        // If a lower batch ended the note, an evicted producer's new batch would overtake a held one.
        let round = if batch == self.highest { self.round } else { 0 };
        let receipt = Receipt { shared: Some(Arc::clone(&self.shared)), round };
        (follows.then(|| self.run.length()), receipt)
    }
}

/// Tells a batch's connection that its success is final: see [the order of
/// batches](crate::producer#the-order-of-batches). It borrows nothing, and to drop it is always safe.
#[derive(Debug)]
pub struct Receipt {
    shared: Option<Arc<Shared>>,
    /// 0 if the success ends no note.
    round: usize,
}

impl Receipt {
    /// That of a batch without a note.
    pub(crate) const NONE: Self = Self { shared: None, round: 0 };

    /// Reports that the batch, or the original of a duplicate, is synced and committed. If a truncation
    /// removed it after this call, its client could store records twice. O(1), on any thread.
    #[inline]
    pub fn confirm(self) {
        if let Some(shared) = &self.shared {
            shared.confirmed.fetch_max(self.round, Ordering::Release);
        }
    }

    pub(in crate::producer) const fn ends_note(&self) -> bool {
        self.round > 0
    }

    /// Moves the right to confirm into a new receipt.
    pub(super) fn split_off(&mut self) -> Self {
        Self { shared: self.shared.clone(), round: mem::take(&mut self.round) }
    }

    #[inline]
    pub(super) fn is_connection_dropped(&self) -> bool {
        self.shared.as_ref().is_some_and(|it| it.is_connection_dropped.load(Ordering::Acquire))
    }
}

/// The notes of one connection. Clients choose the keys, so it is no hash table.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    table: BTreeMap<NoteKey, Note>,
    /// The length above which the next sweep is due, if that is above [`MAX_FAILED`].
    sweep_above: usize,
    has_unknown_ids: bool,
    /// Whether any batch has had a producer id.
    has_producer: bool,
    /// `Some` once the table is full. The batches without a note learn by it of the connection's end.
    overflow: Option<Arc<Shared>>,
}

impl Notes {
    /// Whether too many batches have failed. The table takes no further key then.
    #[inline]
    pub(super) const fn is_full(&self) -> bool {
        self.overflow.is_some()
    }

    /// Whether a request that begins now closes the connection, since its batches could overtake one
    /// without a reliable note. A client without producer ids has no order to keep.
    #[inline]
    pub(crate) fn must_close(&self, follows_damage: bool) -> bool {
        let must_close = self.is_full() || (follows_damage && self.has_producer);
        if must_close {
            info!(
                "a request may follow a failed batch that has no note, and closes its connection"
            );
        }
        must_close
    }

    /// Notes a batch on its arrival. `topic_id` is that of its request. Amortised O(log notes), plus the
    /// notes of unknown topic ids for its producer and partition index.
    #[inline]
    pub(crate) fn add(
        &mut self,
        key: NoteKey,
        topic_id: TopicKey,
        batch: BatchSpan,
    ) -> (Attempt, Receipt) {
        // Each batch pays for a part of the next sweep, so that one comes also if the table does not grow.
        self.sweep_above = self.sweep_above.saturating_sub(1);
        if self.table.len() > self.sweep_above.max(MAX_FAILED) {
            self.sweep();
        }
        self.has_producer = true;
        self.has_unknown_ids |= key.is_unknown_id;
        let follows_unknown_id = self.has_unknown_ids
            && !key.is_unknown_id
            && self.take_unknown_ids(key, topic_id, batch.base);
        let (run, receipt) = match self.table.get_mut(&key) {
            Some(note) => note.add(batch, topic_id),
            None if self.overflow.is_some() => {
                (None, Receipt { shared: self.overflow.clone(), round: 0 })
            }
            None => {
                let (run, shared) = (Run::new(batch), Arc::default());
                let note = Note { run, highest: batch.base, round: 0, topic_id, shared };
                self.table.entry(key).or_insert(note).add(batch, topic_id)
            }
        };
        let predecessor = match (run, follows_unknown_id) {
            (Some(run), _) => Predecessor::Unconfirmed { run },
            (None, true) => Predecessor::UnknownTopic,
            (None, false) => Predecessor::None,
        };
        (Attempt(predecessor), receipt)
    }

    /// Removes the notes of the unknown ids that were of this topic. Returns whether the batch follows
    /// one of them, or one that may have been.
    #[cold]
    fn take_unknown_ids(&mut self, key: NoteKey, topic_id: TopicKey, batch: BatchSequence) -> bool {
        let unknown = |topic| NoteKey { is_unknown_id: true, topic, ..key };
        let former_id = self.table.get(&key).filter(|it| it.is_open()).map(|it| it.topic_id);
        // Without a note, nothing says which id the topic has had. The batch's retry finds one.
        let mut all = self.table.range(unknown(TopicKey(0))..=unknown(TopicKey(u64::MAX)));
        let mut follows = former_id.is_none() && all.any(|(_, it)| batch.follows(it.run.last()));
        // These are newer than the topic's own note, by which the batch could pass for a retry.
        for id in [topic_id].into_iter().chain(former_id) {
            let Some(Note { run, .. }) = self.table.remove(&unknown(id)) else { continue };
            follows |= batch.follows(run.last());
            // The client has sent those batches, so the next one must still wait for an earlier failure.
            self.table.get_mut(&key).into_iter().for_each(|it| it.run.cover(&run));
        }
        follows
    }

    /// Removes the notes that have ended. A failed one stays, or its next batch could overtake it.
    #[cold]
    fn sweep(&mut self) {
        let mut failed = 0;
        self.table.retain(|_, it| {
            let is_in_flight = it.is_in_flight();
            let has_failed = !is_in_flight && it.is_open();
            failed += usize::from(has_failed);
            is_in_flight || has_failed
        });
        if failed > MAX_FAILED && !self.is_full() {
            self.overflow = Some(Arc::default());
            info!(failed, "too many batches have failed: the connection is closed");
        }
        self.sweep_above = self.table.len() + self.table.len() / 8;
    }

    /// Frees what a large request has left, between two requests. `ended` is the number of batches that
    /// have just ended, which pay for the sweep.
    #[cfg(feature = "wire")]
    pub(crate) fn shrink(&mut self, ended: usize) {
        if self.table.len() > MAX_FAILED && ended >= self.table.len() / 8 {
            self.sweep();
        }
        if self.is_full() {
            self.table = BTreeMap::new();
        }
    }

    /// Tells the batches in flight that their connection is gone.
    pub(super) fn mark_dropped(&self) {
        for shared in self.table.values().map(|it| &it.shared).chain(&self.overflow) {
            shared.is_connection_dropped.store(true, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::BatchHeader;
    use crate::producer::fixtures::NOW;

    fn add(notes: &mut Notes, partition: i32, base_sequence: i32) -> (Predecessor, Receipt) {
        let header = BatchHeader { count: 1, ..BatchHeader::new(NOW) };
        let header = BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..header };
        let topic = TopicKey::of("orders");
        let key = NoteKey { producer_id: 7, partition, is_unknown_id: false, topic };
        let (attempt, receipt) = notes.add(key, topic, BatchSpan::of(&header).unwrap());
        (attempt.0, receipt)
    }

    #[test]
    fn a_note_ends_also_after_its_last_round() {
        let mut notes = Notes::default();
        drop(add(&mut notes, 0, 0));
        notes.table.values_mut().for_each(|it| it.round = usize::MAX - 1);
        let late = add(&mut notes, 0, 1).1;
        drop(add(&mut notes, 0, 2));
        late.confirm();
        let (predecessor, receipt) = add(&mut notes, 0, 3);
        assert_eq!(predecessor, Predecessor::Unconfirmed { run: 3 });
        receipt.confirm();
        assert_eq!(add(&mut notes, 0, 4).0, Predecessor::None);
    }

    #[test]
    fn a_full_table_stops_growing_and_keeps_its_notes() {
        let mut notes = Notes::default();
        (0..10_000).for_each(|partition| drop(add(&mut notes, partition, 0)));
        assert!(notes.is_full());
        assert_eq!(notes.table.len(), MAX_FAILED + 1);
        assert_eq!(add(&mut notes, 0, 1).0, Predecessor::Unconfirmed { run: 1 });
    }
}
