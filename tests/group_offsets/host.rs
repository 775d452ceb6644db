//! A test host, which stands in for the broker: it runs `Offsets` with a log, groups and a clock,
//! and checks the invariants after each step.

use crate::compaction::compacted;
use crate::late_writes::WriteHistory;
use crate::model::{Entry, Model, PartitionKey, with_value};
use crate::operation::{GroupKind, Operation, PartitionOffset, transaction_end};
use kafka_coordination::group::offsets::{
    Caller, ClassicState, ClassicView, CommitOffsets, ConsumerView, FetchOffsets, FetchedOffset,
    FetchedOffsets, GroupView, InspectOffsets, InspectedOffset, MemberView, OffsetToCommit,
    OffsetToFetch, Offsets, OffsetsAnswer, OffsetsConfig, OffsetsEffect, Topics,
};
use kafka_coordination::group::{GroupWrite, GroupWriteId, GroupWriteKind};
use kafka_coordination::group_record::{GroupRecord, OffsetCommitValue};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicId};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const GROUPS: [&str; 2] = ["g", "h"];
pub(crate) const TOPICS: [&str; 2] = ["x", "y"];

/// How long offsets are kept, in milliseconds.
pub(crate) const RETENTION_MS: i64 = 100;

pub(crate) const METADATA_MAX: usize = 4;

/// The injected bug, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// Offset expiration treats live groups as if they had no subscriptions.
    ExpiresLiveGroups,
    /// A pending transactional offset is ordered by its transaction marker, not by its own record.
    OrdersByMarker,
    /// Offset expiration ignores open transactions.
    IgnoresOpenTransactions,
    /// A failed write is not rolled back.
    KeepsFailedWrite,
}

pub(crate) struct Host {
    pub(crate) state_machine: Offsets,
    pub(crate) fault: Fault,
    pub(crate) log: Vec<(i64, Entry)>,
    /// The offset of the next record or marker.
    log_end_offset: i64,
    high_watermark: i64,
    in_flight: Option<(GroupWriteId, Vec<Entry>)>,
    writes: WriteHistory,
    /// Whether the state machine has buffered records that were not polled yet.
    has_buffered_records: bool,
    pub(crate) groups: BTreeMap<&'static str, GroupKind>,
    pub(crate) time: i64,
    last_request_id: u64,
    pending_requests: BTreeSet<u64>,
    responses: Vec<(u64, OffsetsAnswer)>,
    /// The responses of all earlier steps.
    pub(crate) history: Vec<(u64, OffsetsAnswer)>,
    hash_seed: u64,
}

impl Host {
    pub(crate) fn new(fault: Fault) -> Self {
        let mut state_machine = Offsets::new(config());
        state_machine.loaded_at(0, 0);
        Self {
            state_machine,
            fault,
            log: Vec::new(),
            log_end_offset: 0,
            high_watermark: 0,
            in_flight: None,
            writes: WriteHistory::default(),
            has_buffered_records: false,
            groups: BTreeMap::new(),
            time: 1_000,
            last_request_id: 0,
            pending_requests: BTreeSet::new(),
            responses: Vec::new(),
            history: Vec::new(),
            hash_seed: 0,
        }
    }

    pub(crate) fn with_hash_seed(mut self, seed: u64) -> Self {
        self.hash_seed = seed;
        self.state_machine = Offsets::new(config().with_hash_seed(seed));
        self.state_machine.loaded_at(0, 0);
        self
    }

    pub(crate) fn now(&self) -> (Monotonic, Timestamp) {
        (Monotonic::from_millis(self.time + 1_000_000), Timestamp::from_millis(self.time))
    }

    pub(crate) fn new_request(&mut self) -> RequestId {
        self.last_request_id += 1;
        self.pending_requests.insert(self.last_request_id);
        RequestId(self.last_request_id)
    }

