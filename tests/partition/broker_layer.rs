//! Replication in the `broker` layer. `tests/cluster_simulation` runs whole clusters on it.

mod compaction;
mod empty_logs;
mod failed_updates;
mod peer_errors;
mod refetch;
mod session;

use crate::replicating_broker::{BROKER_EPOCH, Broker, NOW, TOPIC, fetch_params, serialize};
use allocation_counter::measure;
use kafka_coordination::broker::{
    Checkpoint, FetchOrigin, FetchedRecords, IsolationLevel, LogStorage, LogValidator,
    MetadataStep, PartitionLog, ReplicationEffect, TransactionShard,
};
use kafka_coordination::fetch::{AnsweredTopic, FetchParams, PartitionRequest, ResponseHead};
use kafka_coordination::metadata::CoordinatorType;
use kafka_coordination::metadata::record::{
    ConfigRecord, PartitionChangeRecord, RemoveTopicRecord, Secret,
};
use kafka_coordination::partition::{Acks, FetchedPartition};
use kafka_coordination::producer::{
    Attempt, BatchHeader, ProducerConfig, RecordBatch, encode_records,
};
use kafka_coordination::transaction::{
    AddPartitions, InitProducerId, TopicPartitions, TransactionConfig, TransactionEnv,
    TransactionOutput, TransactionResponse,
};
use kafka_coordination::{
    ErrorCode, Monotonic, OffsetAndEpoch, RequestId, Timestamp, TopicName, TopicPartition,
    TransactionVersion,
};

const TIME: Timestamp = Timestamp::from_millis(0);

/// A batch of one record from producer 7, whose sequence is its offset.
fn batch(offset: i32, is_transactional: bool) -> Vec<u8> {
    let header = BatchHeader {
        base_offset: offset.into(),
        partition_leader_epoch: 0,
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: offset,
        is_transactional,
        ..BatchHeader::new(TIME)
    };
    encode_records(header, [(&b"key"[..], None)]).unwrap()
}

fn non_idempotent_batch() -> Vec<u8> {
    encode_records(BatchHeader::new(TIME), [(&b"key"[..], None)]).unwrap()
}

fn produce(broker: &mut Broker, records: &[u8]) {
    let batch = LogValidator::default().validate(records, 12, TIME, &mut |_, _| None).unwrap();
    let (log, acks) =
        (&mut broker.logs[0], Acks::All { request: RequestId(1), timeout_ms: 30_000 });
    let append = broker.replication.begin_append(log, acks).unwrap();
    let appended = log.append(&batch, Attempt::WITHOUT_CONNECTION, None, TIME, |_| Ok(())).unwrap();
    broker.replication.appended(append, log, &appended, NOW).unwrap();
}

fn produce_errors(broker: &mut Broker) -> impl Iterator<Item = ErrorCode> {
    broker.effects().filter_map(|effect| match effect {
        ReplicationEffect::ProduceResponse { error, .. } => Some(error),
        _ => None,
    })
}

fn partition_change(leader: Option<i32>, isr: &[i32]) -> Vec<u8> {
    let leader = leader.unwrap_or(PartitionChangeRecord::NO_LEADER_CHANGE);
    serialize(PartitionChangeRecord {
        topic_id: TOPIC,
        leader,
        isr: Some(isr.into()),
        ..Default::default()
    })
}

fn min_isr_config(resource_type: i8, resource: &str, min: &str) -> Vec<u8> {
    config(resource_type, resource, "min.insync.replicas", min)
}

fn config(resource_type: i8, resource: &str, name: &str, value: &str) -> Vec<u8> {
    serialize(ConfigRecord {
        resource_type,
        resource_name: resource.into(),
        name: name.into(),
        value: Secret(Some(value.into())),
    })
}

struct Storage {
    batches: Vec<Vec<u8>>,
    /// The maximum number of batches.
    capacity: usize,
    is_readable: bool,
    refuses_truncations: bool,
}

impl LogStorage for Storage {
    fn append(&mut self, batch: &RecordBatch<'_>, _: &PartitionLog) -> Result<(), ErrorCode> {
        if self.batches.len() == self.capacity {
            return Err(ErrorCode::KafkaStorageError);
        }
        self.batches.push(batch.bytes().to_vec());
        Ok(())
    }

    fn truncate(&mut self, end_offset: i64) -> Result<(), ErrorCode> {
        if self.refuses_truncations {
            return Err(ErrorCode::KafkaStorageError);
        }
        self.batches.truncate(end_offset.try_into().unwrap());
        Ok(())
    }

