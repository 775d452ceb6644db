//! The coordinator of one `__transaction_state` partition: requests, outputs, timers and closing.

use alloc::boxed::Box;
use alloc::collections::{BinaryHeap, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::hash::BuildHasher as _;
use foldhash::fast::FixedState;
use hashbrown::HashSet;

use super::completion::PendingCompletion;
use super::config::TransactionConfig;
use super::decision::{
    TransactionDecision, check_producer, decide_add_with, decide_end, decide_init,
};
use super::effect::{TransactionAnswer, TransactionEffect, TransactionOutput, TransactionWrite};
use super::entry::{
    PartitionChange, PartitionListPool, ProducerKey, TransactionEntry, TransactionState,
};
use super::generational_slab::{GenerationalSlab, Issuer, Key};
use super::record::batch_bytes_bound;
use super::request::{
    AddPartitions, EndTransaction, InitProducerId, TransactionEnv, TransactionError,
};
use super::stats::{TransactionCounters, UsageTotals, id_bytes, list_bytes};
use super::time::{Deadlines, ExpirationOrder, NO_DEADLINE, Timer};
use super::write::{DeferredEvent, Write};
use crate::coordinator::Status;
use crate::events::{WarningInterval, debug, info, warn};
use crate::request_id::RequestId;
use crate::slab::{Named, NamedSlab};
use crate::time::Monotonic;
use crate::topic::{TopicName, TopicPartition};

/// The in-memory state of a transactional id.
#[derive(Clone, Debug)]
pub(super) struct TransactionMetadata {
    pub(super) transactional_id: Box<str>,
    pub(super) entry: TransactionEntry,
    /// What long topic names added to the entry's last record, in units of 64 bytes, which fit into
    /// this struct's padding. It is stored because markers remove partitions from the entry.
    pub(super) long_name_units: u16,
    /// When the coordinator checks whether the open transaction has timed out.
    pub(super) timeout_deadline: Monotonic,
    /// The transactional id's bucket in the [`ExpirationOrder`].
    pub(super) expiration_bucket: i32,
    /// The target state of a transition that is being written or waits for markers. It blocks other
    /// transitions. Kafka: `pendingState`.
    pub(super) pending_state: Option<TransactionState>,
    /// The epoch was bumped to fence the producer, and the write failed. Kafka:
    /// `hasFailedEpochFence`.
    pub(super) has_failed_epoch_fence: bool,
}

impl Named for TransactionMetadata {
    fn name(&self) -> &str {
        &self.transactional_id
    }
}

/// The transaction coordinator of one partition of `__transaction_state`, under one coordinator
/// epoch.
///
/// The [module documentation](super) shows how a host (the embedding broker) drives it.
#[derive(Clone, Debug)]
pub struct TransactionCoordinator {
    pub(super) config: TransactionConfig,
    pub(super) epoch: i32,
    pub(super) status: Status,
    /// The log end offset of the replayed log, once it is known. Requests are served when the high
    /// watermark reaches this offset.
    pub(super) loaded_end_offset: Option<i64>,
    pub(super) replayed_records: u64,
    pub(super) high_watermark: i64,
    /// The metadata by transactional id, and by a dense index (`id_index`). Kafka:
    /// `transactionMetadataCache`.
    pub(super) metadata_cache: NamedSlab<TransactionMetadata>,
    pub(super) writes: GenerationalSlab<Write>,
    /// Appended writes by the offset of their last record.
    pub(super) uncommitted_writes: BinaryHeap<Reverse<(i64, Key)>>,
    /// The prepared transactions whose markers or final record are still being written.
    pub(super) completions: GenerationalSlab<PendingCompletion>,
    pub(super) deadlines: Deadlines,
    pub(super) expiration_order: ExpirationOrder,
    pub(super) effects: VecDeque<TransactionEffect>,
    pub(super) counters: TransactionCounters,
    pub(super) usage: UsageTotals,
    /// Interns the topic names of replayed records, so that entries share them.
    pub(super) topic_names: HashSet<TopicName, FixedState>,
    /// Reused for the key and the value of each record.
    pub(super) record_buffers: (Vec<u8>, Vec<u8>),
    pub(super) list_pool: PartitionListPool,
    limit_warning: WarningInterval,
    room_warning: WarningInterval,
}

impl TransactionCoordinator {
    /// Creates the coordinator of a partition that this broker leads since leader epoch `epoch`.
    ///
    /// Requests get `COORDINATOR_LOAD_IN_PROGRESS` until the partition is
    /// [loaded](Self::loaded_at).
    pub fn new(config: TransactionConfig, epoch: i32) -> Self {
        Self {
            metadata_cache: NamedSlab::new(config.hash_seed),
            expiration_order: ExpirationOrder::new(config.expiration_ms),
            topic_names: HashSet::with_hasher(FixedState::with_seed(config.hash_seed)),
            config,
            epoch,
            status: Status::Loading,
            loaded_end_offset: None,
            replayed_records: 0,
            high_watermark: 0,
            writes: GenerationalSlab::new(),
            uncommitted_writes: BinaryHeap::new(),
            completions: GenerationalSlab::new(),
            deadlines: Deadlines::new(),
            effects: VecDeque::new(),
            counters: TransactionCounters::default(),
            usage: UsageTotals::default(),
            record_buffers: (Vec::new(), Vec::new()),
            list_pool: PartitionListPool::default(),
            limit_warning: WarningInterval::default(),
            room_warning: WarningInterval::default(),
        }
    }

    /// Closes the coordinator, because another broker leads the partition, or this broker leads it
    /// in a new leader epoch.
    ///
    /// Waiting and later requests get `NOT_COORDINATOR`. Execute the last outputs, then drop the
    /// coordinator. The next coordinator ignores write and marker results that arrive later.
    /// Deviation: Kafka applies some of these late results to the next coordinator. O(waiting
    /// requests).
    ///
    /// Partitions fence the markers of an earlier epoch only. So before a reload in the same epoch,
    /// drop the markers that are not sent yet, and wait for those in flight. Below transaction
    /// version 2, such a marker could end the producer's next transaction.
    pub fn close(&mut self) {
        debug!(coordinator_epoch = self.epoch, "transaction coordinator closed");
        self.status = Status::Closed;
        self.effects.retain(|effect| matches!(effect, TransactionEffect::Answer { .. }));
        self.fail_pending_writes();
        self.completions = GenerationalSlab::new();
        self.deadlines = Deadlines::new();
    }

    /// Returns the next output. Poll after each call, until it returns `None`. O(bytes of a write).
    pub fn poll(&mut self) -> Option<TransactionOutput> {
        Some(match self.poll_effect()? {
            TransactionEffect::Append { write, timestamp } => {
                let mut records = Vec::new();
                self.records(write, |key, value| {
                    records.push((key.to_vec(), value.map(<[u8]>::to_vec)));
                });
                TransactionOutput::Append(TransactionWrite { id: write, timestamp, records })
            }
            TransactionEffect::Answer { request, answer } => {
                TransactionOutput::Respond { request, response: answer.into() }
            }
            TransactionEffect::Mark { mark, marker, partition } => {
                TransactionOutput::WriteMarker { mark, marker, partition }
            }
        })
    }

    /// As [`poll`](Self::poll), but the host reads the [`records`](Self::records) of a write from
    /// the coordinator, so that nothing is allocated. O(1).
    #[inline]
    pub fn poll_effect(&mut self) -> Option<TransactionEffect> {
        self.effects.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout). O(1).
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.deadlines.next()
    }

    /// Handles the earliest deadline, if it is due. Call it until
    /// [`next_deadline`](Self::next_deadline) is in the future.
    ///
    /// One call does one of these: it aborts a transaction that has timed out, retries failed
    /// markers or a failed write of a `CompleteCommit` or `CompleteAbort` record, fails a request
    /// whose write is not committed in time, or checks up to 4,096 transactional ids for
    /// expiration.
    pub fn handle_timeout(&mut self, env: &mut TransactionEnv<'_>) {
        let has_deadline = |id_index, at| {
            self.metadata_cache.get(id_index).is_some_and(|it| it.timeout_deadline == at)
        };
        match self.deadlines.pop_expired(env.now) {
            Some(Timer::TransactionTimeout(id_index, at)) if has_deadline(id_index, at) => {
                self.abort_if_timed_out(id_index, env);
            }
            None | Some(Timer::TransactionTimeout(..)) => {}
            Some(Timer::CompletionRetry(completion)) => self.retry(completion, env),
            Some(Timer::WriteTimeout(write)) => self.write_timed_out(write),
            Some(Timer::ExpirationCheck) => {
                let is_finished = self.expire_transactional_ids(env);
                let delay_ms = if is_finished { self.config.expiry_interval_ms } else { 0 };
                self.deadlines.expiration_check = env.now.saturating_add(delay_ms);
            }
        }
    }

    /// Handles `InitProducerId`: initializes a producer, and fences earlier producers with the same
    /// transactional id.
    ///
    /// If an earlier producer has left a transaction open, the coordinator aborts it, and the new
    /// client has to retry. O(1).
    pub fn init_producer_id(
        &mut self,
        request: RequestId,
        init: &InitProducerId<'_>,
        env: &mut TransactionEnv<'_>,
    ) {
        if let Err(error) = self.try_init_producer_id(request, init, env) {
            log_request_error(init.transactional_id, error, &mut self.limit_warning, env.now);
            self.fail_request(DeferredEvent::InitProducerId, Some(request), error);
        }
    }

    fn try_init_producer_id(
        &mut self,
        request: RequestId,
        init: &InitProducerId<'_>,
        env: &mut TransactionEnv<'_>,
    ) -> Result<(), TransactionError> {
        self.config.check(init)?;
        self.check_ready()?;
        let id_index = match self.metadata_cache.find(init.transactional_id) {
            Some(id_index) => id_index,
            None => self.create_metadata(init, env)?,
        };
        let metadata = self.metadata_cache.get(id_index).ok_or(TransactionError::UnknownId)?;
        let (values, mut init) = (&metadata.entry.values, *init);
        if values.state != TransactionState::Ongoing {
            self.check_pending_writes()?;
        } else if metadata.has_failed_epoch_fence {
            // Fencing bumped the epoch in memory, but its write failed, so the log still has the
            // previous epoch. A request with the logged epoch may retry the abort.
            let logged_producer =
                ProducerKey::new(values.producer_id, values.producer_epoch.saturating_sub(1));
            init.expected = init.expected.filter(|&expected| expected != logged_producer);
        }
        match decide_init(&metadata.entry, metadata.pending_state.is_some(), &init, env)? {
            TransactionDecision::Write(change) => {
                self.write(id_index, change, DeferredEvent::InitProducerId, Some(request), env);
            }
            TransactionDecision::Abort => self.abort(id_index, Some(request), env)?,
            TransactionDecision::Answer(_) => debug_assert!(false, "every success is written"),
        }
        Ok(())
    }

    fn create_metadata(
        &mut self,
        init: &InitProducerId<'_>,
        env: &mut TransactionEnv<'_>,
    ) -> Result<u32, TransactionError> {
        let ids = self.metadata_cache.len();
        if ids >= self.config.ids_max {
            return Err(TransactionError::TooManyIds { ids });
        }
        self.check_bytes(id_bytes(init.transactional_id), self.config.new_id_bytes_max())?;
        self.check_pending_writes()?;
        let entry = TransactionEntry::new(env.take_producer_id()?, init.timeout(), env.time);
        let id_index = self.insert_metadata(init.transactional_id, entry);
        self.warn_if_nearly_full(init.transactional_id, env.now);
        Ok(id_index)
    }

    /// No id is evicted to make room: Flink commits the transactions of a savepoint again when it
    /// restores that, and fails for good if their ids are gone. So the operator has to act in time.
    fn warn_if_nearly_full(&mut self, transactional_id: &str, now: Monotonic) {
        let (ids, bytes) = (self.metadata_cache.len(), self.usage.bytes);
        let is_nearly = |used: usize, max: usize| used >= max - max / 4;
        if (is_nearly(ids, self.config.ids_max) || is_nearly(bytes, self.config.new_id_bytes_max()))
            && self.room_warning.is_due(now)
        {
            warn!(
                transactional_id,
                ids,
                bytes,
                "three quarters of the room for new transactional ids are used. Raise the limit before \
                 they are refused"
            );
        }
    }

    /// Inserts a new transactional id, and returns its index in `metadata_cache`.
    pub(super) fn insert_metadata(
        &mut self,
        transactional_id: &str,
        entry: TransactionEntry,
    ) -> u32 {
        let mut metadata = TransactionMetadata {
            transactional_id: transactional_id.into(),
            entry,
            long_name_units: 0,
            timeout_deadline: NO_DEADLINE,
            expiration_bucket: i32::MAX,
            pending_state: None,
            has_failed_epoch_fence: false,
        };
        self.usage.add(&mut metadata);
        self.metadata_cache.find_or_insert(transactional_id, || metadata)
    }

    pub(super) fn remove_metadata(&mut self, id_index: u32) {
        if let Some(metadata) = self.metadata_cache.remove(id_index) {
            self.usage.remove(&metadata);
        }
    }

    /// Handles `AddPartitionsToTxn` for one transactional id, or `AddOffsetsToTxn`: adds the
    /// partitions that a producer is about to write to.
    ///
    /// O(partitions of the transaction), since Kafka's record lists them all. So adding 1,000
    /// partitions one by one writes 2 MB to the log, and adding 10,000 writes 200 MB.
    pub fn add_partitions(
        &mut self,
        request: RequestId,
        add: &AddPartitions<'_>,
        env: &mut TransactionEnv<'_>,
    ) {
        let mut buffer = self.list_pool.take();
        if let Err(error) = self.try_add_partitions(request, add, &mut buffer, env) {
            log_request_error(add.transactional_id, error, &mut self.limit_warning, env.now);
            self.fail_request(DeferredEvent::AddPartitions, Some(request), error);
        }
        self.list_pool.recycle(buffer);
    }

    fn try_add_partitions(
        &mut self,
        request: RequestId,
        add: &AddPartitions<'_>,
        buffer: &mut Vec<TopicPartition>,
        env: &TransactionEnv<'_>,
    ) -> Result<(), TransactionError> {
        let (id_index, metadata) = self.find(add.transactional_id, add.producer)?;
        let (entry, is_pending) = (&metadata.entry, metadata.pending_state.is_some());
        let TransactionDecision::Write(change) =
            decide_add_with(entry, is_pending, add, env.time, buffer)?
        else {
            self.respond(request, TransactionAnswer::AddPartitions(Ok(())));
            return Ok(());
        };
        if let PartitionChange::Add(added) = &change.partitions {
            // Deviation: Kafka leaves this size check to the log, which may accept the record that
            // adds the partitions, and then reject the slightly larger record that ends the
            // transaction.
            let bytes = batch_bytes_bound(&metadata.transactional_id, [&entry.partitions, added]);
            let max = self.config.batch_max_bytes;
            if bytes > max {
                return Err(TransactionError::RecordTooLarge { bytes, max });
            }
            // After a load, the transactional ids alone may exceed three quarters of the limit.
            let bytes_max = self.config.bytes_max.max(self.usage.id_bytes / 3 * 4);
            self.check_bytes(list_bytes(added), bytes_max)?;
        }
        self.check_pending_writes()?;
        self.write(id_index, change, DeferredEvent::AddPartitions, Some(request), env);
        Ok(())
    }

    /// Handles `EndTxn`: commits or aborts the producer's transaction.
    ///
    /// The response is emitted when the `PrepareCommit` or `PrepareAbort` record is committed, and
    /// the markers follow. O(partitions of the transaction).
    pub fn end_transaction(
        &mut self,
        request: RequestId,
        end: &EndTransaction<'_>,
        env: &mut TransactionEnv<'_>,
    ) {
        let decision =
            self.find(end.transactional_id, end.producer).and_then(|(id_index, metadata)| {
                Ok((
                    id_index,
                    decide_end(&metadata.entry, metadata.pending_state.is_some(), end, env)?,
                ))
            });
        match decision {
            Ok((id_index, TransactionDecision::Write(change))) => {
                self.write(id_index, change, DeferredEvent::EndTxn, Some(request), env);
            }
            Ok((_, TransactionDecision::Answer(producer))) => {
                self.respond(request, TransactionAnswer::EndTransaction(Ok(producer)));
            }
            Ok((_, TransactionDecision::Abort)) => debug_assert!(false, "only a start fences"),
            Err(error) => {
                log_request_error(end.transactional_id, error, &mut self.limit_warning, env.now);
                self.fail_request(DeferredEvent::EndTxn, Some(request), error);
            }
        }
    }

    /// Verifies that each of these partitions is in the producer's transaction. A partition leader
    /// requests this before it appends a transactional batch, by `AddPartitionsToTxn` with
    /// `verifyOnly`.
    ///
    /// A partition is in the transaction once the record that adds it is committed. O(log
    /// partitions) for each partition.
    ///
    /// # Errors
    /// A [`TransactionError`] that applies to the whole request.
    pub fn verify<'r>(
        &self,
        add: &AddPartitions<'r>,
    ) -> Result<
        impl Iterator<Item = (&'r TopicName, i32, Result<(), TransactionError>)>,
        TransactionError,
    > {
        let (_, metadata) = self.find(add.transactional_id, add.producer)?;
        let entry = &metadata.entry;
        check_producer(&entry.values, add.producer)?;
        if entry.values.state.is_prepared() {
            return Err(TransactionError::Concurrent);
        }
        let partitions = add
            .partitions
            .iter()
            .flat_map(|it| it.partitions.iter().map(|&partition| (it.topic, partition)));
        Ok(partitions.map(|(topic, partition)| {
            let is_added = entry.has_partition(topic, partition);
            let result = if is_added { Ok(()) } else { Err(TransactionError::NotInTransaction) };
            (topic, partition, result)
        }))
    }

    /// As [`verify`](Self::verify), with one result: `Ok` only if every partition is in the
    /// transaction.
    ///
    /// # Errors
    /// [`TransactionError`], for the request or for the first partition that is not in the
    /// transaction.
    pub fn verify_one(&self, add: &AddPartitions<'_>) -> Result<(), TransactionError> {
        self.verify(add)?.try_for_each(|(_, _, result)| result)
    }

    /// The issuer of a [`WriteId`](super::WriteId) or [`MarkId`](super::MarkId) for a transactional
    /// id. Another partition has other transactional ids, and a reload in the same epoch has
    /// replayed more records or comes later.
    pub(super) fn issuer(&self, id_index: Option<u32>, now: Monotonic) -> Issuer {
        let metadata = id_index.and_then(|id_index| self.metadata_cache.get(id_index));
        let producer = metadata.map(|it| (&it.transactional_id, it.entry.values.producer_id));
        let fingerprint = FixedState::default().hash_one((producer, self.replayed_records, now));
        Issuer { coordinator_epoch: self.epoch, fingerprint }
    }

    pub(super) const fn check_ready(&self) -> Result<(), TransactionError> {
        match self.status {
            Status::Loading => Err(TransactionError::Loading),
            Status::Ready => Ok(()),
            Status::Closed => Err(TransactionError::CLOSED),
        }
    }

    fn find(
        &self,
        transactional_id: &str,
        received: ProducerKey,
    ) -> Result<(u32, &TransactionMetadata), TransactionError> {
        if transactional_id.is_empty() {
            return Err(TransactionError::NoId);
        }
        self.check_ready()?;
        let index = self.metadata_cache.find(transactional_id);
        let metadata = index.and_then(|index| Some((index, self.metadata_cache.get(index)?)));
        metadata.ok_or(TransactionError::UnknownProducer { received })
    }

    const fn check_bytes(&self, additional: usize, max: usize) -> Result<(), TransactionError> {
        let bytes = self.usage.bytes;
        if bytes + additional > max {
            Err(TransactionError::TooManyBytes { bytes })
        } else {
            Ok(())
        }
    }

    const fn check_pending_writes(&self) -> Result<(), TransactionError> {
        let writes = self.writes.len();
        if writes >= self.config.pending_writes_max {
            return Err(TransactionError::TooManyPendingWrites { writes });
        }
        Ok(())
    }

    pub(super) fn respond(&mut self, request: RequestId, answer: TransactionAnswer) {
        self.effects.push_back(TransactionEffect::Answer { request, answer });
    }
}

/// Logs the request errors that matter to an operator: fencing and limits.
fn log_request_error(
    transactional_id: &str,
    error: TransactionError,
    limit_warning: &mut WarningInterval,
    now: Monotonic,
) {
    match error {
        TransactionError::Fenced { received, current } => info!(
            transactional_id,
            producer_id = received.id,
            producer_epoch = received.epoch,
            current_epoch = current.epoch,
            "request of a fenced producer refused"
        ),
        TransactionError::TooManyIds { .. }
        | TransactionError::TooManyBytes { .. }
        | TransactionError::TooManyPendingWrites { .. }
        | TransactionError::RecordTooLarge { .. }
            if limit_warning.is_due(now) =>
        {
            warn!(transactional_id, %error, "request refused at a limit");
        }
        _ => {}
    }
}
