//! The model: every batch that a log has had, and what a log with that history must show.

use crate::log::Log;
use crate::log::tests::leader::{marker, parse};
use crate::records::Codec;
use kafka_coordination::producer::{
    BatchHeader, CachedBatch, Content, MarkerKind, ProducerEntry, RecordBatch, encode_records,
};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};
use kafka_coordination::{Timestamp, TransactionVersion};
use std::borrow::Borrow;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::mem::replace;
use std::rc::Rc;

/// The producers 0 and 1 are transactional, 2 is idempotent, and 3 is neither.
pub(crate) const PRODUCERS: i64 = 4;
pub(crate) const TRANSACTIONAL_PRODUCERS: i64 = 2;
/// The producer whose epoch is bumped by each transaction (`transaction.version` 2).
pub(crate) const TRANSACTION_V2_PRODUCER: i64 = 1;
pub(crate) const NON_IDEMPOTENT_PRODUCER: i64 = PRODUCERS - 1;

/// `None` is a tombstone.
pub(crate) type Value = Option<u16>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    offset: i64,
    key: u8,
    value: Value,
}

#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) header: BatchHeader,
    records: Vec<Record>,
    /// For a marker, whether it commits. The cleaner may leave only the header.
    commits: Option<bool>,
    /// Whether any log has had five later batches of its producer, or a later epoch.
    has_left_window: Cell<bool>,
}

impl Batch {
    fn of(batch: &RecordBatch<'_>) -> Self {
        assert!(batch.check_checksum().is_ok(), "3, an invalid batch: {:?}", batch.header());
        let (header, mut records, mut commits) = (*batch.header(), Vec::new(), None);
        if let Content::Marker(marker) = batch.producer_batch().unwrap().content {
            commits = Some(marker.kind != MarkerKind::Abort);
        }
        let stored = Codec(usize::MAX).uncompressed(batch).unwrap();
        let stored = RecordBatch::read(&stored).unwrap().records().unwrap();
        for record in stored.map(Result::unwrap).filter(|_| !header.is_control) {
            records.push(Record {
                offset: header.base_offset + i64::from(record.offset_delta),
                key: record.key.unwrap()[0],
                value: record.value.map(|value| u16::from_be_bytes(value.try_into().unwrap())),
            });
        }
        Self { header, records, commits, has_left_window: false.into() }
    }

    /// The batches of a log, from its start offset on.
    pub(crate) fn all_of(log: &Log) -> Vec<Self> {
        parse(&log.bytes()).map(|batch| Self::of(&batch)).collect()
    }

    pub(crate) fn base(&self) -> i64 {
        self.header.base_offset
    }

    pub(crate) fn end(&self) -> i64 {
        self.header.last_offset() + 1
    }

    /// The batch as its producer sends it.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let records: Vec<_> =
            self.records.iter().map(|it| ([it.key], it.value.map(u16::to_be_bytes))).collect();
        let records =
            records.iter().map(|(key, value)| (&key[..], value.as_ref().map(|it| &it[..])));
        let mut header = self.header;
        header.base_offset = 0;
        encode_records(header, records).unwrap()
    }

    /// The marker as its coordinator sends it.
    pub(crate) fn marker(&self) -> Option<TransactionMarker> {
        let BatchHeader { producer_id, producer_epoch, .. } = self.header;
        let is_v2 = producer_id == TRANSACTION_V2_PRODUCER;
        let version = if is_v2 { TransactionVersion::V2 } else { TransactionVersion::V0 };
        Some(marker(ProducerKey::new(producer_id, producer_epoch), self.commits?, version))
    }

    /// Whether a log may lack this batch, and so the state that recognizes its retry.
    pub(crate) fn may_be_forgotten(&self, deletable: i64) -> bool {
        self.has_left_window.get() || self.base() < deletable
    }

    /// Whether compaction can turn `original` into this batch.
    fn is_part_of(&self, original: &Self) -> bool {
        let identity = |it: &BatchHeader| {
            let producer = (it.producer_id, it.producer_epoch, it.base_sequence);
            (it.last_offset(), it.partition_leader_epoch, it.is_control, producer)
        };
        identity(&self.header) == identity(&original.header)
            && self.commits.is_none_or(|it| Some(it) == original.commits)
            && self.records.iter().all(|record| original.records.contains(record))
    }
}