    fn truncate_fully(&mut self, _: i64) -> Result<(), ErrorCode> {
        self.truncate(0)
    }

    fn checkpoint(&mut self, _: i64) -> Option<Checkpoint> {
        None
    }

    fn read_from(
        &mut self,
        _: i64,
        each: &mut dyn FnMut(&RecordBatch<'_>),
    ) -> Result<(), ErrorCode> {
        if !self.is_readable {
            return Err(ErrorCode::KafkaStorageError);
        }
        for bytes in &self.batches {
            each(&RecordBatch::read(bytes).unwrap());
        }
        Ok(())
    }
}

/// Broker 1 as a follower of broker 2.
struct Follower {
    broker: Broker,
    storage: Storage,
    now: Monotonic,
    time: Timestamp,
    leader_start_offset: i64,
    /// What `Replication::log_updated` must return.
    expected: Result<(), ErrorCode>,
}

impl Follower {
    fn new(capacity: usize) -> Self {
        let storage = Storage {
            batches: Vec::new(),
            capacity,
            is_readable: true,
            refuses_truncations: false,
        };
        Self {
            broker: Broker::new("orders", 1, 2),
            storage,
            now: NOW,
            time: TIME,
            leader_start_offset: 0,
            expected: Ok(()),
        }
    }

    /// Runs one fetch with this response. Returns whether the request was a full fetch, or `None`
    /// if no request was sent.
    fn fetch(
        &mut self,
        high_watermark: i64,
        diverging: Option<i64>,
        records: &[u8],
    ) -> Option<bool> {
        let partition = FetchedPartition {
            error: ErrorCode::None,
            high_watermark,
            log_start_offset: self.leader_start_offset,
            diverging_epoch: diverging.map(|end_offset| OffsetAndEpoch::new(end_offset, 0)),
        };
        self.fetch_with(|_| partition, records)
    }

    /// Like [`fetch`](Self::fetch), with a response that depends on the request.
    fn fetch_with(
        &mut self,
        respond: impl FnOnce(FetchParams) -> FetchedPartition,
        records: &[u8],
    ) -> Option<bool> {
        let (replication, log) = (&mut self.broker.replication, &mut self.broker.logs[0]);
        let (mut fetch, request) = replication.begin_fetch(2, self.now)?;
        let (is_full, error) = (request.metadata().is_full(), ErrorCode::None);
        let partition = respond(request.partitions().next().unwrap().params);
        let head = ResponseHead { version: 18, error, session_id: 5, throttle_time_ms: 0 };
        let topic = AnsweredTopic { id: TOPIC, name: "", partitions: [0] };
        assert!(replication.handle_fetch_response(&mut fetch, head, [topic]));
        let records = FetchedRecords::new(partition, records);
        if let Some(update) = replication.handle_fetched(&fetch, log, &records, self.now) {
            let updated = log.update(update, &mut self.storage, self.time);
            assert_eq!(replication.log_updated(updated, log, self.now), self.expected);
        }
        replication.finish_fetch(fetch, self.now);
        Some(is_full)
    }

