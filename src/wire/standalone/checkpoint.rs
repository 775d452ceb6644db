//! Checkpoints: when one is due, its encoding in steps, and its decoding.
//!
//! A checkpoint has the topics and the index as they were at its number. Its logs and the topics' configs
//! are taken later, one after the other, so they may have batches and changes of later writes. It is stored
//! only after those writes.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

use super::cleaned::Cleaned;
use super::format::{
    Damage, Kind, LogKey, Object, Sealer, TopicChange, array, ensure, number, put_number,
    read_compacts,
};
use super::journal::Position;
use super::logs::Logs;
use super::parts::{NewPart, Part};
use super::rows::{self, Listing};
use super::storage::{Purpose, StorageRequest};
use super::{Broker, BrokerError};
use crate::broker::{LogError, PartitionLog, StepwiseCheckpoint};
use crate::codec::{Reader, put_compact_bytes, put_compact_count, put_compact_string, put_varlong};
use crate::events::{error, info};
use crate::time::{Monotonic, Timestamp};
use crate::topic::{TopicId, TopicIdPartition};

/// How many partitions one step of a checkpoint or of retention visits.
pub(super) const STEP_PARTITIONS: usize = 1024;
/// After how many bytes a step of a checkpoint begins no further log, record or buffer.
const STEP_BYTES: usize = 256 << 10;
/// By how many times the size of a checkpoint the journal grows before the next.
const GROWTH_FACTOR: u64 = 3;
/// The growth that is enough, however few writes it took.
const ENOUGH_BYTES: u64 = 64 << 20;
/// A load waits for each write, however small. From this many on, each counts as `WRITE_COST_BYTES`.
const MANY_WRITES: u64 = 4_096;
const WRITE_COST_BYTES: u64 = 12 << 10;
/// How many checkpoints one deletion can need.
const DELETION_BURST: i64 = 4;
/// The time between further checkpoints for deletions: for each byte of one, and at most.
const DELETION_MS_PER_BYTE: i64 = 4;
const MAX_DELETION_INTERVAL_MS: i64 = 600_000;
/// The longest length that the format has for a log, and so for a whole checkpoint.
const MAX_BYTES: u64 = i32::MAX as u64;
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
    /// When the intervals of all checkpoints for deletions end, one after the other.
    deletions_paid_until: Option<Monotonic>,
    part_count: u32,
    current: Option<Current>,
}

#[derive(Debug)]
struct Current {
    /// The objects of the index that are not encoded yet.
    parts: VecDeque<NewPart>,
    encoder: Encoder,
    stage: Stage,
    /// How many of its objects are not stored yet.
    unstored: usize,
}

#[derive(Debug)]
enum Stage {
    Encoding,
    /// It waits for its parts of the index, and for the batches that its logs have.
    Waiting(Position),
    Sealing(Sealer),
    Storing,
}

impl Checkpoints {
    pub(super) const fn add_write(&mut self, bytes: usize) {
        self.writes += 1;
        self.bytes += bytes as u64;
    }

    pub(super) fn has_step(&self) -> bool {
        let stage = self.current.as_ref().map(|it| &it.stage);
        matches!(stage, Some(Stage::Encoding | Stage::Sealing(_)))
    }

    const fn is_due(&self, writes: u64) -> bool {
        let has_grown = self.writes >= writes || self.bytes >= ENOUGH_BYTES;
        let least_bytes = GROWTH_FACTOR * self.last_size;
        let is_slow = self.writes >= MANY_WRITES && self.writes * WRITE_COST_BYTES >= least_bytes;
        self.is_requested || has_grown && (self.bytes >= least_bytes || is_slow)
    }

