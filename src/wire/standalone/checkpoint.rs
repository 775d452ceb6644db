//! Checkpoints: when one is due, its encoding in steps, and its decoding.
//!
//! A checkpoint has the topics and the index as they were at its number. Its logs are taken later, one
//! after the other, so they may have batches of later writes. It is stored only after those writes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

use super::format::{
    self, Damage, Kind, LogKey, Object, Row, TopicChange, array, ensure, number, put_number,
    put_rows, seal,
};
use super::journal::Position;
use super::logs::Logs;
use super::storage::{Purpose, StorageRequest};
use super::{Broker, BrokerError};
use crate::broker::{LogError, PartitionLog};
use crate::codec::{Reader, put_compact_bytes, put_compact_count, put_compact_string, put_varlong};
use crate::events::info;
use crate::topic::{TopicId, TopicIdPartition};

/// How many partitions one step of a checkpoint or of retention visits.
pub(super) const STEP_PARTITIONS: usize = 1024;
/// By how many times the size of a checkpoint the journal grows before the next.
const GROWTH_FACTOR: u64 = 3;
/// The growth that is enough, however few writes it took.
const ENOUGH_BYTES: u64 = 64 << 20;
/// How many rows make an object of the index, for each write between two checkpoints.
const PART_ROWS_PER_WRITE: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// The growth of the journal since the last checkpoint began.
    writes: u64,
    bytes: u64,
    pub(super) last_size: u64,
    /// Whether the next is due however little the journal has grown.
    pub(super) is_requested: bool,
    part_count: u32,
    current: Option<Current>,
}

#[derive(Debug)]
struct Current {
    encoder: Encoder,
    stage: Stage,
    /// How many of its objects are being created.
    unstored: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Encoding,
    /// It waits for its parts of the index, and for the batches that its logs have.
    Waiting(Position),
    Storing,
}

impl Checkpoints {
    pub(super) const fn add_write(&mut self, bytes: usize) {
        self.writes += 1;
        self.bytes += bytes as u64;
    }

    pub(super) fn has_step(&self) -> bool {
        self.current.as_ref().is_some_and(|it| it.stage == Stage::Encoding)
    }

    const fn is_due(&self, writes: u64) -> bool {
        let has_grown = self.writes >= writes || self.bytes >= ENOUGH_BYTES;
        self.is_requested || has_grown && self.bytes >= GROWTH_FACTOR * self.last_size
    }
}

impl Broker {
    /// Takes one step.
    pub(super) fn advance_checkpoint(&mut self) -> Result<(), BrokerError> {
        if self.checkpoints.current.is_none()
            && self.checkpoints.is_due(self.config.checkpoint_writes)
        {
            self.begin_checkpoint();
        }
        let Some(current) = &mut self.checkpoints.current else { return Ok(()) };
        let object = Object(Kind::Checkpoint, current.encoder.number);
        if current.stage == Stage::Encoding
            && current.encoder.step(&self.logs).map_err(|error| Damage::from(error).of(&object))?
        {
            self.logs.deleted_topics = None;
            current.stage = Stage::Waiting(self.journal.end());
        }
        // If a batch were lost after a checkpoint has it, its retry would count as a duplicate.
        if let Stage::Waiting(position) = current.stage
            && self.journal.is_committed(position)
            && current.unstored == 0
        {
            let bytes = current.encoder.finish(&self.logs);
            self.checkpoints.last_size = bytes.len() as u64;
            self.storage
                .submit(StorageRequest::create(object, [bytes].into()), Purpose::Checkpoint);
            current.stage = Stage::Storing;
            current.unstored = 1;
        }
        Ok(())
    }

