//! Steady-state workloads, each implemented directly on the state machines and through the `broker`
//! layer. Each function returns a closure that runs one iteration and returns the log end offset.

use core::hint::black_box;
use kafka_coordination::broker::{GroupShard, LogValidator, PartitionLog, Shard as _};
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit, OffsetsAnswer};
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse, GroupWrite,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::producer::{
    Attempt, BatchHeader, Origin, ProducerConfig, ProducerStates, ProducerVerdict, RecordBatch,
    encode_records,
};
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId, TopicPartition};

pub(crate) const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// The number of batches that a producer sends. After the last batch, a workload restarts on an
/// empty log.
const BATCH_COUNT: i32 = 1_000;

/// Encodes idempotent batches of `records` records, each with a value of 100 bytes.
fn batches(records: i32) -> Vec<Vec<u8>> {
    let batch = |index: i32| {
        let mut header = BatchHeader::new(NOW);
        (header.producer_id, header.producer_epoch, header.base_sequence) = (7, 0, index * records);
        encode_records(header, (0..records).map(|_| (&b"key"[..], Some(&[0; 100][..])))).unwrap()
    };
    (0..BATCH_COUNT).map(batch).collect()
}

fn leader_log(topic: &str) -> PartitionLog {
    let mut log = PartitionLog::new(TopicPartition::new(topic, 0), ProducerConfig::default());
    log.set_leader_epoch(Some(0));
    log
}

/// The minimal produce path of a broker: validates the checksum, the records and the producer
/// state.
pub(crate) fn produce_on_state_machines(records: i32) -> impl FnMut() -> i64 {
    let batches = batches(records);
    let (mut states, mut next, mut end_offset) = (ProducerStates::default(), 0, 0);
    move || {
        if next == batches.len() {
            (states, next, end_offset) = (ProducerStates::default(), 0, 0);
        }
        let batch = RecordBatch::read(&batches[next]).unwrap();
        next += 1;
        batch.check_checksum().unwrap();
        assert!(batch.records().unwrap().all(|record| record.is_ok()));
        let mut producer_batch = batch.producer_batch().unwrap();
        (producer_batch.base_offset, producer_batch.last_offset) =
            (end_offset, end_offset + producer_batch.last_offset);
        let mut append = states.begin(Origin::Client(Attempt::WITHOUT_CONNECTION));
        assert_eq!(states.push(&mut append, &producer_batch), Ok(ProducerVerdict::New));
        states.commit(append, NOW).unwrap();
        end_offset = producer_batch.last_offset + 1;
        states.on_high_watermark(end_offset);
        end_offset
    }
}

pub(crate) fn produce_on_broker_layer(records: i32) -> impl FnMut() -> i64 {
    let (batches, validator) = (batches(records), LogValidator::default());
    let (mut log, mut next) = (leader_log("orders"), 0);
    move || {
        if next == batches.len() {
            (log, next) = (leader_log("orders"), 0);
        }
        let batch = validator.validate(&batches[next], 12, NOW, &mut |_, _| None).unwrap();
        next += 1;
        assert!(log.admission(&batch, NOW).unwrap().is_none());
        let appended = log.append(&batch, Attempt::WITHOUT_CONNECTION, None, NOW, |batch| {
            black_box(batch.parts());
            Ok(())
        });
        log.advance_high_watermark(appended.unwrap().offsets.end);
        log.end_offset()
    }
}

/// Calls `commit` with an `OffsetCommit` of one partition.
fn with_commit(
    image: &ClusterImage,
    offset: i64,
    commit: impl FnOnce(&CommitOffsets<'_>, &mut GroupEnv<'_>),
) {
    let (topic, topic_id) = ("orders", TopicId::ZERO);
    let offsets = &[OffsetToCommit {
        topic,
        topic_id,
        partition: 0,
        offset,
        leader_epoch: None,
        metadata: "",
    }];
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let random = &mut SeededRandom::new(0);
    commit(
        &CommitOffsets { group_id: "billing", caller, retention_ms: None, offsets },
        &mut GroupEnv { now: Monotonic::from_millis(0), time: NOW, image, random },
    );
}

fn assert_committed(output: Option<&GroupOutput>) {
    let Some(GroupOutput::Respond { response, .. }) = output else { unreachable!("{output:?}") };
    assert!(matches!(response, GroupResponse::Offsets(OffsetsAnswer::Commit(Ok(_)))));
}

/// Commits offsets directly on the coordinator. `store` receives each write before it is encoded as
/// a batch.
pub(crate) fn commit_on_state_machines(mut store: impl FnMut(&GroupWrite)) -> impl FnMut() -> i64 {
    let (image, mut groups) = (ClusterImage::new(), GroupCoordinator::new(GroupConfig::default()));
    with_commit(&image, 0, |_, env| groups.loaded_at(0, 0, env));
    let mut end_offset = 0;
    move || {
        with_commit(&image, end_offset, |commit, env| {
            groups.commit_offsets(RequestId(0), commit, env);
            while let Some(GroupOutput::Append(write)) = groups.poll() {
                store(&write);
                groups.appended(write.id(), Ok(end_offset), env);
                end_offset += i64::try_from(write.records().count()).unwrap();
            }
            groups.committed(end_offset, env);
            assert_committed(groups.poll().as_ref());
        });
        end_offset
    }
}

pub(crate) fn commit_on_broker_layer() -> impl FnMut() -> i64 {
    let (image, mut log) = (ClusterImage::new(), leader_log(GroupShard::TOPIC));
    let mut shard = GroupShard::new(GroupConfig::default(), 0);
    with_commit(&image, 0, |_, env| assert!(shard.poll(&mut log, env, |_| Ok(())).is_none()));
    move || {
        with_commit(&image, log.end_offset(), |commit, env| {
            shard.coordinator().commit_offsets(RequestId(0), commit, env);
            let output = shard.poll(&mut log, env, |batch| {
                black_box(batch.parts());
                Ok(())
            });
            assert!(output.is_none());
            log.advance_high_watermark(log.end_offset());
            assert_committed(shard.poll(&mut log, env, |_| Ok(())).as_ref());
        });
        log.end_offset()
    }
}
