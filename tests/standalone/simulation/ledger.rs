//! The oracle. It knows what clients have sent, the responses that they have received, and the wall clock.
//!
//! A fenced broker responds from its old state, so a response only ever raises a lower bound. The
//! [audit](super::audit) checks those bounds.

use super::policy::{DELETE_RETENTION_MS, Limits, Policy};
use super::records::{Record, records};
use crate::client::{batches, committed_batches, error};
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::TimestampType;
use kafka_coordination::wire::kafka_protocol::messages::fetch_response::PartitionData;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use uuid::Uuid;

/// `Creating` and `Deleting` mean that the request is sent, and has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopicState {
    Creating,
    Live,
    Deleting,
    Deleted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Its client has not asked for a commit.
    Open,
    /// It may or may not commit.
    Committing,
    Committed,
    Aborted,
}

/// An index into [`Ledger::topics`]. A topic that is created again has another.
pub(super) type TopicIndex = usize;
/// A topic and a partition.
pub(super) type LogId = (TopicIndex, i32);

/// Records and offsets that count together, or not at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transaction(usize);

/// The transaction of all records that need no commit.
pub(super) const NO_TRANSACTION: Transaction = Transaction(0);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    /// `None` until a client has received it.
    pub(super) id: Option<Uuid>,
    pub(super) policy: Policy,
    /// Those of its configs. While these are being altered, what the old or the new ones allow.
    pub(super) limits: Limits,
    /// Whether it has `LogAppendTime`. The ledger then keeps its records without their timestamps.
    pub(super) has_append_time: bool,
    pub(super) state: TopicState,
    /// The count that is confirmed, or that the topic is being created with.
    pub(super) partitions: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sent {
    transaction: Transaction,
    /// The wall time of the first attempt, and how often the clock had been set back by then.
    time: (i64, usize),
    offset: Option<i64>,
    /// What any config since then allows.
    limits: Limits,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Log {
    sent: BTreeMap<Record, Sent>,
    /// The records whose offsets are in a response.
    pub(super) known: BTreeMap<i64, Record>,
    /// Those of them that a fetch has lacked. Only one client fetches from compacted topics, and it never
    /// returns to an earlier broker.
    pub(super) removed: BTreeSet<i64>,
    /// The times that the broker has given to records, by their offsets.
    append_times: BTreeMap<i64, i64>,
    /// The highest log start offset and the highest high watermark of all responses.
    pub(super) start_offset: i64,
    pub(super) end_offset: i64,
    /// The highest offset in a `DeleteRecords` request.
    pub(super) deletable_offset: i64,
    /// Whether a producer gives batches up, after which it may repeat others in a new epoch.
    pub(super) may_repeat: bool,
    /// The offsets that each group has tried to commit, in order.
    pub(super) commits: BTreeMap<&'static str, Vec<(i64, Transaction)>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ledger {
    pub(super) topics: Vec<Topic>,
    pub(super) logs: BTreeMap<LogId, Log>,
    pub(super) outcomes: Vec<Outcome>,
    pub(super) transactional_ids: BTreeSet<&'static str>,
    producers: BTreeSet<(i64, i16)>,
    cluster_id: Option<String>,
    last_number: i64,
    pub(super) time: i64,
    /// The wall times before and after each jump back.
    setbacks: Vec<(i64, i64)>,
    /// Whether the simulation has damaged a write in the store.
    pub(super) has_lost_write: bool,
    /// The rare states that clients have seen.
    pub(super) reached: BTreeSet<&'static str>,
}

impl Ledger {
    pub(super) fn new(time: i64) -> Self {
        Self {
            topics: Vec::new(),
            logs: BTreeMap::new(),
            outcomes: vec![Outcome::Committed],
            transactional_ids: BTreeSet::new(),
            producers: BTreeSet::new(),
            cluster_id: None,
            last_number: 0,
            time,
            setbacks: Vec::new(),
            has_lost_write: false,
            reached: BTreeSet::new(),
        }
    }

    /// The error of a fetch. Java's consumer throws `CORRUPT_MESSAGE`, so no race or outage may cause it.
    pub(super) fn fetch_error(&mut self, data: &PartitionData) -> ErrorCode {
        let code = error(data.error_code);
        if code == ErrorCode::CorruptMessage {
            assert!(self.has_lost_write, "an intact batch is reported as corrupt");
            self.reached.insert("corrupt batch");
        }
        code
    }

    pub(super) fn set_time(&mut self, time: i64) {
        if time < self.time {
            self.setbacks.push((self.time, time));
        }
        self.time = time;
    }

    pub(super) fn latest_time(&self) -> i64 {
        self.setbacks.iter().map(|jump| jump.0).fold(self.time, i64::max)
    }

    /// Returns a number for a record, to make it unique.
    pub(super) const fn next_number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn add_topic(
        &mut self,
        name: &'static str,
        partitions: i32,
        policy: Policy,
    ) -> TopicIndex {
        self.topics.push(Topic {
            name,
            id: None,
            policy,
            limits: policy.limits(),
            has_append_time: false,
            state: TopicState::Creating,
            partitions,
        });
        self.topics.len() - 1
    }

    /// The newest topic of this name.
    pub(super) fn topic(&self, name: &str) -> Option<TopicIndex> {
        self.topics.iter().rposition(|it| it.name == name)
    }

    pub(super) fn log(&mut self, id: LogId) -> &mut Log {
        self.logs.entry(id).or_default()
    }

    pub(super) fn topic_described(&mut self, topic: TopicIndex, id: Uuid, cluster_id: &str) {
        assert!(self.topics.iter().all(|it| it.id != Some(id)), "a deleted topic has returned");
        self.topics[topic].id = Some(id);
        self.cluster_described(cluster_id);
    }

    /// New configs may apply from now on, also to the records that the topic has.
    pub(super) fn alter_requested(&mut self, topic: TopicIndex, limits: Limits) {
        self.topics[topic].policy = Policy::Changing;
        self.topics[topic].limits = self.topics[topic].limits.or(limits);
        let logs = self.logs.iter_mut().filter(|(id, _)| id.0 == topic);
        for sent in logs.flat_map(|(_, log)| log.sent.values_mut()) {
            sent.limits = sent.limits.or(limits);
        }
    }

    pub(super) fn cluster_described(&mut self, id: &str) {
        assert_eq!(self.cluster_id.get_or_insert_with(|| id.into()), id);
    }

    pub(super) fn producer_issued(&mut self, id: i64, epoch: i16) {
        assert!(self.producers.insert((id, epoch)), "producer {id} gets the epoch {epoch} twice");
    }

    pub(super) fn begin(&mut self) -> Transaction {
        self.outcomes.push(Outcome::Open);
        Transaction(self.outcomes.len() - 1)
    }

    pub(super) fn commit_requested(&mut self, Transaction(index): Transaction) {
        if self.outcomes[index] == Outcome::Open {
            self.outcomes[index] = Outcome::Committing;
        }
    }

    /// A response has shown whether the transaction has committed.
    pub(super) fn ended(&mut self, Transaction(index): Transaction, is_committed: bool) {
        self.outcomes[index] = match (self.outcomes[index], is_committed) {
            (Outcome::Committing | Outcome::Committed, true) => Outcome::Committed,
            (Outcome::Open | Outcome::Committing | Outcome::Aborted, false) => Outcome::Aborted,
            (outcome, _) => panic!("transaction {index} is {outcome:?}; committed: {is_committed}"),
        };
    }

    fn may_be_committed(&self, Transaction(index): Transaction) -> bool {
        matches!(self.outcomes[index], Outcome::Committing | Outcome::Committed)
    }

    fn is_committed(&self, Transaction(index): Transaction) -> bool {
        self.outcomes[index] == Outcome::Committed
    }

    /// A retry changes nothing.
    pub(super) fn sent(&mut self, id: LogId, record: Record, transaction: Transaction) {
        let time = (self.time, self.setbacks.len());
        let sent = Sent { transaction, time, offset: None, limits: self.topics[id.0].limits };
        let record = self.as_kept(id, record);
        self.log(id).sent.entry(record).or_insert(sent);
    }

    /// An earlier release has stored the record, and no time of its write.
    pub(super) fn adopt(
        &mut self,
        id: LogId,
        offset: i64,
        record: &Record,
        transaction: Transaction,
    ) {
        let sent =
            Sent { transaction, time: (0, 0), offset: None, limits: self.topics[id.0].limits };
        self.log(id).sent.insert(record.clone(), sent);
        self.located(id, offset, record);
    }

    fn as_kept(&self, id: LogId, record: Record) -> Record {
        if self.topics[id.0].has_append_time { Record { timestamp: -1, ..record } } else { record }
    }

    /// A response has the record at this offset. Returns its transaction.
    pub(super) fn located(&mut self, id: LogId, offset: i64, record: &Record) -> Transaction {
        let name = self.topics[id.0].name;
        let record = &self.as_kept(id, record.clone());
        let log = self.log(id);
        let Some(sent) = log.sent.get_mut(record) else {
            panic!("{name} {id:?} has a record at {offset} that was not sent to it: {record:?}");
        };
        let first_offset = *sent.offset.get_or_insert(offset);
        assert!(first_offset == offset || log.may_repeat, "{name} {id:?} repeats {record:?}");
        let known = log.known.entry(offset).or_insert_with(|| record.clone());
        assert_eq!(known, record, "{name} {id:?} has two records at {offset}");
        log.end_offset = log.end_offset.max(offset + 1);
        sent.transaction
    }

    /// The earliest and the latest wall time at which a broker can have had the record.
    fn times(&self, sent: &Sent) -> (i64, i64) {
        let (time, setbacks) = sent.time;
        self.setbacks[setbacks..].iter().fold((time, self.time), |(earliest, latest), jump| {
            (earliest.min(jump.1), latest.max(jump.0))
        })
    }

    /// Whether both its timestamp and its write can have had this age.
    fn may_have_age(&self, record: &Record, sent: &Sent, age_ms: i64) -> bool {
        let (earliest, latest) = self.times(sent);
        age_ms == 0 || latest - earliest.max(record.timestamp) >= age_ms
    }

    fn may_have_expired(&self, record: &Record, sent: &Sent) -> bool {
        sent.limits.retention_ms.is_some_and(|ms| self.may_have_age(record, sent, ms + 1))
    }

    /// Whether a round of compaction can have had the record.
    fn may_be_mapped(&self, record: &Record, sent: &Sent) -> bool {
        sent.limits.lag_ms.is_some_and(|ms| self.may_have_age(record, sent, ms))
    }

    /// A response has this log start offset. Only an audit can judge retention by size.
    pub(super) fn start_offset_reported(&mut self, id: LogId, offset: i64) {
        let Topic { name, policy, .. } = self.topics[id.0];
        let log = self.log(id);
        let explained = log.start_offset.max(log.deletable_offset);
        log.start_offset = log.start_offset.max(offset);
        if offset <= explained {
            return;
        }
        match policy {
            Policy::Keep | Policy::Compact => panic!("{name} {id:?} starts at {offset}"),
            Policy::RetentionBytes(_) => {}
            Policy::RetentionMs(_) | Policy::Changing => {
                let log = &self.logs[&id];
                for (at, record) in log.known.range(explained..offset) {
                    // Retention passes over the gaps of compaction.
                    let may_go = self.may_have_expired(record, &log.sent[record])
                        || self.may_be_removed(log, *at, record);
                    assert!(may_go, "{name} {id:?}: {at} has expired at {}: {record:?}", self.time);
                }
            }
        }
    }

    /// A fetch with `read_committed` from `offset` has succeeded. Returns the offset of the next.
    pub(super) fn fetched(&mut self, id: LogId, offset: i64, data: &PartitionData) -> i64 {
        let (next, mut visible) = self.received(id, offset, data);
        let committed = committed_batches(data);
        visible.retain(|at, _| {
            let index = committed.partition_point(|it| it.header().last_offset() < *at);
            committed.get(index).is_some_and(|it| it.header().base_offset <= *at)
        });
        self.read(id, offset..next, &visible);
        next
    }

    /// The same with `read_uncommitted`.
    pub(super) fn fetched_uncommitted(&mut self, id: LogId, offset: i64, data: &PartitionData) {
        for (at, record) in self.received(id, offset, data).1 {
            self.located(id, at, &record);
        }
    }

    /// Checks what a response has, and what it lacks. Returns the offset after it, and all its records from
    /// `offset` on.
    fn received(
        &mut self,
        id: LogId,
        offset: i64,
        data: &PartitionData,
    ) -> (i64, BTreeMap<i64, Record>) {
        let Topic { name, policy, has_append_time, .. } = self.topics[id.0];
        self.start_offset_reported(id, data.log_start_offset);
        let log = self.log(id);
        log.end_offset = log.end_offset.max(data.high_watermark);
        let mut next = offset;
        let mut stored = BTreeMap::new();
        for batch in batches(data.records.as_deref().unwrap_or_default()) {
            let header = batch.header();
            let is_next = header.base_offset == next || next == offset && header.base_offset < next;
            let follows_gap = header.base_offset > next && policy.may_compact();
            assert!(
                (is_next || follows_gap) && header.last_offset() >= next,
                "{name} {id:?} has {header:?} in place of the offset {next}"
            );
            next = header.last_offset() + 1;
            if !header.is_control {
                assert_eq!(header.timestamp_type == TimestampType::LogAppendTime, has_append_time);
                stored.extend(records(&batch).into_iter().filter(|(at, _)| *at >= offset));
            }
        }
        for (at, record) in &stored {
            assert!(!log.removed.contains(at), "{name} {id:?} has {at} again: {record:?}");
            if has_append_time {
                assert_eq!(
                    *log.append_times.entry(*at).or_insert(record.timestamp),
                    record.timestamp
                );
            }
        }
        let log = &self.logs[&id];
        let mut removed = Vec::new();
        for (at, record) in log.known.range(offset..next).filter(|it| !stored.contains_key(it.0)) {
            assert!(
                self.may_be_removed(log, *at, record),
                "{name} {id:?} has lost {at}: {record:?}"
            );
            removed.push(*at);
            self.reached.extend(record.key.is_none().then_some("removed record without a key"));
            self.reached
                .extend((log.sent[record].time.0 == 0).then_some("removed record of a release"));
        }
        self.log(id).removed.extend(removed);
        (next, stored)
    }

    /// A consumer with `read_committed` has got exactly these records of a range.
    fn read(&mut self, id: LogId, range: Range<i64>, visible: &BTreeMap<i64, Record>) {
        for (offset, record) in visible {
            let transaction = self.located(id, *offset, record);
            assert!(self.may_be_committed(transaction), "{id:?} exposes {record:?} at {offset}");
            self.ended(transaction, true);
        }
        let name = self.topics[id.0].name;
        let log = &self.logs[&id];
        let mut aborted = Vec::new();
        for (offset, record) in log.known.range(range).filter(|it| !visible.contains_key(it.0)) {
            if !log.removed.contains(offset) || !self.may_be_compacted(log, *offset, record) {
                let transaction = log.sent[record].transaction;
                assert!(
                    !self.is_committed(transaction),
                    "{name} {id:?} lacks {offset}: {record:?}"
                );
                aborted.push(transaction);
            }
        }
        for transaction in aborted {
            self.ended(transaction, false);
        }
    }

    /// The records with the key of this one that may be committed, and may be at `offset` or later.
    fn versions<'a>(
        &'a self,
        log: &'a Log,
        record: &'a Record,
        offset: i64,
    ) -> impl Iterator<Item = (&'a Record, &'a Sent)> {
        let least =
            Record { key: record.key.clone(), timestamp: i64::MIN, value: None, header: None };
        let all = log.sent.range(least..).take_while(|(it, _)| it.key == record.key);
        all.filter(move |(_, sent)| {
            sent.offset.is_none_or(|it| it >= offset) && self.may_be_committed(sent.transaction)
        })
    }

    fn is_old_tombstone(&self, record: &Record, sent: &Sent) -> bool {
        let (earliest, latest) = self.times(sent);
        record.value.is_none()
            && latest - earliest >= DELETE_RETENTION_MS
            && self.may_be_mapped(record, sent)
    }

    /// Whether compaction may remove the record even if it is committed.
    fn may_be_compacted(&self, log: &Log, offset: i64, record: &Record) -> bool {
        let sent = &log.sent[record];
        if record.key.is_none() {
            return self.may_be_mapped(record, sent);
        }
        self.is_old_tombstone(record, sent)
            || self.versions(log, record, offset + 1).any(|(it, sent)| self.may_be_mapped(it, sent))
    }

    fn may_be_removed(&self, log: &Log, offset: i64, record: &Record) -> bool {
        let sent = &log.sent[record];
        self.may_be_compacted(log, offset, record)
            || !self.is_committed(sent.transaction) && self.may_be_mapped(record, sent)
    }

    /// `visible` is a whole compacted log from `start_offset` on. A consumer that restores a table from it gets
    /// each key's last value.
    pub(super) fn check_table(
        &self,
        id: LogId,
        start_offset: i64,
        visible: &BTreeMap<i64, Record>,
    ) {
        let log = &self.logs[&id];
        let committed = log
            .known
            .range(start_offset..)
            .filter(|(_, it)| it.key.is_some() && self.is_committed(log.sent[it].transaction));
        let expected: BTreeMap<_, _> = committed.map(|(at, it)| (&it.key, (*at, it))).collect();
        let restored: BTreeMap<_, _> =
            visible.range(start_offset..).map(|(offset, it)| (&it.key, *offset)).collect();
        for (key, (offset, record)) in expected {
            if let Some(found) = restored.get(key) {
                assert_eq!(*found, offset, "{id:?} ends with an old record of {key:?}");
            } else {
                let mut later = self.versions(log, record, offset);
                let is_deleted = later.any(|(record, sent)| self.is_old_tombstone(record, sent));
                assert!(is_deleted, "{id:?} has lost {key:?}, which is at {offset}");
            }
        }
    }

    /// `found` is the offset that a group has now, or -1.
    pub(super) fn check_committed_offset(&self, id: LogId, group: &str, found: i64) {
        let commits = &self.logs[&id].commits[group];
        let last = commits.iter().rposition(|it| self.is_committed(it.1));
        let mut possible = commits[last.unwrap_or(0)..].iter();
        assert!(
            possible.any(|(offset, it)| *offset == found && self.may_be_committed(*it))
                || last.is_none() && found == -1,
            "{group} has the offset {found} for {} {id:?}, after {commits:?}",
            self.topics[id.0].name
        );
    }
}