fn find<B: Borrow<Batch>>(batches: &[B], base: i64) -> Option<&Batch> {
    let index = batches.binary_search_by_key(&base, |it| it.borrow().base()).ok()?;
    Some(batches[index].borrow())
}

/// All batches up to the end of a log, also those that it has removed or never fetched.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(pub(crate) Vec<Rc<Batch>>);

impl History {
    pub(crate) fn push(&mut self, batch: Batch) {
        let producer = batch.header.producer_id;
        let before: Vec<_> = self.window(producer).cloned().collect();
        self.0.push(Rc::new(batch));
        for batch in
            before.iter().filter(|old| !self.window(producer).any(|it| Rc::ptr_eq(it, old)))
        {
            batch.has_left_window.set(true);
        }
    }

    pub(crate) fn until(&self, end: i64) -> Self {
        Self(self.0.iter().take_while(|it| it.end() <= end).cloned().collect())
    }

    pub(crate) fn common_len(&self, other: &Self) -> usize {
        self.0.iter().zip(&other.0).take_while(|(one, other)| Rc::ptr_eq(one, other)).count()
    }

    /// The batches and markers of a producer, the newest first.
    pub(crate) fn of_producer(&self, producer: i64) -> impl Iterator<Item = &Rc<Batch>> {
        self.0.iter().rev().filter(move |it| it.header.producer_id == producer)
    }

    /// The batches of a producer's current epoch, the newest first.
    pub(crate) fn window(&self, producer: i64) -> impl Iterator<Item = &Rc<Batch>> {
        let epoch = self.epoch(producer);
        let batches = self.of_producer(producer).filter(|it| !it.header.is_control);
        batches.take_while(move |it| it.header.producer_epoch == epoch).take(5)
    }

    fn epoch(&self, producer: i64) -> i16 {
        self.of_producer(producer).next().map_or(0, |it| it.header.producer_epoch)
    }

    /// The batch that a leader's log gets if `producer` sends these records now.
    pub(crate) fn next_batch(
        &self,
        log: &Log,
        producer: i64,
        records: &[(u8, Value)],
        now: Timestamp,
    ) -> Batch {
        let mut header = BatchHeader::new(now);
        header.base_offset = log.end();
        header.partition_leader_epoch = log.state.leader_epoch().unwrap();
        header.last_offset_delta = records.len().saturating_sub(1).try_into().unwrap();
        if producer != NON_IDEMPOTENT_PRODUCER {
            let last = self.window(producer).next().map(|it| it.header);
            (header.producer_id, header.producer_epoch) = (producer, self.epoch(producer));
            header.base_sequence = last.map_or(0, |it| it.base_sequence + it.last_offset_delta + 1);
            header.is_transactional = producer < TRANSACTIONAL_PRODUCERS;
        }
        let record = |(offset, &(key, value))| Record { offset, key, value };
        let records = (log.end()..).zip(records).map(record).collect();
        Batch { header, records, commits: None, has_left_window: false.into() }
    }

    /// The batch that a leader's log gets if it takes a retry of `sent` for a new one.
    pub(crate) fn next_retry(&self, log: &Log, sent: &Batch, now: Timestamp) -> Batch {
        let records: Vec<_> = sent.records.iter().map(|it| (it.key, it.value)).collect();
        let mut batch = self.next_batch(log, sent.header.producer_id, &records, now);
        batch.header.base_sequence = sent.header.base_sequence;
        batch
    }

    pub(crate) fn next_marker(
        &self,
        log: &Log,
        producer: i64,
        commits: bool,
        now: Timestamp,
    ) -> Batch {
        let mut batch = self.next_batch(log, producer, &[], now);
        let header = &mut batch.header;
        header.producer_epoch += i16::from(producer == TRANSACTION_V2_PRODUCER);
        (header.is_control, header.base_sequence) = (true, -1);
        Batch { commits: Some(commits), ..batch }
    }

    /// The data batches, the newest first, with whether each is committed, and the offset that has
    /// decided that. It is `None` in an open transaction.
    fn outcomes(&self) -> impl Iterator<Item = (&Batch, Option<(bool, i64)>)> {
        let mut markers = BTreeMap::new();
        self.0.iter().rev().filter_map(move |batch| {
            let BatchHeader { producer_id, base_offset, is_transactional, .. } = batch.header;
            if let Some(commits) = batch.commits {
                markers.insert(producer_id, (commits, base_offset));
                return None;
            }
            let own = (!is_transactional).then_some((true, base_offset));
            Some((&**batch, own.or_else(|| markers.get(&producer_id).copied())))
        })
    }