    fn begin_checkpoint(&mut self) {
        if self.logs.next_write == self.logs.objects.newest_checkpoint {
            self.journal.request_write();
            return;
        }
        let writes = usize::try_from(self.config.checkpoint_writes).unwrap_or(usize::MAX);
        let min_rows = writes.saturating_mul(PART_ROWS_PER_WRITE);
        let parts = take_parts(&mut self.logs, min_rows, &mut self.checkpoints.part_count);
        let unstored = parts.len();
        for (object, bytes) in parts {
            self.storage
                .submit(StorageRequest::create(object, [bytes].into()), Purpose::Checkpoint);
        }
        self.logs.deleted_topics = Some(BTreeMap::new());
        let encoder = Encoder::new(&self.logs);
        self.checkpoints.current = Some(Current { encoder, stage: Stage::Encoding, unstored });
        self.checkpoints.writes = 0;
        self.checkpoints.bytes = 0;
        self.checkpoints.is_requested = false;
    }

    pub(super) fn checkpoint_object_stored(&mut self) {
        let Some(current) = &mut self.checkpoints.current else { return };
        current.unstored -= 1;
        let Some(stored) = self.checkpoints.current.take_if(|it| it.stage == Stage::Storing) else {
            return;
        };
        let Encoder { number, coordinator_offsets: [groups, transactions], .. } = stored.encoder;
        info!(number, bytes = self.checkpoints.last_size, "a checkpoint was stored");
        self.logs.objects.checkpoint_stored(number, self.journal.next_write);
        // This lets the logs forget their aborted transactions.
        self.logs.groups.advance_start_offset(groups);
        self.logs.transactions.advance_start_offset(transactions);
    }
}

/// Encodes the new objects of the index. `part_count` counts those of the current epoch.
pub(super) fn take_parts(
    logs: &mut Logs,
    min_rows: usize,
    part_count: &mut u32,
) -> Vec<(Object, Bytes)> {
    let next_part = || {
        *part_count = part_count.wrapping_add(1);
        u64::from(logs.epoch.unsigned_abs()) << 32 | u64::from(*part_count)
    };
    let encode = |(number, rows): (u64, Vec<Row>)| {
        let object = Object(Kind::Index, number);
        let mut header = Vec::new();
        put_rows(&rows, &mut header);
        (object, seal(object, &[&header]).into())
    };
    logs.objects.take_parts(min_rows, next_part).into_iter().map(encode).collect()
}

/// An array whose count is not known yet.
#[derive(Debug, Default)]
struct Section {
    count: usize,
    bytes: Vec<u8>,
}

impl Section {
    const fn next_element(&mut self) -> &mut Vec<u8> {
        self.count += 1;
        &mut self.bytes
    }

    fn count_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_compact_count(Some(self.count), &mut bytes);
        bytes
    }
}

#[derive(Debug)]
pub(super) struct Encoder {
    number: u64,
    /// The topics that are left, last first, each with its partition count at the start.
    topics_left: Vec<(TopicId, i32)>,
    /// The next partition of the last of these.
    next_partition: i32,
    topics: Section,
    logs: Section,
    index: Vec<u8>,
    coordinator_offsets: [i64; 2],
}

impl Encoder {
    /// O(topics + objects of the index + rows that are in none).
    pub(super) fn new(logs: &Logs) -> Self {
        let mut index = Vec::new();
        put_compact_count(Some(logs.objects.parts.len()), &mut index);
        for (end, part) in &logs.objects.parts {
            put_number(*part, &mut index);
            put_number(*end, &mut index);
        }
        put_rows(&logs.objects.tail, &mut index);
        let topics = logs.image.topics().map(|topic| (topic.id(), topic.partition_count()));
        Self {
            number: logs.next_write,
            topics_left: topics.collect(),
            next_partition: 0,
            topics: Section::default(),
            logs: Section::default(),
            index,
            coordinator_offsets: [0; 2],
        }
    }