    /// The log end offset and the high watermark.
    fn offsets(&self) -> (i64, i64) {
        (self.broker.logs[0].end_offset(), self.broker.logs[0].high_watermark())
    }
}

#[test]
fn a_truncation_rolls_back_the_producer_state() {
    let mut follower = Follower::new(9);
    follower.fetch(1, None, &[batch(0, false), batch(1, true)].concat());
    assert!(follower.broker.logs[0].producers().has_ongoing_transaction(7, 0));
    follower.fetch(5, Some(1), &[]);
    assert_eq!(follower.offsets(), (1, 1));

    // As the leader, the broker accepts the truncated sequence again, and no open transaction holds
    // back the last stable offset.
    let mut broker = follower.broker;
    broker.apply(&[partition_change(Some(1), &[1])]);
    let mut retry = batch(1, false);
    retry[..8].fill(0);
    produce(&mut broker, &retry);
    assert_eq!(broker.logs[0].latest_offset(IsolationLevel::ReadCommitted), 2);
}

#[test]
fn a_follower_sends_a_full_fetch_after_a_diverging_response() {
    let mut follower = Follower::new(9);
    assert_eq!(follower.fetch(0, None, &[batch(0, false), batch(1, false)].concat()), Some(true));
    assert_eq!(follower.fetch(1, Some(1), &[]), Some(false));
    assert_eq!(follower.offsets(), (1, 0));
    assert_eq!(follower.fetch(1, None, &[]), Some(true));
    assert_eq!(follower.offsets(), (1, 1));
}

#[test]
fn a_follower_sends_a_full_fetch_when_leadership_moves_away_and_back() {
    let mut follower = Follower::new(9);
    assert_eq!(follower.fetch(1, None, &batch(0, false)), Some(true));
    assert_eq!(follower.fetch(1, None, &[]), Some(false));
    // Broker 3 may report a lower high watermark, and broker 2's fetch session would not resend an
    // unchanged high watermark.
    follower.broker.apply(&[partition_change(Some(3), &[1, 2, 3])]);
    follower.broker.apply(&[partition_change(Some(2), &[1, 2, 3])]);
    assert_eq!(follower.fetch(1, None, &[]), Some(true));
    assert_eq!(follower.fetch(1, None, &[]), Some(false));
}

#[test]
fn a_follower_that_diverges_below_the_leaders_start_keeps_no_record_there() {
    for (leader_start_offset, expected) in [(2, (2, 2, 2)), (1, (0, 0, 2))] {
        let mut follower = Follower::new(9);
        follower.fetch(0, None, &[0, 1, 2].map(|offset| batch(offset, false)).concat());
        follower.leader_start_offset = leader_start_offset;
        follower.fetch(2, Some(2), &[]);
        let log = &follower.broker.logs[0];
        assert_eq!((log.start_offset(), log.high_watermark(), log.end_offset()), expected);
        // An empty log has no epoch in which it could diverge from a later leader.
        let epochs = follower.broker.replication.partition(log).unwrap().log().epochs();
        assert_eq!(epochs.latest().is_none(), log.start_offset() == log.end_offset());
    }
}

/// The leader may have ended the transaction at offset 1, and no fetch can return that marker.
#[test]
fn a_follower_that_diverges_below_the_leaders_start_keeps_no_producer_state_from_there() {
    for (leader_start_offset, is_kept) in [(2, false), (1, true)] {
        let mut follower = Follower::new(9);
        follower.fetch(0, None, &[0, 1, 2].map(|offset| batch(offset, true)).concat());
        follower.leader_start_offset = leader_start_offset;
        follower.fetch(2, Some(2), &[]);
        assert_eq!(follower.broker.logs[0].producers().producer(7).is_some(), is_kept);
    }
}

/// To a leader whose epoch starts at its log start offset, each earlier epoch ends there.
#[test]
fn a_tail_that_ends_at_a_new_leaders_start_leaves_no_producer_state() {
    for (is_new_leader, high_watermark, starts, is_kept) in [
        (true, 1, &[2][..], false),
        (true, 2, &[2], true),
        (true, 1, &[1, 2], true),
        (false, 1, &[2], true),
    ] {
        let mut follower = Follower::new(9);
        follower.fetch(high_watermark, None, &[batch(0, false), batch(1, true)].concat());
        follower.broker.apply(&[partition_change(is_new_leader.then_some(2), &[1, 2])]);
        for &start in starts {
            follower.leader_start_offset = start;
            follower.fetch(start, None, &[]);
        }
        let log = &follower.broker.logs[0];
        assert_eq!((log.start_offset(), follower.offsets()), (2, (2, 2)));
        assert_eq!(log.producers().producer(7).is_some(), is_kept, "{high_watermark} {starts:?}");
    }
}

#[test]
fn a_follower_whose_disk_fills_up_keeps_the_appended_batches_and_backs_off() {
    let mut follower = Follower::new(1);
    follower.fetch(2, None, &[batch(0, false), batch(1, false)].concat());
    assert_eq!((follower.offsets(), follower.fetch(2, None, &[])), ((1, 1), None));
    (follower.storage.capacity, follower.now) = (2, NOW.saturating_add(1_000));
    follower.fetch(2, None, &batch(1, false));
    assert_eq!(follower.offsets(), (2, 2));
}

#[test]
fn a_follower_rejects_corrupt_records_but_appends_the_batches_before_a_partial_batch() {
    let records = [batch(0, false), batch(1, false)].concat();
    let second = records.len() / 2;
    // Corrupts the magic byte, the checksum and a record of the second batch in turn.
    for index in [second + 16, second + 18, records.len() - 1] {
        let (mut follower, mut corrupt) = (Follower::new(9), records.clone());
        corrupt[index] ^= 1;
        follower.fetch(2, None, &corrupt);
        assert_eq!((follower.offsets(), follower.fetch(2, None, &[])), ((0, 0), None), "{index}");
    }
    for length in second..records.len() {
        let mut follower = Follower::new(9);
        follower.fetch(2, None, &records[..length]);
        assert_eq!(follower.offsets(), (1, 1), "{length}");
    }
}

#[test]
#[cfg(feature = "std")]
fn a_batch_that_cannot_be_replicated_gets_one_warning() {
    let mut follower = Follower::new(9);
    let mut warnings = |records: &[u8]| {
        follower.now = follower.now.saturating_add(1_000);
        let mut events = crate::events::events(|| {
            follower.fetch(9, None, records).unwrap();
        });
        events.retain(|event| event.starts_with("WARN"));
        events
    };
    let warning = "WARN cannot replicate a batch topic=orders partition=0 leader_id=2";
    // A message of format 1 at offset 1, without a key and a value.
    let message = [&1_i64.to_be_bytes()[..], &[0, 0, 0, 22], &[0; 4], &[1], &[0; 9], &[0xff; 8]];
    let records = [batch(0, false), message.concat()].concat();
    let old_format = format!("{warning} offset=1 error=the batch is of format 1, not 2");
    assert_eq!(warnings(&records), [old_format]);
    assert_eq!(warnings(&records), [""; 0]);
    assert_eq!(warnings(&batch(0, false)), [""; 0]);

    let mut corrupt = batch(1, false);
    corrupt[18] ^= 1;
    let error = RecordBatch::read(&corrupt).unwrap().check_checksum().unwrap_err();
    assert_eq!(warnings(&corrupt), [format!("{warning} offset=1 error={error}")]);
    assert_eq!(warnings(&corrupt), [""; 0]);
}

#[test]
fn a_follower_appends_nothing_of_a_response_whose_batches_overlap() {
    let two_records = |base_offset| {
        let header =
            BatchHeader { base_offset, partition_leader_epoch: 0, ..BatchHeader::new(TIME) };
        encode_records(header, [(&b"key"[..], None); 2]).unwrap()
    };
    for (second, expected) in [(1, (0, 0)), (2, (4, 3))] {
        let mut follower = Follower::new(9);
        follower.fetch(3, None, &[two_records(0), two_records(second)].concat());
        assert_eq!(follower.offsets(), expected);
    }
}

#[test]
fn a_leader_appends_no_batch_larger_than_a_segment() {
    let value = vec![0; 1 << 20];
    let records =
        encode_records(BatchHeader::new(TIME), [(&b"key"[..], Some(&value[..]))]).unwrap();
    let mut validator = LogValidator::default();
    validator.max_message_bytes = usize::MAX;
    let batch = validator.validate(&records, 12, TIME, &mut |_, _| None).unwrap();
    let (exact, smaller) = (records.len().to_string(), (records.len() - 1).to_string());
    let too_large = Err(ErrorCode::RecordListTooLarge);
    let mut broker = Broker::new("orders", 1, 1);
    // The controller does not validate broker configs, and Kafka's brokers ignore an invalid value.
    for (resource_type, resource, name, value, expected) in [
        (4, "", "log.segment.bytes", "5", Ok(())),
        (4, "", "log.segment.bytes", &*smaller, too_large),
        (4, "1", "log.segment.bytes", "many", too_large),
        (4, "1", "log.segment.bytes", &exact, Ok(())),
        (2, "orders", "segment.bytes", &smaller, too_large),
    ] {
        broker.apply(&[config(resource_type, resource, name, value)]);
        let log = &mut broker.logs[0];
        let appended = log.append(&batch, Attempt::WITHOUT_CONNECTION, None, TIME, |_| Ok(()));
        assert_eq!(appended.map(drop).map_err(ErrorCode::from), expected, "{resource} {value}");
        broker.replication.sync(log, NOW);
    }
    assert_eq!(broker.logs[0].end_offset(), 2);
}

#[test]
fn a_metadata_update_of_both_isr_and_min_isr_is_applied_atomically() {
    let mut broker = Broker::new("orders", 1, 1);
    produce(&mut broker, &non_idempotent_batch());
    broker.apply(&[min_isr_config(4, "", "2"), partition_change(None, &[1])]);
    assert_eq!(produce_errors(&mut broker).next(), None);
    broker.apply(&[partition_change(Some(2), &[2]), min_isr_config(2, "orders", "1")]);
    assert!(produce_errors(&mut broker).eq([ErrorCode::NotLeaderOrFollower]));
}

#[test]
fn a_lower_min_isr_of_the_topic_or_of_the_broker_commits_a_waiting_write() {
    for (resource_type, resource) in [(2, "orders"), (4, "1"), (4, "")] {
        let mut broker = Broker::new("orders", 1, 1);
        produce(&mut broker, &non_idempotent_batch());
        broker.apply(&[min_isr_config(4, "", "2"), partition_change(None, &[1])]);
        broker.apply(&[min_isr_config(resource_type, resource, "1")]);
        assert!(produce_errors(&mut broker).eq([ErrorCode::None]));
        assert_eq!(broker.logs[0].high_watermark(), 1);
    }
}

#[test]
fn coordinators_are_elected_and_resign_on_leader_changes_but_not_on_isr_changes() {
    use MetadataStep::{Elect, Resign, TopicsChanged};
    const GROUP: CoordinatorType = CoordinatorType::Group;
    let mut broker = Broker::new(GROUP.topic(), 1, 2);
    let steps = broker.apply(&[partition_change(Some(1), &[1, 2])]);
    assert!(matches!(steps[..], [Elect { kind: GROUP, partition: 0, leader_epoch: 1 }]));
    assert!(broker.apply(&[partition_change(None, &[1, 2, 3])]).is_empty());
    let steps = broker.apply(&[partition_change(Some(2), &[1, 2])]);
    assert!(matches!(steps[..], [Resign { kind: GROUP, leader_epoch: Some(2), .. }]));
    broker.apply(&[partition_change(Some(1), &[1, 2])]);
    let steps = broker.apply(&[serialize(RemoveTopicRecord { topic_id: TOPIC })]);
    assert!(matches!(steps[..], [Resign { leader_epoch: None, .. }, TopicsChanged(_)]));
    assert_eq!(broker.logs[0].leader_epoch(), None);
}

#[test]
fn the_transaction_coordinator_writes_nothing_under_min_isr() {
    let mut broker = Broker::new(CoordinatorType::Transaction.topic(), 1, 1);
    broker.apply(&[min_isr_config(4, "", "2"), partition_change(None, &[1])]);
    let (log, mut shard) =
        (&mut broker.logs[0], TransactionShard::new(TransactionConfig::default(), 0));
    let transaction_version = TransactionVersion::V2;
    let env = &mut TransactionEnv {
        now: NOW,
        time: TIME,
        transaction_version,
        producer_id: &mut Some(Ok(7)),
    };
    assert_eq!(shard.poll(log, env, |_| Ok(())), None);
    let init = InitProducerId {
        transactional_id: "a",
        timeout_ms: 1_000,
        enable_two_phase_commit: false,
        keep_prepared: false,
        expected: None,
    };
    shard.coordinator().init_producer_id(RequestId(1), &init, env);
    let Some(TransactionOutput::Respond {
        response: TransactionResponse::InitProducerId(Err(error)),
        ..
    }) = shard.poll(log, env, |_| Ok(()))
    else {
        panic!("InitProducerId does not fail immediately");
    };
    assert_eq!((error.code(), log.end_offset()), (ErrorCode::CoordinatorNotAvailable, 0));
}

#[test]
fn a_coordinator_writes_no_batch_larger_than_a_segment() {
    let topic = CoordinatorType::Transaction.topic();
    let mut broker = Broker::new(topic, 1, 1);
    broker.apply(&[config(2, topic, "segment.bytes", "1048576"), partition_change(None, &[1])]);
    let mut shard =
        TransactionShard::new(TransactionConfig::default().with_batch_max_bytes(2 << 20), 0);
    let version = TransactionVersion::V2;
    let env = &mut TransactionEnv {
        now: NOW,
        time: TIME,
        transaction_version: version,
        producer_id: &mut Some(Ok(7)),
    };
    let mut poll = |shard: &mut TransactionShard, env: &mut TransactionEnv<'_>| {
        let log = &mut broker.logs[0];
        let output = shard.poll(log, env, |_| Ok(()));
        broker.replication.sync(log, NOW);
        match output.or_else(|| shard.poll(log, env, |_| Ok(())))? {
            TransactionOutput::Respond { response, .. } => Some((response, log.end_offset())),
            output => panic!("{output:?}"),
        }
    };
    assert_eq!(poll(&mut shard, env), None);
    let init = InitProducerId {
        transactional_id: "a",
        timeout_ms: 1_000,
        enable_two_phase_commit: false,
        keep_prepared: false,
        expected: None,
    };
    shard.coordinator().init_producer_id(RequestId(1), &init, env);
    let Some((TransactionResponse::InitProducerId(Ok(producer)), 1)) = poll(&mut shard, env) else {
        panic!("the producer is not initialized");
    };
    let names: Vec<TopicName> = (0..5_000).map(|it| format!("{it:0240}").as_str().into()).collect();
    let topics: Vec<_> =
        names.iter().map(|topic| TopicPartitions { topic, partitions: &[0] }).collect();
    for (count, error, end_offset) in
        [(5_000, Some(ErrorCode::UnknownServerError), 1), (4_000, None, 2)]
    {
        let partitions = &topics[..count];
        let add =
            AddPartitions { transactional_id: "a", producer, partitions, client_version: version };
        shard.coordinator().add_partitions(RequestId(2), &add, env);
        let Some((TransactionResponse::AddPartitions(result), end)) = poll(&mut shard, env) else {
            panic!("AddPartitionsToTxn gets no response");
        };
        assert_eq!((result.err().map(|it| it.code()), end), (error, end_offset));
    }
}

