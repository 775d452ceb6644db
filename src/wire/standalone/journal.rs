//! The writes: what each carries, when it starts, and what its commit makes visible.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

use super::copy::{Copied, Draft};
use super::format::{Damage, Kind, LogKey, Object, Run, TopicChange, WriteContent, WriteHeader};
use super::index::StoredBatch;
use super::logs::Logs;
use super::rows::Row;
use super::storage::{Purpose, StorageRequest};
use super::{Broker, BrokerConfig, BrokerError};
use crate::broker::{OwnedBatch, QueuedWrite, WriteQueue};
use crate::codec::BATCH_HEADER_SIZE;
use crate::events::info;
use crate::fetch::Change;
use crate::metadata::{ImageChanges, MetadataImage as _, TopicView};
use crate::time::Monotonic;
use crate::topic::{TopicId, TopicIdPartition};

/// A point in the order of all that is queued: the size of the batches before it, plus the number of the
/// changes. Writes take both in that order, so one number says what is committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(u64);

#[derive(Debug, Default)]
struct InFlight {
    batches: Option<QueuedWrite>,
    batch_bytes: u64,
    object_bytes: usize,
    rows: Vec<Row>,
    changes: Vec<TopicChange>,
    /// A copy has only this, with the size of its header, and `object_bytes`.
    copy: Option<(Copied, usize)>,
    is_stored: bool,
    start: Monotonic,
}

#[derive(Debug)]
pub(super) struct Journal {
    pub(super) queue: WriteQueue,
    /// The changes that no write has yet, each with the size of all batches that were queued before it.
    changes: VecDeque<(u64, TopicChange)>,
    change_count: u64,
    /// The position after the last change.
    pub(super) changes_end: Position,
    /// The size of all batches that are committed, and of those that a write has.
    committed_bytes: u64,
    taken_bytes: u64,
    committed: Position,
    /// The writes from `Logs::next_write` on.
    in_flight: VecDeque<InFlight>,
    pub(super) next_write: u64,
    last_start: Option<Monotonic>,
    /// Whether to write even if nothing is queued. Each checkpoint needs a number of its own.
    needs_write: bool,
    /// The copy that waits for its turn.
    copy: Option<Draft>,
    /// Whether the last write that has started is a copy.
    follows_copy: bool,
}

impl Journal {
    pub(super) fn new(config: &BrokerConfig, next_write: u64) -> Self {
        Self {
            queue: WriteQueue::new(config.queued_bytes_max),
            changes: VecDeque::new(),
            change_count: 0,
            changes_end: Position::default(),
            committed_bytes: 0,
            taken_bytes: 0,
            committed: Position::default(),
            in_flight: VecDeque::new(),
            next_write,
            last_start: None,
            needs_write: false,
            copy: None,
            follows_copy: false,
        }
    }

    const fn queued_bytes(&self) -> u64 {
        self.committed_bytes + self.queue.size_bytes() as u64
    }

    /// The position after all that is queued.
    pub(super) const fn end(&self) -> Position {
        Position(self.queued_bytes() + self.change_count)
    }

    pub(super) fn is_committed(&self, position: Position) -> bool {
        position <= self.committed
    }

    /// No batch that was queued before a change gets into a later write. So a batch is always stored before
    /// the deletion of its topic, and never taken for one of the next topic of that name.
    pub(super) fn push_change(&mut self, change: TopicChange) {
        self.changes.push_back((self.queued_bytes(), change));
        self.change_count += 1;
        self.changes_end = self.end();
    }

    /// Makes sure that a write follows those that are committed, if only an empty one.
    pub(super) fn request_write(&mut self) {
        self.needs_write = self.in_flight.is_empty();
    }