    /// Asks for a checkpoint that only lets deleted records go. One deletion gets its checkpoints at once.
    /// A trickle of them would write the whole state again and again, so it waits in proportion to that.
    pub(super) fn request_for_deletions(&mut self, now: Monotonic) {
        let bytes = i64::try_from(self.last_size).unwrap_or(i64::MAX);
        let interval_ms = bytes.saturating_mul(DELETION_MS_PER_BYTE).min(MAX_DELETION_INTERVAL_MS);
        let paid_until = self.deletions_paid_until.map_or(now, |it| it.max(now));
        let has_credit = paid_until.millis_since(now) <= (DELETION_BURST - 1) * interval_ms;
        if has_credit && !self.is_requested {
            self.is_requested = true;
            self.deletions_paid_until = Some(paid_until.saturating_add(interval_ms));
        }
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
        if let Some(part) = current.parts.pop_front() {
            let request = StorageRequest::create(part.object, [part.encode()].into());
            self.storage.submit(request, Purpose::Checkpoint);
        }
        if matches!(current.stage, Stage::Encoding)
            && current.parts.is_empty()
            && current
                .encoder
                .step(&mut self.logs)
                .map_err(|error| Damage::from(error).of(&object))?
        {
            self.logs.deleted_topics = None;
            current.stage = Stage::Waiting(self.journal.end());
        }
        // If a batch were lost after a checkpoint has it, its retry would count as a duplicate.
        if let Stage::Waiting(position) = current.stage
            && self.journal.is_committed(position)
            && current.unstored == 0
        {
            match current.encoder.finish(&self.logs) {
                Ok(sealer) => current.stage = Stage::Sealing(sealer),
                // No load could read it, and it would let the writes before it be deleted.
                Err(TooLarge(bytes)) => {
                    error!(%object, bytes, "a checkpoint is too large to store, so the journal grows");
                    self.checkpoints.last_size = bytes;
                    self.checkpoints.current = None;
                    return Ok(());
                }
            }
        }
        if let Stage::Sealing(sealer) = &mut current.stage
            && let Some(buffers) = sealer.step(STEP_BYTES)
        {
            self.checkpoints.last_size = buffers.iter().map(|it| it.len() as u64).sum();
            self.storage.submit(StorageRequest::create(object, buffers), Purpose::Checkpoint);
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
        let parts = self.logs.take_parts(min_rows, &mut self.checkpoints.part_count);
        // Each checkpoint lets objects go by these counts.
        if cfg!(debug_assertions) {
            self.logs.check_invariants();
        }
        let unstored = parts.len();
        self.logs.deleted_topics = Some(BTreeMap::new());
        let encoder = Encoder::new(&self.logs);
        self.checkpoints.current =
            Some(Current { parts, encoder, stage: Stage::Encoding, unstored });
        self.checkpoints.writes = 0;
        self.checkpoints.bytes = 0;
        self.checkpoints.is_requested = false;
    }

    pub(super) fn checkpoint_object_stored(&mut self) {
        let Some(current) = &mut self.checkpoints.current else { return };
        current.unstored -= 1;
        let Some(stored) =
            self.checkpoints.current.take_if(|it| matches!(it.stage, Stage::Storing))
        else {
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

/// An array whose count is not known yet.
#[derive(Debug, Default)]
struct Section {
    count: usize,
    buffers: Vec<Bytes>,
    /// What follows these.
    bytes: Vec<u8>,
}

impl Section {
    const fn next_element(&mut self) -> &mut Vec<u8> {
        self.count += 1;
        &mut self.bytes
    }

    fn end_buffer(&mut self) {
        if !self.bytes.is_empty() {
            self.buffers.push(core::mem::take(&mut self.bytes).into());
        }
    }

    fn move_to(&mut self, out: &mut Vec<Bytes>) {
        let mut count = Vec::new();
        put_compact_count(Some(self.count), &mut count);
        out.push(count.into());
        self.end_buffer();
        out.append(&mut self.buffers);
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
    /// What the format versions 3 and 4 have added at the end.
    details: Vec<u8>,
    /// How many coordinators' logs are encoded, and the next one.
    encoded_coordinators: usize,
    coordinator: Option<StepwiseCheckpoint>,
    coordinator_offsets: [i64; 2],
}

impl Encoder {
    /// O(topics + compacted partitions + objects of the index + rows that are in none).
    pub(super) fn new(logs: &Logs) -> Self {
        let mut index = Vec::new();
        put_compact_count(Some(logs.objects.parts.0.len()), &mut index);
        for (end, part) in &logs.objects.parts.0 {
            put_number(part.number, &mut index);
            put_number(*end, &mut index);
        }
        let tail = logs.listing(logs.tail());
        rows::put_rows(&tail.rows, &mut index);
        let mut details = Vec::new();
        put_varlong(logs.upgrade_time.unwrap_or_default().as_millis(), &mut details);
        tail.put_details(&mut details);
        logs.cleaned.encode(&mut details);
        put_compact_count(Some(logs.fences.len()), &mut details);
        for fence in &logs.fences {
            put_number(*fence, &mut details);
        }
        details.push(logs.compacts.into());
        let topics = logs.image.topics().map(|topic| (topic.id(), topic.partition_count()));
        Self {
            number: logs.next_write,
            topics_left: topics.collect(),
            next_partition: 0,
            topics: Section::default(),
            logs: Section::default(),
            index,
            details,
            encoded_coordinators: 0,
            coordinator: None,
            coordinator_offsets: [0; 2],
        }
    }

    /// Encodes some logs, or a part of a coordinator's. Returns whether that was the last.
    pub(super) fn step(&mut self, logs: &mut Logs) -> Result<bool, LogError> {
        let is_complete = self.add_partitions(logs)? && self.add_coordinators(logs)?;
        self.topics.end_buffer();
        self.logs.end_buffer();
        Ok(is_complete)
    }

    fn add_partitions(&mut self, logs: &Logs) -> Result<bool, LogError> {
        for _ in 0..STEP_PARTITIONS {
            if self.topics.bytes.len() + self.logs.bytes.len() >= STEP_BYTES {
                break;
            }
            let Some(&(id, partitions)) = self.topics_left.last() else { return Ok(true) };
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

    fn add_coordinators(&mut self, logs: &mut Logs) -> Result<bool, LogError> {
        let coordinators =
            [(LogKey::Groups, &mut logs.groups), (LogKey::Transactions, &mut logs.transactions)];
        let coordinators = coordinators.into_iter().zip(&mut self.coordinator_offsets);
        for ((key, log), offset) in coordinators.skip(self.encoded_coordinators) {
            if self.coordinator.is_none() && log.end_offset() > 0 {
                *offset = log.end_offset();
                self.coordinator = Some(StepwiseCheckpoint::begin(log)?);
            }
            if let Some(checkpoint) = &mut self.coordinator {
                let Some(buffers) = checkpoint.step(log, STEP_BYTES) else { return Ok(false) };
                let out = self.logs.next_element();
                key.encode(out);
                put_compact_count(Some(buffers.iter().map(Bytes::len).sum()), out);
                self.logs.end_buffer();
                self.logs.buffers.extend(buffers);
            }
            self.coordinator = None;
            self.encoded_coordinators += 1;
        }
        Ok(true)
    }

    /// Ends the header. All that the logs had at the last step must be committed.
    pub(super) fn finish(&mut self, logs: &Logs) -> Result<Sealer, TooLarge> {
        let mut start = Vec::new();
        put_varlong(logs.epoch.into(), &mut start);
        put_compact_string(Some(&logs.cluster_id), &mut start);
        let end = &mut self.index;
        put_number(logs.next_write, end);
        // These are taken last, so that they include the writes below the start offset of each log.
        let obsolete = logs.objects.obsolete_writes();
        put_compact_count(Some(obsolete.len()), end);
        let mut previous = 0;
        for write in obsolete {
            put_number(write - previous, end);
            previous = write;
        }
        end.append(&mut self.details);
        let mut header = Vec::from([start.into()]);
        self.topics.move_to(&mut header);
        self.logs.move_to(&mut header);
        header.push(core::mem::take(end).into());
        let bytes = header.iter().map(|it| it.len() as u64).sum();
        if bytes > MAX_BYTES {
            return Err(TooLarge(bytes));
        }
        Ok(Sealer::new(Object(Kind::Checkpoint, self.number), header))
    }
}

/// The size of a checkpoint that its format cannot hold.
#[derive(Debug)]
pub(super) struct TooLarge(u64);

/// What is left to load after a checkpoint.
#[derive(Debug, Default)]
pub(super) struct Restored {
    /// The rows that follow those of the objects of the index.
    pub(super) tail: Listing,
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
        let part = Part { number: number(reader)?, ..Part::default() };
        logs.objects.parts.0.insert(number(reader)?, part);
        Ok(())
    })?;
    let mut restored =
        Restored { tail: Listing::of(rows::rows(reader)?), least_next_write: number(reader)? };
    let mut write = 0_u64;
    array(reader, |reader| {
        write = write.saturating_add(number(reader)?);
        ensure(write < restored.least_next_write, "an obsolete write is out of range")?;
        logs.objects.add_obsolete_records(write);
        Ok(())
    })?;
    if reader.len() > 0 {
        logs.upgrade_time = Some(Timestamp::from_millis(number(reader)?));
        restored.tail.read_details(reader)?;
        logs.cleaned = Cleaned::decode(reader)?;
        logs.fences = array(reader, number)?;
        logs.compacts = read_compacts(reader)?;
    }
    ensure(reader.len() == 0, "bytes follow its end")?;
    Ok(restored)
}

#[cfg(test)]
mod tests {
    use super::super::{BrokerConfig, Output, StorageResponse};
    use super::*;
    use crate::{ManualClock, SeededRandom, Timestamp};
    use alloc::vec;

    /// No test can build so large a state, so this adds shared buffers to a checkpoint in progress.
    #[test]
    fn a_checkpoint_that_is_too_large_for_its_format_is_not_stored() {
        let config = BrokerConfig::new("localhost", 9092);
        let mut broker = Broker::new(config, SeededRandom::new(0)).unwrap();
        let clock = ManualClock::new(Timestamp::from_millis(0));
        broker.load = None;
        broker.storage = <_>::default();
        broker.begin_checkpoint();
        let current = broker.checkpoints.current.as_mut().unwrap();
        current.encoder.logs.buffers = vec![Bytes::from(vec![0; 1 << 20]); 2 << 10];
        let mut created = 0;
        while broker.checkpoints.current.is_some() {
            broker.advance_checkpoint().unwrap();
            while let Some(Output::Storage { id, .. }) = broker.poll(&clock).unwrap() {
                created += 1;
                broker.complete(id, StorageResponse::Done).unwrap();
            }
        }
        assert_eq!((created, broker.logs.objects.newest_checkpoint), (0, 0));
    }
}