    /// The offsets that compaction may remove: markers, and aborted, superseded or deleting records.
    pub(crate) fn obsolete_offsets(&self) -> Vec<i64> {
        let markers = self.0.iter().filter(|it| it.header.is_control);
        let (mut offsets, mut has_later) =
            (markers.map(|it| it.base()).collect::<Vec<_>>(), [false; 256]);
        for (batch, outcome) in self.outcomes() {
            let Some((is_committed, _)) = outcome else { continue };
            for &Record { offset, key, value } in batch.records.iter().rev() {
                if !is_committed
                    || replace(&mut has_later[usize::from(key)], true)
                    || value.is_none()
                {
                    offsets.push(offset);
                }
            }
        }
        offsets
    }

    /// The first offset that is neither older than `expired_before` nor `removable`.
    pub(crate) fn first_retained(&self, expired_before: i64, removable: &[i64]) -> i64 {
        let live = self.0.iter().filter(|it| it.header.max_timestamp.as_millis() >= expired_before);
        let first = live.flat_map(|it| it.base()..it.end()).find(|it| !removable.contains(it));
        first.unwrap_or_else(|| self.0.last().map_or(0, |it| it.end()))
    }

    /// Whether these batches lack a tombstone or a marker at or above `offset`.
    pub(crate) fn lacks_deletion(&self, stored: &[Batch], offset: i64) -> bool {
        let count = |it: &Batch| {
            it.commits.iter().len() + it.records.iter().filter(|it| it.value.is_none()).count()
        };
        let mut later = self.0.iter().filter(|it| it.end() > offset);
        later.any(|it| find(stored, it.base()).map_or(0, count) < count(it))
    }

    /// Whether these batches lack a marker at or above `offset`.
    pub(crate) fn lacks_marker(&self, stored: &[Batch], offset: i64) -> bool {
        let mut markers = self.0.iter().filter(|it| it.end() > offset && it.commits.is_some());
        markers.any(|it| find(stored, it.base()).is_none_or(|kept| kept.commits.is_none()))
    }