    /// Runs operations and checks the invariants after each. Returns the first violation.
    pub(crate) fn run(&mut self, operations: &[Operation]) -> Result<(), String> {
        for operation in operations {
            let before = self.state_machine.inspect();
            self.history.append(&mut self.responses);
            self.step(operation)
                .and_then(|()| self.check_outcome(operation, &before))
                .and_then(|()| self.check())
                .map_err(|error| format!("after {operation:?}: {error}"))?;
        }
        self.append_pending()?;
        self.check()?;
        if self.pending_requests.is_empty() {
            Ok(())
        } else {
            Err(format!("no response: {:?}", self.pending_requests))
        }
    }

    fn step(&mut self, operation: &Operation) -> Result<(), String> {
        let (now, time) = self.now();
        self.has_buffered_records |= self.in_flight.is_some();
        match *operation {
            Operation::Commit { group, producer_id, is_member, retention_ms, ref partitions } => {
                self.commit(GROUPS[group], producer_id, is_member, retention_ms, partitions);
            }
            Operation::EndTransaction { producer_id, is_committed } => {
                let end = transaction_end(producer_id, is_committed);
                let request = self.new_request();
                self.state_machine.end_transaction(request, &end, now, time);
            }
            Operation::DeleteOffsets { group, ref partitions } => {
                let partitions: Vec<_> = partitions
                    .iter()
                    .map(|partition_offset| {
                        (TOPICS[partition_offset.topic], partition_offset.partition)
                    })
                    .collect();
                let request = self.new_request();
                let state_machine = &mut self.state_machine;
                with_view(self.groups.get(GROUPS[group]), |view| {
                    state_machine.delete(request, GROUPS[group], &partitions, view, now, time);
                });
            }
            Operation::DeleteGroup { group } => {
                let request = self.new_request();
                let state_machine = &mut self.state_machine;
                let is_deleted = with_view(self.groups.get(GROUPS[group]), |view| {
                    let group_with_records = view.map(|view| (view, &[][..]));
                    state_machine.delete_group(
                        request,
                        GROUPS[group],
                        group_with_records,
                        now,
                        time,
                    )
                });
                if is_deleted {
                    self.groups.remove(GROUPS[group]);
                }
            }
            Operation::ExpireOffsets => self.check_expiration()?,
            Operation::DeleteTopic { topic, topic_id: id } => {
                let id = TopicId::from_u128(id);
                self.state_machine.delete_topics(&[(TOPICS[topic], id)], now, time);
            }
            Operation::SetGroupKind { group, kind } => {
                let kind = match kind {
                    GroupKind::ClassicEmpty(_) => GroupKind::ClassicEmpty(self.time),
                    GroupKind::ConsumerEmpty(_) => GroupKind::ConsumerEmpty(self.time),
                    kind => kind,
                };
                self.groups.insert(GROUPS[group], kind);
                self.report_if_empty(GROUPS[group]);
            }
            Operation::CompleteWrite { succeeds } => self.complete_write(succeeds),
            Operation::AdvanceHighWatermark => {
                self.high_watermark = self.log_end_offset;
                self.state_machine.committed(self.log_end_offset);
            }
            Operation::AdvanceClock { ms } => {
                self.time += ms;
                self.state_machine.handle_timeout(self.now().0);
            }
            Operation::Failover { compaction_mask } => self.reload(compaction_mask)?,
        }
        self.execute_effects()
    }

    fn commit(
        &mut self,
        group_id: &str,
        producer_id: Option<i64>,
        is_member: bool,
        retention_ms: Option<i64>,
        partitions: &[PartitionOffset],
    ) {
        let (now, time) = self.now();
        let offsets: Vec<_> = partitions.iter().map(|it| it.to_commit()).collect();
        let (member_id, epoch) = if is_member { ("m", 5) } else { ("", -1) };
        let caller = Caller { version: 9, member_id, instance_id: None, epoch };
        let commit = CommitOffsets { group_id, caller, retention_ms, offsets: &offsets };
        let request = self.new_request();
        let state_machine = &mut self.state_machine;
        with_view(self.groups.get(group_id), |view| match producer_id {
            None => state_machine.commit(request, &commit, view, now, time),
            Some(id) => {
                let producer = transaction_end(id, true).producer;
                state_machine.stage(request, producer, &commit, view, now, time);
            }
        });
    }

