//! Compaction of a `PartitionLog`, between random appends, transactions and deletions.

use crate::codecs::{CODECS, COMPRESSIONS, Codecs, decode, encode, horizon};
use crate::seed::cases;
use crate::stored_log::{OwnedRecord, StoredLog, at, header_for};
use kafka_coordination::TopicPartition;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::log::{CleaningPlan, LogConfig};
use kafka_coordination::producer::{
    BatchHeader, Compression, EndMarker, MarkerKind, ProducerConfig, ProducerEntry, RecordBatch,
    TimestampType, encode_marker,
};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const ALL: Range<i64> = 0..i64::MAX;
const DELETE_RETENTION_MS: i64 = 10;
const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Debug)]
enum Operation {
    /// The producer -1 is none, 0 is idempotent, and 1 and 2 are transactional. Each record is a
    /// key, and whether it has a value.
    Produce {
        producer: i64,
        records: Vec<(Option<u8>, bool)>,
        compression: Compression,
        has_append_time: bool,
    },
    End {
        producer: i64,
        commits: bool,
        bumps_epoch: bool,
    },
    Roll,
    /// Raises the high watermark to this far below the log end.
    Replicate {
        lag: i64,
    },
    Wait {
        ms: i64,
    },
    DeleteRecords {
        offsets: i64,
    },
    Clean {
        keys: usize,
        has_segments: bool,
    },
}

fn operation() -> impl Strategy<Value = Operation> {
    let record = (prop::option::weighted(0.95, 0..5_u8), prop::bool::weighted(0.7));
    let compression =
        prop_oneof![12 => Just(Compression::None), 1 => prop::sample::select(&COMPRESSIONS[..])];
    let produce = (-1..3_i64, prop::collection::vec(record, 1..4), compression, any::<bool>());
    prop_oneof![
        40 => produce.prop_map(|(producer, records, compression, has_append_time)| {
            Operation::Produce { producer, records, compression, has_append_time }
        }),
        24 => (1..3_i64, any::<bool>(), any::<bool>()).prop_map(|(producer, commits, bumps_epoch)| {
            Operation::End { producer, commits, bumps_epoch }
        }),
        10 => Just(Operation::Roll),
        16 => prop_oneof![Just(0), 0..6_i64].prop_map(|lag| Operation::Replicate { lag }),
        8 => prop_oneof![4 => 0..2 * DELETE_RETENTION_MS, 1 => Just(DAY_MS)].prop_map(|ms| Operation::Wait { ms }),
        1 => (0..8_i64).prop_map(|offsets| Operation::DeleteRecords { offsets }),
        16 => (prop_oneof![1..4_usize, Just(100)], prop::bool::weighted(0.85))
            .prop_map(|(keys, has_segments)| Operation::Clean { keys, has_segments }),
    ]
}

struct Host {
    log: PartitionLog,
    stored: StoredLog,
    checkpoint: Option<i64>,
    now: i64,
    /// The epoch and the next sequence number of each producer.
    producers: BTreeMap<i64, (i16, i32)>,
    /// The base offsets of the batches in each producer's open transaction.
    open: BTreeMap<i64, Vec<i64>>,
    /// By the base offset of each batch of a decided transaction: the offset of its marker, and
    /// whether that commits.
    markers: BTreeMap<i64, (i64, bool)>,
}

/// A record of a producer that is not aborted, and the delete horizon of its batch.
type Records = BTreeMap<i64, (OwnedRecord, Option<i64>)>;

fn empty_log() -> PartitionLog {
    let partition = TopicPartition::new("prices", 0);
    PartitionLog::new(partition, ProducerConfig::default())
}

impl Host {
    fn run(segment_bytes: u64, operations: &[Operation], checks: bool) -> Self {
        let mut config = LogConfig::default();
        (config.compact, config.segment_bytes) = (true, segment_bytes);
        (config.min_cleanable_dirty_ratio, config.delete_retention_ms) = (0.0, DELETE_RETENTION_MS);
        let mut host = Self {
            log: empty_log(),
            stored: StoredLog::new(0, config, at(0)),
            checkpoint: None,
            now: 1_000,
            producers: BTreeMap::new(),
            open: BTreeMap::new(),
            markers: BTreeMap::new(),
        };
        for operation in operations {
            host.apply(operation, checks);
        }
        host
    }