    /// When the next write may start, if there is one and room for it.
    pub(super) fn next_deadline(&self, config: &BrokerConfig) -> Option<Monotonic> {
        let has_write = self.queue.has_write() || !self.changes.is_empty() || self.needs_write;
        if !has_write || self.in_flight.len() >= config.writes_in_flight_max {
            return None;
        }
        let is_full = self.queued_bytes() - self.taken_bytes >= config.write_bytes_max as u64;
        let interval_ms = if is_full { 0 } else { config.write_interval_ms };
        let earliest = Monotonic::from_millis(i64::MIN);
        Some(self.last_start.map_or(earliest, |start| start.saturating_add(interval_ms)))
    }

    /// When the oldest write that is not committed has started.
    pub(super) fn oldest_start(&self) -> Option<Monotonic> {
        self.in_flight.front().map(|write| write.start)
    }

    /// Takes the next write from the queue. Returns its number and its bytes.
    fn start_write(&mut self, logs: &Logs, time: i64, max_bytes: usize) -> (u64, Vec<Bytes>) {
        let number = self.next_write;
        let write = self.queue.next_write(max_bytes);
        let batches = write.as_ref().map_or(&[][..], QueuedWrite::batches);
        let batch_bytes = batches.iter().map(|it| it.size_bytes() as u64).sum();
        self.taken_bytes += batch_bytes;
        let count = self.changes.partition_point(|(before, _)| *before <= self.taken_bytes);
        let changes: Vec<_> = self.changes.drain(..count).map(|(_, change)| change).collect();

        let by_log = || batches.chunk_by(|a, b| a.partition() == b.partition());
        let run = |batches: &[OwnedBatch]| {
            let first = batches.first()?;
            let log = logs.key_of(first.partition());
            debug_assert!(log.is_some(), "a topic is deleted only after its batches are stored");
            Some(Run { log: log?, base_offset: first.offsets().start, batches: batches.len() })
        };
        let runs = by_log().filter_map(run).collect();
        let content = WriteContent::Batches { runs, changes: changes.clone() };
        let header =
            WriteHeader { epoch: logs.epoch, first_unstored: logs.next_write, time, content };
        let encoded = header.encode(number, batches.len() * BATCH_HEADER_SIZE);

        let mut object_bytes = encoded.len();
        let mut rows = Vec::new();
        for (run, batches) in header.runs().iter().zip(by_log()) {
            for batch in batches {
                let bytes = object_bytes..object_bytes + batch.size_bytes();
                object_bytes = bytes.end;
                if let LogKey::Partition(partition) = run.log {
                    rows.push((partition, StoredBatch::new(batch.header(), number, time, bytes)));
                }
            }
        }
        let buffers = buffers_of(encoded, batches);
        self.in_flight.push_back(InFlight {
            batches: write,
            batch_bytes,
            object_bytes,
            rows,
            changes,
            ..InFlight::default()
        });
        self.next_write += 1;
        self.needs_write = false;
        self.follows_copy = false;
        (number, buffers)
    }

    /// Whether a copy is not committed yet.
    pub(super) fn has_copy(&self) -> bool {
        self.copy.is_some() || self.in_flight.iter().any(|write| write.copy.is_some())
    }

    pub(super) fn push_copy(&mut self, draft: Draft) {
        debug_assert!(
            !self.has_copy(),
            "a copy is chosen only after the one before it is committed"
        );
        self.copy = Some(draft);
    }

    /// Like [`start_write`](Self::start_write), for the copy, if it has its turn. No other write waits for two.
    fn start_copy(
        &mut self,
        logs: &Logs,
        time: i64,
        config: &BrokerConfig,
    ) -> Option<(u64, Vec<Bytes>)> {
        let has_turn = self.in_flight.len() < config.writes_in_flight_max
            && !(self.follows_copy && self.next_deadline(config).is_some());
        let Draft { header: copied, body } = self.copy.take_if(|_| has_turn)?;
        let number = self.next_write;
        let content = WriteContent::Copy(copied.clone());
        let header =
            WriteHeader { epoch: logs.epoch, first_unstored: logs.next_write, time, content };
        let header = header.encode(number, 0);
        let object_bytes = header.len() + body.len();
        let copy = Some((copied, header.len()));
        self.in_flight.push_back(InFlight { object_bytes, copy, ..InFlight::default() });
        self.next_write += 1;
        self.needs_write = false;
        self.follows_copy = true;
        Some((number, [header.into(), body.into()].into()))
    }
}