    /// Encodes some logs. Returns whether these were the last.
    pub(super) fn step(&mut self, logs: &Logs) -> Result<bool, LogError> {
        for _ in 0..STEP_PARTITIONS {
            let Some(&(id, partitions)) = self.topics_left.last() else {
                self.add_log(LogKey::Groups, &logs.groups)?;
                self.add_log(LogKey::Transactions, &logs.transactions)?;
                self.coordinator_offsets =
                    [logs.groups.end_offset(), logs.transactions.end_offset()];
                return Ok(true);
            };
            let topic = logs.topics.0.get(&id).or_else(|| logs.deleted_topics.as_ref()?.get(&id));
            let found = topic.and_then(|it| Some((it, it.partition(self.next_partition)?)));
            let (topic, partition) = found.ok_or(LogError::NotLeader)?;
            if self.next_partition == 0 {
                let name = topic.name.clone();
                let change =
                    TopicChange::Create { id, name, partitions, configs: topic.configs.clone() };
                change.encode(self.topics.next_element());
            }
            let key = LogKey::Partition(TopicIdPartition::new(id, self.next_partition));
            self.add_log(key, &partition.log)?;
            self.next_partition += 1;
            if self.next_partition == partitions {
                self.topics_left.pop();
                self.next_partition = 0;
            }
        }
        Ok(false)
    }

    fn add_log(&mut self, key: LogKey, log: &PartitionLog) -> Result<(), LogError> {
        if log.end_offset() > 0 {
            let checkpoint = log.begin_checkpoint()?.into_uncommitted_bytes();
            let out = self.logs.next_element();
            key.encode(out);
            put_compact_bytes(Some(&checkpoint), out);
        }
        Ok(())
    }

    /// Returns the object. All that the logs had at the last step must be committed.
    pub(super) fn finish(&mut self, logs: &Logs) -> Bytes {
        let start = &mut Vec::new();
        put_varlong(logs.epoch.into(), start);
        put_compact_string(Some(&logs.cluster_id), start);
        let end = &mut core::mem::take(&mut self.index);
        put_number(logs.next_write, end);
        // These are taken last, so that they include the writes below the start offset of each log.
        let obsolete = logs.objects.obsolete_writes();
        put_compact_count(Some(obsolete.len()), end);
        let mut previous = 0;
        for write in obsolete {
            put_number(write - previous, end);
            previous = write;
        }
        let topics = core::mem::take(&mut self.topics);
        let states = core::mem::take(&mut self.logs);
        let header: [&[u8]; 6] = [
            start,
            &topics.count_bytes(),
            &topics.bytes,
            &states.count_bytes(),
            &states.bytes,
            end,
        ];
        seal(Object(Kind::Checkpoint, self.number), &header).into()
    }
}

/// What is left to load after a checkpoint.
#[derive(Debug, Default)]
pub(super) struct Restored {
    /// The rows that follow those of the objects of the index.
    pub(super) tail: Vec<Row>,
    /// The replay must get this far: the logs have batches of the writes below it.
    pub(super) least_next_write: u64,
}

/// Fills new `logs`, whose `next_write` is the checkpoint's number.
pub(super) fn restore(logs: &mut Logs, reader: &mut Reader<'_>) -> Result<Restored, Damage> {
    logs.epoch = number(reader)?;
    logs.cluster_id = reader.compact_string("cluster id")?.into();
    array(reader, |reader| logs.apply(TopicChange::decode(reader)?).map(drop))?;
    array(reader, |reader| {
        let key = LogKey::decode(reader)?;
        logs.restore_log(key, reader.compact_bytes("log")?.unwrap_or_default())
    })?;
    array(reader, |reader| {
        let part = number(reader)?;
        logs.objects.parts.insert(number(reader)?, part);
        Ok(())
    })?;
    let restored = Restored { tail: format::rows(reader)?, least_next_write: number(reader)? };
    let mut write = 0_u64;
    array(reader, |reader| {
        write = write.saturating_add(number(reader)?);
        ensure(write < restored.least_next_write, "an obsolete write is out of range")?;
        logs.objects.add_obsolete_records(write);
        Ok(())
    })?;
    ensure(reader.len() == 0, "bytes follow its end")?;
    Ok(restored)
}