    fn apply(&mut self, operation: &Operation, checks: bool) {
        let (end, now) = (self.log.end_offset(), at(self.now));
        match *operation {
            Operation::Produce { producer, ref records, compression, has_append_time } => {
                let record =
                    |(offset, &(key, has_value)): (i64, &(Option<u8>, bool))| OwnedRecord {
                        offset,
                        timestamp: self.now - offset * 7 % 5,
                        key: key.map(|key| vec![key]),
                        value: has_value.then(|| offset.to_string().into_bytes()),
                        headers: vec![(vec![1], None); offset as usize % 2],
                    };
                let records: Vec<_> = (end..).zip(records).map(record).collect();
                let mut header = BatchHeader { compression, ..header_for(&records) };
                if has_append_time {
                    header.timestamp_type = TimestampType::LogAppendTime;
                }
                if producer >= 0 {
                    let (epoch, sequence) = self.producers.entry(producer).or_default();
                    (header.producer_id, header.producer_epoch) = (producer, *epoch);
                    (header.base_sequence, header.is_transactional) = (*sequence, producer > 0);
                    *sequence += header.count;
                    self.open.entry(producer).or_default().push(end);
                }
                self.append(&encode(&header, &records));
            }
            Operation::End { producer, commits, bumps_epoch } => {
                let (epoch, sequence) = self.producers.entry(producer).or_default();
                if bumps_epoch {
                    (*epoch, *sequence) = (*epoch + 1, 0);
                }
                let kind = if commits { MarkerKind::Commit } else { MarkerKind::Abort };
                let marker = EndMarker { kind, coordinator_epoch: 0, timestamp: now };
                let marker = encode_marker(end, 0, producer, *epoch, marker);
                self.append(&marker);
                let batches = self.open.remove(&producer).unwrap_or_default();
                self.markers.extend(batches.into_iter().map(|batch| (batch, (end, commits))));
            }
            Operation::Roll if self.stored.active().base_offset < end => self.stored.roll(end, now),
            Operation::Roll => {}
            Operation::Replicate { lag } => {
                let ends = self.stored.batches(ALL).map(|it| it.header().last_offset() + 1);
                self.log
                    .advance_high_watermark(ends.filter(|it| *it <= end - lag).last().unwrap_or(0));
            }
            Operation::Wait { ms } => {
                self.now += ms;
                self.log.expire_producers(at(self.now));
            }
            Operation::DeleteRecords { offsets } => {
                let start = (self.log.start_offset() + offsets).min(self.log.high_watermark());
                self.log.advance_start_offset(start);
            }
            Operation::Clean { keys, has_segments } => self.clean(keys, has_segments, checks),
        }
    }

    fn append(&mut self, bytes: &[u8]) {
        self.log.replay(&RecordBatch::read(bytes).unwrap(), at(self.now)).unwrap();
        self.stored.append(bytes, at(self.now));
    }

    fn plan(&self, has_segments: bool) -> CleaningPlan {
        let (offsets, config, now) = (self.log.offsets(), &self.stored.config, at(self.now));
        let plan = if has_segments {
            CleaningPlan::new(&self.stored.segments, offsets, self.checkpoint, config, now)
        } else {
            CleaningPlan::without_segments(offsets, self.checkpoint, config, now)
        };
        plan.unwrap().with_batch_bytes_max(u64::MAX)
    }