#[test]
fn a_coordinator_loads_a_log_that_ends_in_a_compaction_gap() {
    let partition = TopicPartition::new(CoordinatorType::Transaction.topic(), 0);
    let gap = Checkpoint { offset: 5, producers: Vec::new(), aborted_transactions: Vec::new() };
    let mut log =
        PartitionLog::restore(partition, ProducerConfig::default(), gap, 5, TIME).unwrap();
    log.set_leader_epoch(Some(0));
    let mut shard = TransactionShard::new(TransactionConfig::default(), 0);
    let transaction_version = TransactionVersion::V2;
    let env =
        &mut TransactionEnv { now: NOW, time: TIME, transaction_version, producer_id: &mut None };
    let mut describe = |shard: &mut TransactionShard| {
        assert_eq!(shard.poll(&mut log, env, |_| Ok(())), None);
        shard.coordinator().describe("a").err().map(|error| error.code())
    };
    assert_eq!(describe(&mut shard), Some(ErrorCode::CoordinatorLoadInProgress));
    shard.end_replay(5);
    assert_eq!(describe(&mut shard), Some(ErrorCode::TransactionalIdNotFound));
}

#[test]
fn a_leader_reads_only_partitions_with_writes_and_allocates_nothing() {
    let (mut broker, records) = (Broker::new("orders", 10_000, 1), non_idempotent_batch());
    let mut session = session::Session::start(&mut broker);
    assert_eq!([(); 2].map(|()| session.serve(&mut broker, &[])), [10_000, 0]);
    let mut write = || {
        produce(&mut broker, &records);
        assert_eq!(produce_errors(&mut broker).next(), None);
        assert_eq!(session.serve(&mut broker, &[]), 1);
        let params = fetch_params(broker.logs[0].end_offset());
        assert_eq!(session.serve(&mut broker, &[PartitionRequest { partition: 0, params }]), 1);
        let other = FetchOrigin::follower(18, 3, BROKER_EPOCH);
        drop(broker.replication.read(&mut broker.logs[0], &other, &params, NOW));
        assert!(produce_errors(&mut broker).eq([ErrorCode::None]));
        assert_eq!([(); 2].map(|()| session.serve(&mut broker, &[])), [1, 0]);
    };
    (0..10).for_each(|_| write());
    assert_eq!(measure(|| (0..100).for_each(|_| write())).count_total, 0);
}

#[test]
fn a_follower_allocates_nothing_for_a_batch_or_an_idle_fetch() {
    let mut follower = Follower::new(usize::MAX);
    let batches: Vec<_> = (0..20).map(|offset| batch(offset, false)).collect();
    follower.storage.batches.reserve(batches.len());
    let mut fetch = |records: &Vec<u8>| {
        for records in [&records[..], &[]] {
            follower.fetch(0, None, records).unwrap();
            follower.broker.effects().for_each(drop);
        }
    };
    batches[..10].iter().for_each(&mut fetch);
    // The storage copies each batch.
    assert_eq!(measure(|| batches[10..].iter().for_each(fetch)).count_total, 10);
}