    fn complete_write(&mut self, succeeds: bool) {
        let Some((write, entries)) = self.in_flight.take() else { return };
        for id in self.writes.earlier_ids() {
            self.state_machine.appended(id, Err(ErrorCode::NotLeaderOrFollower));
        }
        if succeeds {
            self.state_machine.appended(write, Ok(self.log_end_offset));
            for entry in entries {
                self.log.push((self.log_end_offset, entry));
                self.log_end_offset += 1;
            }
        } else if self.fault == Fault::KeepsFailedWrite {
            self.state_machine.appended(write, Ok(self.log_end_offset));
        } else {
            self.state_machine.appended(write, Err(ErrorCode::NotEnoughReplicas));
            self.has_buffered_records = false;
        }
    }

    fn execute_effects(&mut self) -> Result<(), String> {
        while let Some(effect) = self.state_machine.poll_effect() {
            match effect {
                OffsetsEffect::Append(write) => {
                    if self.in_flight.is_some() {
                        return Err("two writes are in flight".into());
                    }
                    self.writes.push(&write);
                    self.in_flight = Some((write.id(), entries_of(&write)));
                }
                OffsetsEffect::Answer { request, answer: response } => {
                    if !self.pending_requests.remove(&request.0) {
                        return Err(format!("{request:?} has two responses"));
                    }
                    self.responses.push((request.0, response));
                }
                OffsetsEffect::RenewSession { .. } => {}
                OffsetsEffect::RestoreGroup { group_id } => {
                    let known = GROUPS.into_iter().find(|id| **id == *group_id).unwrap();
                    self.groups.insert(known, GroupKind::ConsumerEmpty(self.time));
                    self.report_if_empty(known);
                }
            }
        }
        // If no write is in flight, all buffered records have been polled.
        self.has_buffered_records &= self.in_flight.is_some();
        Ok(())
    }

    /// Appends all pending writes.
    pub(crate) fn append_pending(&mut self) -> Result<(), String> {
        self.execute_effects()?;
        while self.in_flight.is_some() {
            self.complete_write(true);
            self.execute_effects()?;
        }
        self.high_watermark = self.log_end_offset;
        self.state_machine.committed(self.log_end_offset);
        self.execute_effects()
    }

    fn reload(&mut self, compaction_mask: u64) -> Result<(), String> {
        self.append_pending()?;
        self.state_machine.close();
        self.execute_effects()?;
        let uncompacted = Model::of(&self.log);
        self.log = compacted(&self.log, compaction_mask);
        let mut log = self.log.clone();
        if self.fault == Fault::OrdersByMarker {
            log = with_records_at_markers(&log);
        }
        self.state_machine = Offsets::new(config().with_hash_seed(self.hash_seed));
        for (_, entry) in &log {
            match entry {
                Entry::Marker { producer_id, is_committed } => {
                    self.state_machine.replay_end(*producer_id, *is_committed);
                }
                Entry::Record { producer_id, key, value } => {
                    let record = GroupRecord::decode(key, value.as_deref()).unwrap();
                    self.state_machine.replay(&record, *producer_id);
                }
            }
        }
        self.state_machine.loaded_at(0, 0);
        for group_id in GROUPS {
            self.report_if_empty(group_id);
        }
        uncompacted
            .compare(&self.state_machine.inspect())
            .map_err(|error| format!("compacted log: {error}"))
    }