    fn batches(&self, offsets: Range<i64>) -> impl Iterator<Item = RecordBatch<'_>> {
        self.stored.batches(ALL).filter(move |it| offsets.contains(&it.header().base_offset))
    }

    /// Runs a round, whether it is due or not.
    fn clean(&mut self, keys: usize, has_segments: bool, checks: bool) {
        let plan = self.plan(has_segments).with_map_keys_max(keys);
        let uncleanable = |host: &Self| -> Vec<Vec<u8>> {
            let offsets = plan.first_uncleanable_offset()..i64::MAX;
            host.batches(offsets).map(|it| it.bytes().to_vec()).collect()
        };
        let before = checks.then(|| (self.consume(), self.records(), uncleanable(self)));
        // Some rounds read the records in parts.
        let record_bytes_max = if self.log.end_offset() % 2 == 0 { 0 } else { 1 << 20 };
        let codec = Codecs { record_bytes_max, ..CODECS };
        let mut map = self.log.begin_cleaning(plan.clone()).unwrap();
        for batch in self.batches(map.offsets()) {
            if map.add(&batch, Some(&codec)).unwrap().is_break() {
                break;
            }
        }
        let mut cleaner = map.finish().unwrap();
        while let Some(offsets) = cleaner.group() {
            let mut kept = BTreeMap::new();
            for batch in self.stored.batches(ALL) {
                let offset = batch.header().base_offset;
                let bytes = if offsets.contains(&offset) {
                    cleaner.clean(&batch, Some(&codec)).unwrap()
                } else {
                    Some(batch.bytes())
                };
                kept.extend(bytes.map(|bytes| (offset, bytes.to_vec())));
            }
            let group = cleaner.finish_group().unwrap();
            let bases: Vec<_> = self.stored.segments.iter().map(|it| it.base_offset).collect();
            let index = |offset| bases.partition_point(|base| *base < offset);
            let old = index(offsets.start)..index(offsets.end);
            // Without segments the group may end inside the last of these.
            let end = bases.get(old.end).copied().unwrap_or(i64::MAX);
            let bytes: Vec<_> = kept.range(offsets.start..end).map(|it| &it.1[..]).collect();
            self.stored.replace(old, &bytes.concat(), group.modified);
            self.log.apply_cleaned(&group);
            if let Some((values, ..)) = &before {
                assert_eq!(&self.consume(), values, "invariant 4");
                self.check_transactions();
            }
        }
        self.checkpoint = Some(cleaner.end_offset());
        assert!(!plan.is_due() || cleaner.end_offset() > plan.first_dirty_offset(), "invariant 9");
        if let Some((_, records, batches)) = before {
            assert_eq!(uncleanable(self), batches, "invariant 5");
            self.check_records(&records);
            self.check_replay();
        }
    }

    /// The values with which a `read_committed` consumer ends. Like a client, it knows only the
    /// batches and the aborted transactions of the response.
    fn consume(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let offsets = self.log.start_offset()..self.log.offsets().last_stable;
        let mut announced = self.log.aborted_between(offsets.start, offsets.end);
        let (mut aborting, mut values) = (BTreeSet::new(), BTreeMap::new());
        for batch in self.batches(0..offsets.end) {
            let header = batch.header();
            if header.last_offset() < offsets.start {
                continue;
            }
            let begun = announced.extract_if(.., |it| it.first_offset <= header.last_offset());
            aborting.extend(begun.map(|it| it.producer_id));
            if header.is_control {
                if decode(&batch).iter().any(|it| it.key.as_deref() == Some(&[0; 4])) {
                    aborting.remove(&header.producer_id);
                }
            } else if !(header.is_transactional && aborting.contains(&header.producer_id)) {
                for record in decode(&batch).into_iter().filter(|it| offsets.contains(&it.offset)) {
                    match (record.key, record.value) {
                        (Some(key), Some(value)) => drop(values.insert(key, value)),
                        (Some(key), None) => drop(values.remove(&key)),
                        (None, _) => {}
                    }
                }
            }
        }
        values
    }

    /// The records from the log start on.
    fn records(&self) -> Records {
        let mut records = Records::new();
        for batch in self.stored.batches(ALL).filter(|it| !it.header().is_control) {
            if self.markers.get(&batch.header().base_offset).is_none_or(|(_, commits)| *commits) {
                records.extend(
                    decode(&batch).into_iter().map(|it| (it.offset, (it, horizon(&batch)))),
                );
            }
        }
        records.split_off(&self.log.start_offset())
    }

    fn check_records(&self, before: &Records) {
        let after = self.records();
        for (offset, (record, _)) in &after {
            assert_eq!(record, &before[offset].0, "invariant 5");
        }
        for (&offset, (record, old_horizon)) in before {
            if record.key.is_none() || record.value.is_some() {
                continue;
            }
            let has_key = |(_, (other, _)): (_, &(OwnedRecord, _))| other.key == record.key;
            let is_first = !after.range(..offset).any(has_key);
            let holds = match after.get(&offset) {
                Some((_, horizon)) => {
                    (horizon.is_none() || is_first)
                        && old_horizon.is_none_or(|it| *horizon == Some(it))
                }
                None => {
                    before.range(offset + 1..).any(has_key)
                        || (is_first && old_horizon.is_some_and(|it| it <= self.now))
                }
            };
            assert!(holds, "invariant 6, offset {offset}");
        }
    }

    fn check_transactions(&self) {
        let counts: BTreeMap<_, _> = self
            .stored
            .batches(ALL)
            .map(|it| (it.header().base_offset, it.header().count))
            .collect();
        for batch in self.stored.batches(ALL) {
            let &BatchHeader { base_offset, producer_id, .. } = batch.header();
            let Some(&(marker, commits)) = self.markers.get(&base_offset) else { continue };
            assert_eq!(counts.get(&marker), Some(&1), "invariant 7, batch {base_offset}");
            // The transaction index begins at the log start offset.
            if marker < self.log.start_offset() {
                continue;
            }
            let is_covered = self.log.transaction_index(ALL).any(|it| {
                it.producer_id == producer_id
                    && (it.first_offset..it.last_offset).contains(&base_offset)
            });
            assert_eq!(is_covered, !commits, "invariant 7, batch {base_offset}");
        }
    }

    fn check_replay(&self) {
        let mut replayed = empty_log();
        for batch in self.stored.batches(ALL) {
            replayed.replay(&batch, at(self.now)).unwrap();
        }
        for (id, restored) in replayed.producers().producers() {
            let open =
                self.log.producers().producer(id).and_then(ProducerEntry::current_transaction);
            assert_eq!(restored.current_transaction(), open, "invariant 8");
        }
        // Once records are deleted, epochs and sequence numbers come from a snapshot.
        if self.log.start_offset() > 0 {
            return;
        }
        assert_eq!(replayed.end_offset(), self.log.end_offset(), "invariant 8");
        for (id, entry) in self.log.producers().producers() {
            let restored = replayed.producers().producer(id).expect("invariant 8");
            assert_eq!(restored.epoch(), entry.epoch(), "invariant 8");
            // The replay also has the batches from before the producer expired.
            // A batch that has lost records may have a lower timestamp.
            let [window, restored] = [entry, restored].map(|entry| {
                let batches = entry.window().iter();
                batches
                    .map(|it| (it.last_sequence, it.last_offset, it.offset_delta))
                    .collect::<Vec<_>>()
            });
            assert!(restored.ends_with(&window), "invariant 8: {restored:?} for {window:?}");
        }
    }
}