    /// The first of these batches that is not of this history.
    pub(crate) fn find_foreign<'a>(&self, stored: &'a [Batch]) -> Option<&'a Batch> {
        stored.iter().find(|it| !find(&self.0, it.base()).is_some_and(|own| it.is_part_of(own)))
    }

    /// Checks a log that has the `stored` batches. It may lack only the `removable` offsets. A
    /// follower may not have the records of its `source` yet that have superseded those.
    pub(crate) fn check(&self, log: &Log, stored: &[Batch], removable: &[i64], source: &Self) {
        let foreign = self.find_foreign(stored);
        assert!(foreign.is_none(), "3, a batch of another history: {foreign:?}");
        self.check_complete(log.start(), stored, removable);
        self.check_read_committed(log, stored, source);
        for producer in 0..NON_IDEMPOTENT_PRODUCER {
            self.check_producer(log, stored, producer);
        }
    }

    pub(crate) fn check_complete(&self, start: i64, stored: &[Batch], removable: &[i64]) {
        let hole = self.find_hole(start, stored, removable);
        assert!(hole.is_none(), "3, a hole: offset {hole:?}");
    }

    /// The first offset from `start` on that is neither stored nor `removable`.
    pub(crate) fn find_hole(&self, start: i64, stored: &[Batch], removable: &[i64]) -> Option<i64> {
        self.0.iter().filter(|it| it.end() > start).find_map(|batch| {
            let kept = find(stored, batch.base());
            (batch.base().max(start)..batch.end()).find(|offset| {
                let has = |it: &Batch| {
                    it.commits.is_some() || it.records.iter().any(|it| it.offset == *offset)
                };
                !kept.is_some_and(has) && !removable.contains(offset)
            })
        })
    }

    /// Compaction must keep the header of each batch that a client may retry.
    pub(crate) fn check_retries_are_kept(&self, stored: &[Batch], deletable: i64) {
        for batch in (0..NON_IDEMPOTENT_PRODUCER).flat_map(|it| self.window(it)) {
            let is_kept = find(stored, batch.base()).is_some() || batch.may_be_forgotten(deletable);
            assert!(is_kept, "8, a batch that may be retried is removed: offset {}", batch.base());
        }
    }

    /// Whether this history commits a record with this key, by a batch or a marker that `other` lacks.
    fn commits_later(&self, other: &Self, key: u8) -> bool {
        let Some(first) = self.0.get(self.common_len(other)) else { return false };
        self.outcomes().any(|(batch, outcome)| {
            outcome.is_some_and(|(is_committed, at)| is_committed && at >= first.base())
                && batch.records.iter().any(|it| it.key == key)
        })
    }

    fn check_read_committed(&self, log: &Log, stored: &[Batch], source: &Self) {
        let (start, high_watermark) = (log.start(), log.state.high_watermark());
        let (aborted, stable) =
            (log.state.aborted_between(start, log.end()), log.last_stable_offset());
        // For each key, whether the log lacks its latest record.
        let (mut is_deleted, mut first_unstable) = ([None; 256], high_watermark);
        for (batch, outcome) in self.outcomes() {
            let base = batch.base();
            let kept = find(stored, base).map_or(&[][..], |it| &it.records);
            let is_visible = kept.iter().any(|it| it.offset >= start);
            if outcome.is_none_or(|(_, decided_at)| decided_at >= high_watermark) {
                first_unstable = first_unstable.min(base);
            }
            // A marker above a high watermark that has fallen was committed, and stays stable.
            if outcome.is_none() {
                assert!(
                    !is_visible || stable <= base.max(start),
                    "6, stable too early: offset {base}"
                );
            }
            let Some((is_committed, _)) = outcome else { continue };
            let mut own = aborted.iter().filter(|it| it.producer_id == batch.header.producer_id);
            let is_hidden = own.any(|it| (it.first_offset..it.last_offset).contains(&base));
            assert!(
                !is_visible || is_hidden != is_committed,
                "7, a wrong outcome of a transaction: offset {base}, {aborted:?}"
            );
            for record in batch.records.iter().rev().filter(|it| is_committed && it.offset >= start)
            {
                let is_deleted = &mut is_deleted[usize::from(record.key)];
                if kept.contains(record) {
                    let was_deleted = is_deleted.replace(false) == Some(true);
                    let is_stale = was_deleted && record.value.is_some();
                    let is_behind = || source.commits_later(self, record.key);
                    assert!(!is_stale || is_behind(), "7, a deleted key returns: {record:?}");
                } else {
                    is_deleted.get_or_insert(true);
                }
            }
        }
        assert!(
            stable >= first_unstable,
            "6, a low last stable offset: {stable} for {first_unstable}"
        );
    }

    /// A log may forget the batches of a producer that it no longer has, but must invent none.
    fn check_producer(&self, log: &Log, stored: &[Batch], producer: i64) {
        let entry = log.state.producers().producer(producer);
        let is_stored = |batch: &&Rc<Batch>| find(stored, batch.base()).is_some();
        let cached = || entry.into_iter().flat_map(|it| it.window().iter());
        let is_same = |cached: CachedBatch, batch: &Batch| {
            (cached.last_offset + 1, cached.first_sequence())
                == (batch.end(), batch.header.base_sequence)
        };
        for batch in self.window(producer).take_while(is_stored) {
            assert!(
                cached().any(|it| is_same(it, batch)),
                "8, a retry would be appended: offset {}, {entry:?}",
                batch.base()
            );
        }
        for cached in cached() {
            let is_own = self.of_producer(producer).any(|batch| is_same(cached, batch));
            assert!(is_own, "4, a producer of another history: {producer}, {cached:?}");
        }
        if self.of_producer(producer).next().as_ref().is_some_and(is_stored) {
            let epoch = entry.map(ProducerEntry::epoch);
            assert!(
                epoch == Some(self.epoch(producer)),
                "6, a wrong producer epoch: {producer}, {entry:?}"
            );
        }
        if let Some(first) = entry.and_then(ProducerEntry::current_transaction) {
            let mut open = self.of_producer(producer).take_while(|it| !it.header.is_control);
            assert!(open.any(|it| it.base() == first), "6, a hanging transaction: offset {first}");
        }
    }
}