    fn report_if_empty(&mut self, group_id: &str) {
        let state_machine = &mut self.state_machine;
        with_view(self.groups.get(group_id), |view| {
            if let Some(view) = view {
                state_machine.group_is_empty(group_id, view);
            }
        });
    }

    /// Checks the postconditions of one operation.
    fn check_outcome(&self, operation: &Operation, before: &InspectOffsets) -> Result<(), String> {
        let after = self.state_machine.inspect();
        let is_request = matches!(
            operation,
            Operation::Commit { .. }
                | Operation::DeleteOffsets { .. }
                | Operation::DeleteGroup { .. }
        );
        let is_rejected = self.responses.iter().any(|(request, response)| {
            *request == self.last_request_id
                && matches!(
                    response,
                    OffsetsAnswer::Commit(Err(_))
                        | OffsetsAnswer::Delete(Err(_))
                        | OffsetsAnswer::DeleteGroup(Err(_))
                )
        });
        if is_request && is_rejected && *before != after {
            return Err("a rejected request has changed offsets".into());
        }
        if let Operation::Commit { group, producer_id, retention_ms, ref partitions, .. } =
            *operation
            && !is_rejected
        {
            // A transaction ignores the retention time. The last entry of a partition counts.
            let retention_ms = retention_ms.filter(|&ms| ms != -1 && producer_id.is_none());
            let sent = partitions.iter().filter(|it| it.metadata.len() <= METADATA_MAX);
            let sent: BTreeMap<_, _> = sent.map(|it| ((it.topic, it.partition), it)).collect();
            for sent in sent.into_values() {
                self.check_stored(
                    GROUPS[group],
                    producer_id,
                    retention_ms,
                    &sent.to_commit(),
                    &after,
                )?;
            }
        }
        if let Operation::EndTransaction { producer_id, is_committed } = operation {
            if after.staged.iter().any(|(id, _)| id == producer_id) {
                return Err("offsets stay pending after the marker".into());
            }
            if !is_committed && before.committed != after.committed {
                return Err("an aborted transaction has changed offsets".into());
            }
        }
        let is_known = |offset: &InspectedOffset| after.groups.contains(&offset.group_id);
        let offsets = after.committed.iter().chain(after.staged.iter().map(|(_, offset)| offset));
        if !offsets.clone().all(is_known) {
            return Err("offsets without a group".into());
        }
        Ok(())
    }

    /// Checks that an offset has all fields of its own entry in the request.
    fn check_stored(
        &self,
        group_id: &str,
        producer_id: Option<i64>,
        retention_ms: Option<i64>,
        sent: &OffsetToCommit<'_>,
        offsets: &InspectOffsets,
    ) -> Result<(), String> {
        let commit_time = self.now().1;
        let expected = OffsetCommitValue {
            offset: sent.offset,
            // The version of the record that has an expire timestamp lacks these two fields.
            leader_epoch: sent.leader_epoch.filter(|_| retention_ms.is_none()),
            topic_id: if retention_ms.is_none() { sent.topic_id } else { TopicId::ZERO },
            metadata: sent.metadata.into(),
            commit_time,
            expire_time: retention_ms.map(|ms| commit_time.saturating_add(ms)),
        };
        let committed = offsets.committed.iter().map(|it| (None, it));
        let mut all = committed.chain(offsets.staged.iter().map(|(id, it)| (Some(*id), it)));
        let is_stored = all.any(|(id, it)| {
            (id, &*it.group_id, &*it.topic, it.partition)
                == (producer_id, group_id, sent.topic, sent.partition)
                && with_value(it, |value| {
                    OffsetCommitValue { expire_time: it.expires, ..value } == expected
                })
        });
        if is_stored { Ok(()) } else { Err(format!("{expected:?} is not in {offsets:?}")) }
    }

