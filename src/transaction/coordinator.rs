//! The coordinator of the ids of one partition: loading, requests, deadlines, closing.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use foldhash::fast::FixedState;
use hashbrown::HashSet;

use super::completion::Completion;
use super::decision::{
    TransactionDecision, check_producer, decide_add_with, decide_end, decide_init,
};
use super::effect::{DeferredEvent, TransactionAnswer, TransactionEffect, Write};
use super::entry::{ListPool, NONE, ProducerKey, TransactionEntry, TransactionState};
use super::record::{TransactionRecordError, decode_transaction_key, decode_value};
use super::request::{
    AddPartitions, EndTransaction, InitProducerId, TransactionConfig, TransactionEnv,
    TransactionError,
};
use super::slots::Slots;
use super::time::{Deadlines, Due, ExpirationOrder, NEVER};
use crate::coordinator::Status;
use crate::request_id::RequestId;
use crate::slab::{Named, Registry};
use crate::time::{Monotonic, Timestamp};
use crate::topic::TopicName;

/// A transactional id.
#[derive(Clone, Debug)]
pub(super) struct TransactionMetadata {
    pub(super) id: Box<str>,
    pub(super) entry: TransactionEntry,
    /// When the coordinator looks whether the open transaction has timed out.
    pub(super) timeout: Monotonic,
    /// The step of [`ExpirationOrder`] in which the id stands.
    pub(super) used: i32,
    /// The state that is on its way to the log, or that waits for markers. Until then the id does not change otherwise.
    pub(super) pending: Option<TransactionState>,
    /// The epoch was raised to fence the producer, and the record that says so could not be written.
    pub(super) has_failed_fence: bool,
}

impl TransactionMetadata {
    fn new(id: &str, entry: TransactionEntry) -> Self {
        Self {
            id: id.into(),
            entry,
            timeout: NEVER,
            used: i32::MAX,
            pending: None,
            has_failed_fence: false,
        }
    }
}

impl Named for TransactionMetadata {
    fn name(&self) -> &str {
        &self.id
    }
}

/// What has happened since a coordinator was made, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionCounters {
    /// Records that could not be read while the partition was loaded.
    pub unread_records: u64,
    /// Transactions that were aborted because they were open for too long.
    pub timed_out: u64,
    /// Ids that were forgotten because they were not used.
    pub expired: u64,
    /// Markers that a partition refused for a reason that may not pass. They are sent again. If the number keeps growing, an
    /// operator has to look at that partition.
    pub refused_markers: u64,
    /// Last records of transactions that the log refused. They are written again.
    pub failed_completions: u64,
}

/// The transaction coordinator of one partition of `__transaction_state`, under one coordinator epoch.
///
/// The [module's page](super) shows how a host drives it.
#[derive(Clone, Debug)]
pub struct TransactionCoordinator {
    pub(super) config: TransactionConfig,
    pub(super) epoch: i32,
    status: Status,
    pub(super) ids: Registry<TransactionMetadata>,
    pub(super) writes: Slots<Write>,
    pub(super) completions: Slots<Completion>,
    pub(super) deadlines: Deadlines,
    pub(super) used: ExpirationOrder,
    pub(super) effects: VecDeque<TransactionEffect>,
    pub(super) counters: TransactionCounters,
    /// The names of topics in the records that were read, so that ids share them.
    topics: HashSet<TopicName, FixedState>,
    /// A key and a value, whose memory serves the next records.
    pub(super) buffers: (Vec<u8>, Vec<u8>),
    /// Places of partitions that have the marker.
    pub(super) places: Vec<usize>,
    pub(super) lists: ListPool,
}

impl TransactionCoordinator {
    /// The coordinator of a partition that this broker leads since leader epoch `epoch`.
    ///
    /// Requests are refused with `COORDINATOR_LOAD_IN_PROGRESS` until the partition is [loaded](Self::loaded).
    pub fn new(config: TransactionConfig, epoch: i32) -> Self {
        Self {
            ids: Registry::new(config.hash_seed),
            used: ExpirationOrder::new(config.expiration_ms),
            topics: HashSet::with_hasher(FixedState::with_seed(config.hash_seed)),
            config,
            epoch,
            status: Status::Loading,
            writes: Slots::new(),
            completions: Slots::new(),
            deadlines: Deadlines::new(),
            effects: VecDeque::new(),
            counters: TransactionCounters::default(),
            buffers: (Vec::new(), Vec::new()),
            places: Vec::new(),
            lists: ListPool::default(),
        }
    }