/// The bytes of a write. The headers of its batches share the allocation of its own.
fn buffers_of(mut headers: Vec<u8>, batches: &[OwnedBatch]) -> Vec<Bytes> {
    let write_header_bytes = headers.len();
    for batch in batches {
        headers.extend_from_slice(batch.borrowed_parts().0);
    }
    let mut headers = Bytes::from(headers);
    let mut buffers = Vec::with_capacity(1 + 2 * batches.len());
    buffers.push(headers.split_to(write_header_bytes));
    for batch in batches {
        buffers.push(headers.split_to(BATCH_HEADER_SIZE));
        buffers.push(batch.borrowed_parts().1.clone());
    }
    buffers
}

impl Broker {
    pub(super) fn start_writes(&mut self) {
        while let Some((number, buffers)) = self.next_write() {
            if let Some(write) = self.journal.in_flight.back_mut() {
                write.start = self.now;
            }
            let request = StorageRequest::create(Object(Kind::Write, number), buffers);
            self.storage.submit(request, Purpose::Write(number));
        }
    }

    fn next_write(&mut self) -> Option<(u64, Vec<Bytes>)> {
        let time = self.time.as_millis();
        self.journal.start_copy(&self.logs, time, &self.config).or_else(|| {
            self.journal.next_deadline(&self.config).filter(|at| *at <= self.now)?;
            self.journal.last_start = Some(self.now);
            Some(self.journal.start_write(&self.logs, time, self.config.write_bytes_max))
        })
    }

    /// A write counts only once all earlier ones are stored: a load stops at the first that is missing.
    pub(super) fn write_stored(&mut self, number: u64) -> Result<(), BrokerError> {
        let index = usize::try_from(number - self.logs.next_write).unwrap_or(usize::MAX);
        if let Some(write) = self.journal.in_flight.get_mut(index) {
            write.is_stored = true;
        }
        while self.journal.in_flight.front().is_some_and(|it| it.is_stored)
            && let Some(write) = self.journal.in_flight.pop_front()
        {
            let object = Object(Kind::Write, self.logs.next_write);
            self.commit(write).map_err(|damage| damage.of(&object))?;
        }
        self.wake_committed_markers();
        self.connections.wake_committed(&self.journal);
        Ok(())
    }

    fn commit(&mut self, write: InFlight) -> Result<(), Damage> {
        self.checkpoints.add_write(write.object_bytes);
        if let Some((copied, header_bytes)) = write.copy {
            return self.logs.apply_copy(copied, header_bytes..write.object_bytes);
        }
        self.sweep.has_new_records |= !write.rows.is_empty();
        for row in write.rows {
            self.logs.index(row)?;
        }
        let updates = write.batches.map(|it| self.journal.queue.stored(it)).unwrap_or_default();
        for update in updates {
            let key = self.logs.key_of(update.partition()).ok_or("its topic is gone")?;
            update.apply(self.logs.log(key).ok_or("its log is gone")?);
            if let LogKey::Partition(partition) = key {
                self.mark_changed(partition, Change::Unspecified);
            } else {
                self.coordinators.needs_poll = true;
            }
        }
        self.journal.committed_bytes += write.batch_bytes;
        self.journal.committed.0 += write.batch_bytes + write.changes.len() as u64;
        for change in write.changes {
            self.commit_change(change)?;
        }
        self.logs.end_write(write.object_bytes);
        Ok(())
    }