#[test]
fn a_replay_after_compaction_restores_all_five_batches_of_a_producer() {
    let (records, compression) = (vec![(Some(0), true)], Compression::None);
    let produce = Operation::Produce { producer: 0, records, compression, has_append_time: false };
    let mut operations = vec![produce; 8];
    let clean = Operation::Clean { keys: 100, has_segments: true };
    operations.extend([Operation::Roll, Operation::Replicate { lag: 0 }, clean]);
    let host = Host::run(1_000, &operations, true);
    let batches = host.batches(ALL).map(|it| (it.header().base_sequence, it.header().count));
    assert_eq!(batches.collect::<Vec<_>>(), [(3, 0), (4, 0), (5, 0), (6, 0), (7, 1)]);
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn lg_4_to_8_compaction_changes_nothing_that_a_consumer_or_a_replica_depends_on(
        segment_bytes in 100..1_000_u64,
        operations in prop::collection::vec(operation(), 0..100),
    ) {
        Host::run(segment_bytes, &operations, true);
    }

    #[test]
    fn lg_9_rounds_with_a_small_map_reach_the_records_of_one_round_with_a_large_map(
        segment_bytes in 100..1_000_u64,
        operations in prop::collection::vec(operation(), 0..50),
        keys in 0..4_usize,
    ) {
        let [small, large] = [keys, usize::MAX].map(|keys| {
            let mut host = Host::run(segment_bytes, &operations, false);
            while host.plan(true).is_due() {
                host.clean(keys, true, false);
            }
            host.records().into_values().map(|(record, _)| record).collect::<Vec<_>>()
        });
        prop_assert_eq!(small, large);
    }
}