    /// Reads the next record of the partition. Call it for each record, from the start of the log to its end, before
    /// [`loaded`](Self::loaded); afterwards it does nothing. O(bytes).
    ///
    /// # Errors
    /// [`TransactionRecordError`], and nothing has changed. Go on with the next record. Deviation: Kafka stops at a damaged record
    /// and does not know the ids behind it.
    pub fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), TransactionRecordError> {
        if self.status != Status::Loading {
            return Ok(());
        }
        self.read(key, value).inspect_err(|_| self.counters.unread_records += 1)
    }

    fn read(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), TransactionRecordError> {
        let id = decode_transaction_key(key)?;
        let Some(value) = value else {
            if let Some(number) = self.ids.find(id) {
                self.ids.remove(number);
            }
            return Ok(());
        };
        let topics = &mut self.topics;
        let entry = decode_value(value, |name| {
            topics.get_or_insert_with(name, |name| TopicName::from(name)).clone()
        })?;
        let mut entry = Some(entry);
        let number = self.ids.find_or_insert(id, || {
            let entry = entry.take();
            TransactionMetadata::new(
                id,
                entry.unwrap_or_else(|| TransactionEntry::new(NONE, 0, Timestamp::default())),
            )
        });
        if let (Some(entry), Some(metadata)) = (entry, self.ids.get_mut(number)) {
            metadata.entry = entry;
        }
        Ok(())
    }

    /// Reports that the partition was read to its end. From now on the coordinator serves requests.
    ///
    /// The markers of transactions whose end is decided go out again. O(ids).
    pub fn loaded(&mut self, env: &mut TransactionEnv<'_>) {
        if self.status != Status::Loading {
            return;
        }
        self.status = Status::Ready;
        self.topics = HashSet::default();
        let (mut prepared, mut open) = (Vec::new(), Vec::new());
        for (number, metadata) in self.ids.iter_mut() {
            self.used.put(number, metadata);
            match metadata.entry.values.state {
                TransactionState::Ongoing => open.push(number),
                state if state.is_prepared() => prepared.push(number),
                _ => {}
            }
        }
        for number in prepared {
            self.decided(number, DeferredEvent::Aborted(None), env);
        }
        for number in open {
            self.schedule_timeout(number, env.now, env);
        }
        self.deadlines.expiry = env.now.saturating_add(self.config.expiry_interval_ms);
    }

    /// Ends the coordinator, because another broker leads the partition, or this one under another epoch.
    ///
    /// Requests that wait are answered with `NOT_COORDINATOR`, like all that still come. Carry out the last effects, then drop the
    /// coordinator. Results that come later concern no coordinator. Deviation: Kafka applies some of them to the next one.
    /// O(requests that wait).
    pub fn close(&mut self) {
        self.status = Status::Closed;
        self.effects.retain(|effect| matches!(effect, TransactionEffect::Answer { .. }));
        self.refuse_all(TransactionError::CLOSED);
        self.completions = Slots::new();
        self.deadlines = Deadlines::new();
    }

    /// The next effect. Poll after each call, until there is none. O(1).
    #[inline]
    pub fn poll_effect(&mut self) -> Option<TransactionEffect> {
        self.effects.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout). O(1).
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.deadlines.next()
    }

    /// Handles the earliest deadline, if it has come. Call it until [`next_deadline`](Self::next_deadline) lies in the future.
    ///
    /// It aborts a transaction that was open for too long, tries again what has failed, or forgets unused ids. O(log ids), and
    /// O(ids) that expire or were last used in the same minutes.
    pub fn handle_timeout(&mut self, env: &mut TransactionEnv<'_>) {
        let has_deadline = |id, at| {
            self.ids.get(id).is_some_and(|metadata: &TransactionMetadata| metadata.timeout == at)
        };
        match self.deadlines.take(env.now) {
            Some(Due::Timeout(id, at)) if has_deadline(id, at) => self.timeout(id, env),
            None | Some(Due::Timeout(..)) => {}
            Some(Due::Retry(completion)) => self.retry(completion, env),
            Some(Due::Expiry) => {
                self.expire(env);
                self.deadlines.expiry = env.now.saturating_add(self.config.expiry_interval_ms);
            }
        }
    }

    /// What has happened since the coordinator was made.
    pub const fn counters(&self) -> &TransactionCounters {
        &self.counters
    }

    /// `InitProducerId`: a client starts, and fences the clients that used its id before.
    ///
    /// If one of them has left a transaction open, the coordinator aborts it, and the new client has to ask again. O(1).
    pub fn init_producer_id(
        &mut self,
        request: RequestId,
        init: &InitProducerId<'_>,
        env: &mut TransactionEnv<'_>,
    ) {
        if let Err(error) = self.init(request, init, env) {
            self.answer(request, TransactionAnswer::InitProducerId(Err(error)));
        }
    }

    fn init(
        &mut self,
        request: RequestId,
        init: &InitProducerId<'_>,
        env: &mut TransactionEnv<'_>,
    ) -> Result<(), TransactionError> {
        self.config.check(init)?;
        self.check_ready()?;
        let number = match self.ids.find(init.transactional_id) {
            Some(number) => number,
            None => self.add_id(init, env)?,
        };
        let Some(metadata) = self.ids.get(number) else { return Ok(()) };
        match decide_init(&metadata.entry, metadata.pending.is_some(), init, env)? {
            TransactionDecision::Write(change) => {
                self.write(number, change, DeferredEvent::Initialized(request), env);
            }
            TransactionDecision::Abort => self.abort(number, Some(request), env)?,
            TransactionDecision::Answer(_) => {}
        }
        Ok(())
    }

    fn add_id(
        &mut self,
        init: &InitProducerId<'_>,
        env: &mut TransactionEnv<'_>,
    ) -> Result<u32, TransactionError> {
        let ids = self.ids.len();
        if ids >= self.config.ids_max {
            return Err(TransactionError::TooManyIds { ids });
        }
        let entry = TransactionEntry::new(env.take_producer_id()?, init.timeout(), env.time);
        let id = init.transactional_id;
        let number = self.ids.find_or_insert(id, || TransactionMetadata::new(id, entry));
        if let Some(metadata) = self.ids.get_mut(number) {
            self.used.put(number, metadata);
        }
        Ok(number)
    }

    /// `AddPartitionsToTxn` for one id, or `AddOffsetsToTxn`: the partitions that a producer is about to write to.
    /// O(partitions of the transaction).
    pub fn add_partitions(
        &mut self,
        request: RequestId,
        add: &AddPartitions<'_>,
        env: &mut TransactionEnv<'_>,
    ) {
        let (number, metadata) = match self.find(add.transactional_id, add.producer) {
            Ok(found) => found,
            Err(error) => {
                return self.answer(request, TransactionAnswer::AddPartitions(Err(error)));
            }
        };
        let is_pending = metadata.pending.is_some();
        let mut list = self.lists.take();
        // The list is borrowed from the coordinator, and so the id is looked up by its number.
        let Some(metadata) = self.ids.get(number) else { return };
        match decide_add_with(&metadata.entry, is_pending, add, env.time, &mut list) {
            Ok(TransactionDecision::Write(change)) => {
                self.write(number, change, DeferredEvent::Added(request), env);
            }
            decision => {
                self.lists.put_back(list);
                let result = decision.map(|_| ());
                self.answer(request, TransactionAnswer::AddPartitions(result));
            }
        }
    }

    /// `EndTxn`: a client commits or aborts its transaction.
    ///
    /// The answer comes when the decision is in the log, and the markers follow. O(partitions of the transaction).
    pub fn end_transaction(
        &mut self,
        request: RequestId,
        end: &EndTransaction<'_>,
        env: &mut TransactionEnv<'_>,
    ) {
        let found = self.find(end.transactional_id, end.producer);
        let (number, decision) = match found {
            Ok((number, metadata)) => {
                (number, decide_end(&metadata.entry, metadata.pending.is_some(), end, env))
            }
            Err(error) => (u32::MAX, Err(error)),
        };
        match decision {
            Ok(TransactionDecision::Write(change)) => {
                self.write(number, change, DeferredEvent::Ended(request), env);
            }
            Ok(TransactionDecision::Answer(producer)) => {
                self.answer(request, TransactionAnswer::EndTransaction(Ok(producer)));
            }
            Ok(TransactionDecision::Abort) => {}
            Err(error) => self.answer(request, TransactionAnswer::EndTransaction(Err(error))),
        }
    }

    /// Whether each of these partitions is in the producer's transaction. A partition's leader asks this before it takes a
    /// transactional batch, by `AddPartitionsToTxn` with `verifyOnly`.
    ///
    /// A partition that is being added counts when its record is in the log. O(log partitions) for each.
    ///
    /// # Errors
    /// [`TransactionError`], for all partitions.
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
            let is_in = entry.has_partition(topic, partition);
            let result = if is_in { Ok(()) } else { Err(TransactionError::NotInTransaction) };
            (topic, partition, result)
        }))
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
        let number = self.ids.find(transactional_id);
        let metadata = number.and_then(|number| Some((number, self.ids.get(number)?)));
        metadata.ok_or(TransactionError::UnknownProducer { received })
    }

    #[inline]
    pub(super) fn answer(&mut self, request: RequestId, answer: TransactionAnswer) {
        self.effects.push_back(TransactionEffect::Answer { request, answer });
    }
}