    fn commit_change(&mut self, change: TopicChange) -> Result<(), Damage> {
        let changes = match change {
            TopicChange::Create { id, partitions, ref name, .. } => {
                info!(topic = %name, partitions, "a topic was created");
                self.planned.configs_stored(id);
                let changes = self.logs.apply(change)?;
                self.open_partitions(id, 0)?;
                changes
            }
            TopicChange::AddPartitions { id, .. } => {
                let before = self.logs.image.topic_by_id(id).map_or(0, TopicView::partition_count);
                let changes = self.logs.apply(change)?;
                self.open_partitions(id, before)?;
                changes
            }
            TopicChange::Delete { id } => {
                if let Some(topic) = self.logs.topics.0.get(&id) {
                    info!(topic = %topic.name, "a topic was deleted");
                }
                self.mark_partitions(id, 0);
                self.logs.apply(change)?
            }
            TopicChange::StartOffset { partition, offset } => {
                self.planned.start_offset_stored(partition, offset);
                self.mark_changed(partition, Change::Unspecified);
                self.logs.apply(change)?
            }
            TopicChange::Configs { id, ref configs } => {
                if let Some(topic) = self.logs.topics.0.get(&id) {
                    info!(topic = %topic.name, ?configs, "the configs of a topic were changed");
                }
                self.planned.configs_stored(id);
                let changes = self.logs.apply(change)?;
                // Earlier passes may have left its batches out.
                if self.compaction_config(TopicIdPartition::new(id, 0)).is_some() {
                    self.copier.next_ungathered = 0;
                }
                changes
            }
        };
        self.image_changed(&changes);
        Ok(())
    }

    fn image_changed(&mut self, changes: &ImageChanges) {
        if !changes.is_empty() {
            self.with_groups(|shard, _, env, _| shard.image_changed(changes, env));
        }
    }

    /// Lets the partitions of a topic lead, from the index `first` on.
    pub(super) fn open_partitions(&mut self, id: TopicId, first: i32) -> Result<(), Damage> {
        self.mark_partitions(id, first);
        // Its deletion is queued already, so no batch may follow.
        if !self.planned.has_topic(id) {
            return Ok(());
        }
        let partitions =
            self.logs.topics.0.get_mut(&id).into_iter().flat_map(|it| &mut it.partitions);
        for (index, partition) in (0..).zip(partitions).skip(first.unsigned_abs() as usize) {
            self.journal.queue.open(&mut partition.log, self.logs.epoch)?;
            // The log would take the gaps of compaction for lost batches. The index tells the two apart.
            if self.logs.cleaned.contains(TopicIdPartition::new(id, index)) {
                partition.log.retain_aborted(|_| true);
            }
        }
        Ok(())
    }

    /// Queues the deletion of a topic. Its partitions refuse batches from now on.
    pub(super) fn queue_deletion(&mut self, id: TopicId) {
        for partition in
            self.logs.topics.0.get_mut(&id).into_iter().flat_map(|it| &mut it.partitions)
        {
            self.journal.queue.close(&mut partition.log);
        }
        self.mark_partitions(id, 0);
        self.journal.push_change(TopicChange::Delete { id });
    }

    /// Queues a new log start offset, which must not be above the high watermark. Fetches see it, and
    /// objects go, only once it is stored.
    pub(super) fn queue_start_offset(&mut self, partition: TopicIdPartition, offset: i64) {
        // After the deletion of the topic, the change would have no log to apply to.
        if self.planned.has_topic(partition.topic_id) {
            self.planned.start_offset_queued(partition, offset);
            self.journal.push_change(TopicChange::StartOffset { partition, offset });
        }
    }

    fn mark_partitions(&mut self, id: TopicId, first: i32) {
        for index in first..self.logs.image.topic_by_id(id).map_or(0, TopicView::partition_count) {
            self.mark_changed(TopicIdPartition::new(id, index), Change::Metadata);
        }
    }

    /// Wakes the fetches that wait for a partition.
    fn mark_changed(&mut self, partition: TopicIdPartition, change: Change) {
        if let Some(topic) = self.logs.topics.0.get(&partition.topic_id) {
            self.sessions.mark(partition.topic_id, &topic.name, partition.partition, change);
        }
    }
}