    fn check(&mut self) -> Result<(), String> {
        let offsets = self.state_machine.inspect();
        self.check_schedule(&offsets)?;
        if !self.has_buffered_records {
            let in_flight = self.in_flight.iter().flat_map(|(_, entries)| entries.iter().cloned());
            let log: Vec<_> =
                self.log.iter().cloned().chain((self.log_end_offset..).zip(in_flight)).collect();
            Model::of(&log).compare(&offsets)?;
        }
        let replicated = self.log.iter().filter(|(offset, _)| *offset < self.high_watermark);
        let replicated = Model::of(replicated);
        let pending_partitions: BTreeSet<PartitionKey> =
            offsets.staged.iter().map(|(_, offset)| crate::model::key_of(offset)).collect();
        let fetched = self.fetch_all()?;
        for (group_id, [without_require_stable, with_require_stable]) in
            GROUPS.into_iter().zip(&fetched)
        {
            for ((topic, partition), (without_require_stable, with_require_stable)) in
                each_partition().zip(without_require_stable.iter().zip(with_require_stable))
            {
                let partition_key = (group_id.to_owned(), topic.to_owned(), partition);
                let replicated =
                    replicated.committed.get(&partition_key).map(|known| &known.fetched);
                let fetched = Some(without_require_stable).filter(|it| **it != FetchedOffset::None);
                if replicated != fetched {
                    return Err(format!(
                        "{partition_key:?}: {replicated:?} is replicated, not {fetched:?}"
                    ));
                }
                if pending_partitions.contains(&partition_key)
                    != (*with_require_stable == FetchedOffset::Unstable)
                {
                    return Err(format!(
                        "{partition_key:?} has the wrong stability: {with_require_stable:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Fetches all partitions for each group, without and with `require_stable`.
    fn fetch_all(&self) -> Result<Vec<[Vec<FetchedOffset>; 2]>, String> {
        let (now, time) = self.now();
        let partitions: Vec<_> = each_partition()
            .map(|(topic, partition)| OffsetToFetch { topic, topic_id: TopicId::ZERO, partition })
            .collect();
        // Fetch from a clone whose writes are all committed, so that stable fetches complete.
        let mut state_machine = self.state_machine.clone();
        let first_id = self.last_request_id + 1;
        let cases = GROUPS.into_iter().flat_map(|group_id| [(group_id, false), (group_id, true)]);
        for (request, (group_id, require_stable)) in (first_id..).zip(cases) {
            let (member_id, partitions) = (None, Some(&partitions[..]));
            let fetch = FetchOffsets { group_id, member_id, epoch: -1, require_stable, partitions };
            state_machine.fetch_with_image(
                RequestId(request),
                &fetch,
                None,
                &ClusterImage::new(),
                now,
                time,
            );
        }
        if let Some((write, _)) = &self.in_flight {
            state_machine.appended(*write, Ok(self.log_end_offset));
        }
        state_machine.committed(i64::MAX);
        let mut fetched = vec![[Vec::new(), Vec::new()]; GROUPS.len()];
        while let Some(effect) = state_machine.poll_effect() {
            match effect {
                OffsetsEffect::Append(write) => {
                    state_machine.appended(write.id(), Ok(self.log_end_offset));
                    state_machine.committed(i64::MAX);
                }
                OffsetsEffect::Answer { request: RequestId(request), answer: response }
                    if request >= first_id =>
                {
                    let OffsetsAnswer::Fetch(Ok(FetchedOffsets::Asked(offsets))) = response else {
                        return Err(format!("a fetch returns {response:?}"));
                    };
                    let index = (request - first_id) as usize;
                    fetched[index / 2][index % 2] = offsets;
                }
                _ => {}
            }
        }
        Ok(fetched)
    }
}

fn config() -> OffsetsConfig {
    OffsetsConfig::default().with_retention_ms(RETENTION_MS).with_metadata_max(METADATA_MAX)
}

fn each_partition() -> impl Iterator<Item = (&'static str, i32)> {
    TOPICS.into_iter().flat_map(|topic| (0..2).map(move |partition| (topic, partition)))
}

fn entries_of(write: &GroupWrite) -> Vec<Entry> {
    let producer_id = match write.kind() {
        GroupWriteKind::Plain => None,
        GroupWriteKind::Transactional { producer_id, producer_epoch } => {
            assert_eq!(producer_epoch, transaction_end(producer_id, true).producer.epoch);
            Some(producer_id)
        }
        GroupWriteKind::Marker {
            producer_id,
            producer_epoch,
            commit: is_committed,
            coordinator_epoch,
        } => {
            let end = transaction_end(producer_id, is_committed);
            assert_eq!(
                (producer_epoch, coordinator_epoch),
                (end.producer.epoch, end.coordinator_epoch)
            );
            return vec![Entry::Marker { producer_id, is_committed }];
        }
    };
    let records = write.records().map(|(key, value)| Entry::Record {
        producer_id,
        key: key.into(),
        value: value.map(<[u8]>::to_vec),
    });
    records.collect()
}

/// The log as it would be if transactional offsets were written when their transactions end.
fn with_records_at_markers(log: &[(i64, Entry)]) -> Vec<(i64, Entry)> {
    let mut moved = Vec::new();
    let mut pending: Vec<(i64, Entry)> = Vec::new();
    for (offset, entry) in log {
        match entry {
            Entry::Record { producer_id: Some(_), .. } => pending.push((*offset, entry.clone())),
            Entry::Record { .. } => moved.push((*offset, entry.clone())),
            Entry::Marker { producer_id: ended, .. } => {
                let is_ended = |entry: &Entry| matches!(entry, Entry::Record { producer_id, .. } if *producer_id == Some(*ended));
                moved.extend(pending.extract_if(.., |(_, entry)| is_ended(entry)));
                moved.push((*offset, entry.clone()));
            }
        }
    }
    moved.extend(pending);
    moved
}

/// Calls `callback` with a `GroupView` of the given kind, or with `None` if there is no group.
pub(crate) fn with_view<R>(
    kind: Option<&GroupKind>,
    callback: impl FnOnce(Option<&GroupView<'_>>) -> R,
) -> R {
    let is_subscribed = |topic: &str| topic == "x";
    let subscribes_to_nothing = |_: &str| false;
    let assigned_at_epoch_5 = |_: &OffsetToCommit<'_>| Some(5);
    let member =
        Some(MemberView { epoch: 5, is_classic: false, assignment_epoch: &assigned_at_epoch_5 });
    let topics = Topics::Known(&is_subscribed);
    let classic = |state, state_time, topics| {
        GroupView::Classic(ClassicView {
            state,
            state_time,
            protocol_type: Some("consumer"),
            generation: 5,
            topics,
            has_member: state != ClassicState::Empty,
            instance_member: None,
            has_pending_members: false,
        })
    };
    let consumer = |empty_since: Option<Timestamp>, topics| {
        let member = member.filter(|_| empty_since.is_none());
        GroupView::Consumer(ConsumerView { empty_since, topics, member })
    };
    let since = Timestamp::from_millis;
    match kind.copied().unwrap_or(GroupKind::None) {
        GroupKind::None => callback(None),
        GroupKind::Classic => callback(Some(&classic(ClassicState::Stable, None, topics))),
        GroupKind::ClassicRebalancing => {
            callback(Some(&classic(ClassicState::PreparingRebalance, None, topics)))
        }
        GroupKind::ClassicEmpty(ms) => callback(Some(&classic(
            ClassicState::Empty,
            Some(since(ms)),
            Topics::Known(&subscribes_to_nothing),
        ))),
        GroupKind::Consumer => callback(Some(&consumer(None, topics))),
        GroupKind::ConsumerEmpty(ms) => {
            callback(Some(&consumer(Some(since(ms)), Topics::Known(&subscribes_to_nothing))))
        }
    }
}
