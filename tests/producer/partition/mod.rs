//! `PartitionProducers` and `ProducerConnection`: single cases here and in `loads`, and random calls
//! in `model` and `late_requests`.

mod late_requests;
mod loads;
mod missing;
mod model;

use crate::events::{host_mistakes, warnings, without_host_mistakes};
use crate::host::TODAY;
use core::ops::Range;
use core::time::Duration;
use kafka_coordination::WriteOutcome::{NotStored, Stored, Unknown};
use kafka_coordination::producer::BatchRejection::{Close, Respond};
use kafka_coordination::producer::{
    BatchDecision, BatchHeader, BatchRejection, BatchWrite, PartitionProducers,
    PartitionProducersError, ProducerAppendError, ProducerConnection, RecordBatch, encode_records,
};
use kafka_coordination::{ErrorCode, Timestamp, WriteOutcome};

type Response = Result<Range<i64>, BatchRejection>;

const STORAGE_ERROR: Response = Err(Respond(ErrorCode::KafkaStorageError));
const TIMED_OUT: Response = Err(Respond(ErrorCode::RequestTimedOut));
const HELD_BACK: Response = Err(Respond(ErrorCode::NotEnoughReplicas));
const TOO_LARGE: ErrorCode = ErrorCode::MessageTooLarge;
const NO_PRODUCER: i64 = -1;
const DAY_MS: i64 = 86_400_000;

fn header(producer_id: i64, base_sequence: i32) -> BatchHeader {
    if producer_id == NO_PRODUCER {
        return BatchHeader::new(TODAY);
    }
    BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..BatchHeader::new(TODAY) }
}

/// A batch of two records.
fn encode(header: BatchHeader) -> Vec<u8> {
    encode_records(header, [(&b"key"[..], None); 2]).unwrap()
}

fn batch(producer_id: i64, base_sequence: i32) -> Vec<u8> {
    encode(header(producer_id, base_sequence))
}

fn damaged(mut bytes: Vec<u8>) -> Vec<u8> {
    *bytes.last_mut().unwrap() ^= 1;
    bytes
}

/// A host's partition.
struct Partition {
    producers: PartitionProducers,
    log: Vec<Vec<u8>>,
    now: Timestamp,
}

impl Partition {
    fn unloaded() -> Self {
        Self { producers: PartitionProducers::new(1), log: Vec::new(), now: TODAY }
    }

    fn new() -> Self {
        let mut partition = Self::unloaded();
        partition.load();
        partition
    }

    fn end(&self) -> i64 {
        self.log.last().map_or(0, |it| RecordBatch::read(it).unwrap().header().last_offset() + 1)
    }

    fn load(&mut self) {
        let mut replay = self.producers.begin_load(0, self.now).unwrap();
        replay.push(&self.log.concat()).unwrap();
        self.producers.finish_load(replay, self.end()).unwrap();
    }

    fn begin(
        &mut self,
        connection: &ProducerConnection,
        bytes: Vec<u8>,
    ) -> Result<BatchDecision, BatchRejection> {
        self.producers.begin_write(connection.check(bytes)?, self.end(), self.now)
    }

    fn permit(&mut self, connection: &ProducerConnection, bytes: Vec<u8>) -> BatchWrite {
        match self.begin(connection, bytes) {
            Ok(BatchDecision::Write(write)) => write,
            other => panic!("{other:?}"),
        }
    }

    fn finish(&mut self, write: BatchWrite, outcome: WriteOutcome) -> Response {
        if outcome == Stored {
            self.log.push(write.bytes().to_vec());
        }
        self.producers.finish_write(write, outcome, self.now)
    }

    fn fail(&mut self, connection: &ProducerConnection, bytes: Vec<u8>, outcome: WriteOutcome) {
        let write = self.permit(connection, bytes);
        let expected = if outcome == Unknown { TIMED_OUT } else { STORAGE_ERROR };
        assert_eq!(self.finish(write, outcome), expected);
    }

    fn send(&mut self, connection: &ProducerConnection, bytes: Vec<u8>) -> Response {
        match self.begin(connection, bytes)? {
            BatchDecision::Write(write) => self.finish(write, Stored),
            BatchDecision::Duplicate(offsets) => Ok(offsets),
            BatchDecision::Busy(batch) => panic!("{batch:?}"),
        }
    }

    fn refuse(
        &mut self,
        connection: &ProducerConnection,
        bytes: Vec<u8>,
        code: ErrorCode,
    ) -> BatchRejection {
        self.producers.refuse(connection.check(bytes).unwrap(), code, self.now)
    }
}

#[test]
fn a_wrong_batch_gets_an_error_that_clients_do_not_retry_and_holds_nothing_back() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    let first = BatchHeader { producer_epoch: 1, ..header(7, 7) };
    assert_eq!(partition.send(&connection, encode(first)), Ok(0..2));
    let (next, plain) = (BatchHeader { base_sequence: 9, ..first }, header(NO_PRODUCER, 0));
    for (header, code) in [
        (BatchHeader { is_control: true, ..plain }, ErrorCode::InvalidRecord),
        (BatchHeader { base_offset: 2, ..next }, ErrorCode::InvalidRecord),
        (BatchHeader { base_sequence: -1, ..next }, ErrorCode::InvalidRecord),
        (BatchHeader { is_transactional: true, ..next }, ErrorCode::InvalidTxnState),
        (BatchHeader { is_transactional: true, ..plain }, ErrorCode::InvalidTxnState),
        (BatchHeader { producer_epoch: 0, ..next }, ErrorCode::InvalidProducerEpoch),
        (BatchHeader { base_sequence: 11, ..next }, ErrorCode::OutOfOrderSequenceNumber),
    ] {
        assert_eq!(partition.send(&connection, encode(header)), Err(Respond(code)), "{header:?}");
    }
    let two_batches = [encode(next), encode(next)].concat();
    assert_eq!(partition.send(&connection, two_batches), Err(Respond(ErrorCode::InvalidRecord)));
    assert_eq!(partition.refuse(&connection, encode(next), TOO_LARGE), Respond(TOO_LARGE));
    let denied = ErrorCode::TopicAuthorizationFailed;
    assert_eq!(connection.check(encode(next)).unwrap().reject(denied), Respond(denied));
    assert_eq!(partition.send(&connection, encode(next)), Ok(2..4));
}

#[test]
fn no_batch_overtakes_a_first_one_that_is_split() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    let large = encode_records(header(7, 0), [(&b"key"[..], None); 4]).unwrap();
    assert_eq!(partition.refuse(&connection, large, TOO_LARGE), Respond(TOO_LARGE));
    partition.load();
    assert_eq!([4, 6].map(|it| partition.send(&connection, batch(7, it))), [HELD_BACK; 2]);
    assert_eq!(Partition::new().send(&connection, batch(7, 0)), Ok(0..2));
    let retries = [0, 2, 4, 6].map(|it| partition.send(&connection, batch(7, it)));
    assert_eq!(retries, [Ok(0..2), Ok(2..4), Ok(4..6), Ok(6..8)]);
}

#[test]
fn a_client_that_gives_a_first_batch_up_goes_on_in_either_epoch_and_repeats_nothing() {
    for (producer_epoch, base_sequence) in [(0, 2), (1, 0)] {
        let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
        assert_eq!(partition.refuse(&connection, batch(7, 0), TOO_LARGE), Respond(TOO_LARGE));
        assert_eq!(partition.send(&connection, batch(7, 2)), HELD_BACK);
        let retry = || encode(BatchHeader { producer_epoch, ..header(7, base_sequence) });
        assert_eq!(partition.send(&connection, retry()), Ok(0..2));
        assert_eq!(partition.send(&ProducerConnection::new(), retry()), Ok(0..2));
    }
}

#[test]
fn a_client_whose_batches_are_all_refused_gets_each_error_and_holds_no_other_producer_back() {
    for code in [TOO_LARGE, ErrorCode::TopicAuthorizationFailed] {
        let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
        for sequence in (0..20).step_by(2) {
            assert_eq!(partition.refuse(&connection, batch(7, sequence), code), Respond(code));
        }
        assert_eq!(partition.send(&connection, batch(8, 20)), Ok(0..2));
        assert_eq!(partition.send(&connection, batch(7, 20)), HELD_BACK);
    }
}

#[test]
fn a_partition_remembers_the_errors_of_1024_producers_of_a_connection_and_then_closes_it() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    let other = ProducerConnection::new();
    assert_eq!(partition.refuse(&other, batch(7, 0), TOO_LARGE), Respond(TOO_LARGE));
    for id in 0..1_024 {
        assert_eq!(partition.refuse(&connection, batch(id, 0), TOO_LARGE), Respond(TOO_LARGE));
    }
    assert_eq!([0, 1_023].map(|it| partition.send(&connection, batch(it, 2))), [HELD_BACK; 2]);
    assert_eq!(partition.refuse(&connection, batch(1_024, 0), TOO_LARGE), Respond(TOO_LARGE));
    assert_eq!(partition.send(&connection, batch(1_024, 2)), Err(Close));
    assert_eq!(partition.send(&other, batch(7, 2)), HELD_BACK);
}

#[test]
fn a_loaded_partition_lists_and_counts_its_producers() {
    fn listed(it: &Partition) -> Result<Vec<(i64, i32)>, PartitionProducersError> {
        let producers = it.producers.producers()?;
        Ok(producers.map(|(id, entry)| (id, entry.window().last_sequence())).collect())
    }
    let (mut partition, connection) = (Partition::unloaded(), ProducerConnection::new());
    assert_eq!(listed(&partition), Err(PartitionProducersError::NotLoaded));
    partition.load();
    for bytes in [batch(8, 0), batch(7, 4), batch(NO_PRODUCER, 0)] {
        partition.send(&connection, bytes).unwrap();
    }
    let write = partition.permit(&connection, batch(9, 0));
    assert_eq!(listed(&partition), Ok(vec![(7, 5), (8, 1)]));
    assert_eq!(partition.producers.stats().producers, 2);
    drop(write);
    assert_eq!(listed(&partition), Err(PartitionProducersError::NotLoaded));
    let _replay = partition.producers.begin_load(0, TODAY).unwrap();
    assert_eq!(listed(&partition), Err(PartitionProducersError::NotLoaded));
    assert_eq!(partition.producers.stats().producers, 0);
}

#[test]
fn a_follower_whose_log_starts_inside_a_batch_goes_on_from_that_batch() {
    let fetched = || encode(BatchHeader { base_offset: 4, ..header(7, 0) });
    let mut follower = PartitionProducers::new(1);
    let mut write_at = |start| {
        let replay = follower.begin_load(start, TODAY).unwrap();
        follower.finish_load(replay, start).unwrap();
        follower.begin_replica_write(fetched(), start, TODAY).map(|it| it.offsets())
    };
    let error = ProducerAppendError::Offsets { base_offset: 4, last_offset: 5 };
    assert_eq!([5, 4].map(&mut write_at), [Err(error.into()), Ok(4..6)]);
}

#[test]
fn no_batch_overtakes_one_that_a_busy_partition_has_given_back() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    let write = partition.permit(&connection, batch(8, 0));
    let [first, second] = [0, 2].map(|it| match partition.begin(&connection, batch(7, it)) {
        Ok(BatchDecision::Busy(batch)) => batch,
        other => panic!("{other:?}"),
    });
    partition.finish(write, Stored).unwrap();
    assert_eq!(partition.producers.begin_write(second, 2, TODAY).err(), HELD_BACK.err());
    let first = partition.producers.begin_write(first, 2, TODAY);
    let Ok(BatchDecision::Write(first)) = first else { panic!("{first:?}") };
    assert_eq!(partition.finish(first, Stored), Ok(2..4));
    assert_eq!(partition.send(&connection, batch(7, 2)), Ok(4..6));
}

#[test]
fn a_batch_that_waits_displaces_no_earlier_refusal() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    partition.fail(&connection, batch(7, 0), NotStored);
    let write = partition.permit(&connection, batch(7, 0));
    let second = connection.check(batch(7, 2)).unwrap();
    let refusal = partition.producers.refuse(second, ErrorCode::KafkaStorageError, TODAY);
    assert_eq!(Err(refusal), STORAGE_ERROR);
    let Ok(BatchDecision::Busy(third)) = partition.begin(&connection, batch(7, 4)) else {
        panic!()
    };
    partition.finish(write, Stored).unwrap();
    assert_eq!(partition.producers.begin_write(third, 2, TODAY).err(), STORAGE_ERROR.err());
}

#[test]
fn a_batch_that_waits_keeps_its_place_behind_a_refusal_that_has_ended() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    partition.fail(&ProducerConnection::new(), batch(7, 0), NotStored);
    partition.now = TODAY.saturating_add(300_000);
    let write = partition.permit(&connection, batch(8, 0));
    let [first, second] = [2, 4].map(|it| match partition.begin(&connection, batch(7, it)) {
        Ok(BatchDecision::Busy(batch)) => batch,
        other => panic!("{other:?}"),
    });
    partition.finish(write, Stored).unwrap();
    assert_eq!(partition.producers.begin_write(second, 2, partition.now).err(), HELD_BACK.err());
    let first = partition.producers.begin_write(first, 2, partition.now);
    assert!(matches!(first, Ok(BatchDecision::Write(_))), "{first:?}");
}

#[test]
fn a_batch_beyond_the_last_offset_is_rejected() {
    let (mut producers, connection) = (PartitionProducers::new(1), ProducerConnection::new());
    let replay = producers.begin_load(i64::MAX - 1, TODAY).unwrap();
    producers.finish_load(replay, i64::MAX - 1).unwrap();
    let result = producers.begin_write(connection.check(batch(7, 0)).unwrap(), i64::MAX - 1, TODAY);
    assert_eq!(result.unwrap_err(), Respond(ErrorCode::InvalidRecord));
}

#[test]
fn a_write_has_the_clients_bytes_with_its_offset_and_the_leader_epoch() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    let sent = BatchHeader { partition_leader_epoch: 9, ..header(NO_PRODUCER, 0) };
    partition.send(&connection, encode(sent)).unwrap();
    partition.producers.set_leader_epoch(4);
    partition.load();
    let bytes = encode(sent);
    let address = bytes.as_ptr();
    let write = partition.permit(&connection, bytes);
    assert_eq!((write.offsets(), write.bytes().as_ptr()), (2..4, address), "nothing is copied");
    partition.finish(write, Stored).unwrap();
    let expected = [(0, -1), (2, 4)].map(|(base_offset, partition_leader_epoch)| {
        encode(BatchHeader { base_offset, partition_leader_epoch, ..sent })
    });
    assert_eq!(partition.log, expected);
}

#[test]
fn a_failure_that_no_partition_remembers_closes_only_its_connection_for_producers() {
    const CORRUPT: BatchRejection = Respond(ErrorCode::CorruptMessage);
    let failures: [fn(&mut Partition, &ProducerConnection); 6] = [
        |_, it| assert_eq!(it.check(damaged(batch(7, 0))).unwrap_err(), CORRUPT),
        |_, it| assert_eq!(it.check(batch(7, 0)[..30].to_vec()).unwrap_err(), CORRUPT),
        |log, it| assert_eq!(log.refuse(it, batch(7, 0), ErrorCode::CorruptMessage), CORRUPT),
        |_, it| drop(it.check(batch(7, 0))),
        |_, it| {
            let missing = ErrorCode::UnknownTopicOrPartition;
            assert_eq!(it.check(batch(7, 0)).unwrap().reject(missing), Close);
        },
        |log, it| {
            log.fail(it, batch(7, 0), NotStored);
            *log = Partition::new();
        },
    ];
    for fail in failures {
        let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
        let waiting = connection.check(batch(7, 2)).unwrap();
        fail(&mut partition, &connection);
        assert_eq!(partition.producers.begin_write(waiting, 0, TODAY).unwrap_err(), Close);
        assert_eq!(connection.check(batch(7, 2)).unwrap_err(), Close);
        assert_eq!(partition.send(&connection, batch(NO_PRODUCER, 0)), Ok(0..2));
        assert_eq!(partition.send(&ProducerConnection::new(), batch(7, 0)), Ok(2..4));
    }
}

#[test]
fn a_batch_without_a_producer_never_closes_its_connection() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    let (plain, missing) = (|| batch(NO_PRODUCER, 0), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(connection.check(plain()).unwrap().reject(missing), Respond(missing));
    drop(connection.check(plain()));
    partition.fail(&connection, plain(), Unknown);
    assert_eq!(partition.send(&connection, plain()), STORAGE_ERROR);
    assert_eq!(Partition::new().send(&connection, batch(7, 0)), Ok(0..2));
}

#[test]
fn the_batch_of_a_dropped_connection_is_rejected() {
    let late = ProducerConnection::new().check(batch(7, 0)).unwrap();
    assert_eq!(Partition::new().producers.begin_write(late, 0, TODAY).unwrap_err(), Close);
}

#[test]
fn a_host_of_judge_goes_on_after_each_stored_batch() {
    let connection = ProducerConnection::new();
    for sequence in [0, 2] {
        let checked = connection.check(batch(7, sequence)).unwrap();
        assert_eq!(checked.records().bytes(), batch(7, sequence));
        assert_eq!(checked.records().header().base_sequence, sequence);
        checked.mark_stored_after_judge();
    }
}

#[test]
fn a_rejection_without_an_error_acknowledges_nothing() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    let (rejections, mistakes) = host_mistakes(|| {
        let rejected = connection.check(batch(7, 0)).unwrap().reject(ErrorCode::None);
        [rejected, partition.refuse(&connection, batch(7, 0), ErrorCode::None)]
    });
    assert_eq!((rejections, mistakes.len()), ([Respond(ErrorCode::UnknownServerError); 2], 2));
}

#[test]
fn an_offline_partition_keeps_its_order_through_a_load_while_the_others_go_on() {
    let (mut offline, mut healthy) = (Partition::unloaded(), Partition::new());
    let (connection, code) = (ProducerConnection::new(), ErrorCode::NotLeaderOrFollower);
    without_host_mistakes(|| {
        for sequence in (0..40).step_by(2) {
            assert_eq!(offline.refuse(&connection, batch(7, 0), code), Respond(code));
            let offset = sequence.into();
            assert_eq!(healthy.send(&connection, batch(7, sequence)), Ok(offset..offset + 2));
        }
        offline.load();
        assert_eq!(offline.send(&connection, batch(7, 2)), Err(Respond(code)));
        assert_eq!([0, 2].map(|it| offline.send(&connection, batch(7, it))), [Ok(0..2), Ok(2..4)]);
    });
}

#[test]
fn a_partition_whose_refusals_have_ended_closes_no_connection_when_it_is_dropped() {
    let ends: [fn(&mut Partition); 2] = [|it| _ = it.producers.expire(it.now), Partition::load];
    for end in ends {
        for (ms, response) in [(299_999, Err(Close)), (300_000, Ok(0..2))] {
            let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
            partition.fail(&connection, batch(7, 0), NotStored);
            partition.fail(&connection, batch(7, 0), NotStored);
            partition.now = TODAY.saturating_add(ms);
            end(&mut partition);
            drop(partition);
            assert_eq!(Partition::new().send(&connection, batch(7, 0)), response);
        }
    }
}

#[test]
fn only_its_own_producer_ends_the_refusal_of_a_connection() {
    for (producer_id, response) in [(7, Ok(0..2)), (8, Err(Close))] {
        let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
        partition.fail(&connection, batch(7, 0), NotStored);
        partition.send(&connection, batch(producer_id, 0)).unwrap();
        drop(partition);
        assert_eq!(Partition::new().send(&connection, batch(7, 2)), response);
    }
}

#[test]
fn closed_connections_take_no_memory_and_open_ones_are_remembered() {
    let (mut partition, open) = (Partition::new(), ProducerConnection::new());
    partition.fail(&open, batch(7, 0), NotStored);
    let memory = allocation_counter::measure(|| {
        (0..1_000).for_each(|_| partition.fail(&ProducerConnection::new(), batch(7, 0), NotStored));
    });
    assert!(memory.bytes_current < 1_000, "{memory:?}");
    assert_eq!(partition.send(&open, batch(7, 2)), STORAGE_ERROR);
    drop(partition);
    assert_eq!(open.check(batch(7, 2)).unwrap_err(), Close);
}

#[test]
fn a_busy_partition_gives_the_batch_back() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    let write = partition.permit(&connection, batch(7, 0));
    // The host's log may grow before the write is reported.
    let second = partition.producers.begin_write(connection.check(batch(7, 2)).unwrap(), 2, TODAY);
    let Ok(BatchDecision::Busy(second)) = second else { panic!("{second:?}") };
    assert_eq!(
        partition.producers.begin_load(0, TODAY).unwrap_err(),
        PartitionProducersError::Busy
    );
    assert!(!partition.producers.needs_load());
    assert_eq!(partition.finish(write, Stored), Ok(0..2));
    let second = partition.producers.begin_write(second, 2, TODAY);
    assert!(matches!(second, Ok(BatchDecision::Write(it)) if it.offsets() == (2..4)));
}

#[test]
fn a_partition_that_may_differ_from_its_log_warns_once_and_accepts_nothing_until_its_load() {
    type Cause = fn(&mut Partition, &ProducerConnection);
    let causes: [(Cause, &str); 5] = [
        (|log, it| log.fail(it, batch(7, 0), Unknown), "waits_for"),
        (|log, it| drop(log.permit(it, batch(7, 0))), "host_must"),
        (|log, _| log.log.push(batch(NO_PRODUCER, 0)), "host_must"),
        (|log, _| drop(log.producers.begin_load(0, TODAY)), "waits_for"),
        (|log, _| *log = Partition::unloaded(), "waits_for"),
    ];
    for (cause, field) in causes {
        let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
        let ((), logged) = warnings(|| {
            cause(&mut partition, &connection);
            for bytes in [batch(7, 0), batch(NO_PRODUCER, 0), batch(7, 0)] {
                assert_eq!(partition.send(&connection, bytes), STORAGE_ERROR);
                assert!(partition.producers.needs_load());
            }
        });
        let is_named = |it: &String| it.contains(field) && it.contains("until it is loaded");
        assert!(matches!(&*logged, [it] if is_named(it)), "{logged:?}");
        partition.load();
        assert_eq!(partition.send(&connection, batch(7, 2)), STORAGE_ERROR);
        let end = partition.end();
        assert_eq!(partition.send(&connection, batch(7, 0)), Ok(end..end + 2));
    }
}

#[test]
fn a_write_that_may_be_stored_holds_later_batches_back_with_a_timeout() {
    let ends: [fn(&mut Partition, BatchWrite); 2] =
        [|it, write| assert_eq!(it.finish(write, Unknown), TIMED_OUT), |_, write| drop(write)];
    for end in ends {
        let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
        let write = partition.permit(&connection, batch(7, 0));
        end(&mut partition, write);
        partition.load();
        let responses = [2, 0, 2].map(|it| partition.send(&connection, batch(7, it)));
        assert_eq!(responses, [TIMED_OUT, Ok(0..2), Ok(2..4)]);
    }
}

#[test]
fn the_write_of_a_replaced_partition_fails_and_causes_no_load() {
    let (connection, mut partition) = (ProducerConnection::new(), Partition::new());
    let stale = partition.permit(&connection, batch(7, 0));
    partition = Partition::new();
    let other = ProducerConnection::new();
    let current = partition.permit(&other, batch(8, 0));
    let (response, mistakes) =
        host_mistakes(|| partition.producers.finish_write(stale, Stored, TODAY));
    assert_eq!((response, mistakes.len()), (TIMED_OUT, 1));
    assert_eq!(partition.finish(current, Stored), Ok(0..2));
    assert!(!partition.producers.needs_load());
    assert_eq!(partition.send(&connection, batch(7, 2)), Err(Close));
}

#[test]
fn a_write_expires_producers_every_ten_minutes() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    partition.producers.set_expiration(Duration::from_secs(1)).unwrap();
    for (ms, offsets) in [(0, 0..2), (599_999, 0..2), (600_000, 2..4), (1_199_999, 2..4)] {
        partition.now = TODAY.saturating_add(ms);
        assert_eq!(partition.send(&connection, batch(7, 0)), Ok(offsets), "after {ms} ms");
    }
}

#[test]
fn writes_expire_producers_also_after_the_clock_has_gone_back() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    partition.producers.set_expiration(Duration::from_secs(1)).unwrap();
    assert_eq!(partition.producers.expire(TODAY.saturating_add(DAY_MS)), 0);
    assert_eq!(partition.send(&connection, batch(7, 0)), Ok(0..2));
    partition.now = TODAY.saturating_add(600_000);
    assert_eq!(partition.send(&connection, batch(7, 0)), Ok(2..4));
}

#[test]
fn the_host_expires_producers_except_during_a_write() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    partition.send(&connection, batch(7, 0)).unwrap();
    assert_eq!(partition.producers.expire(TODAY.saturating_add(DAY_MS - 1)), 0);
    let write = partition.permit(&connection, batch(8, 0));
    assert_eq!(partition.producers.expire(TODAY.saturating_add(DAY_MS)), 0);
    assert_eq!(partition.finish(write, Stored), Ok(2..4));
    assert_eq!(partition.producers.expire(TODAY.saturating_add(DAY_MS)), 2);
}

#[test]
fn settings_are_validated_and_outlast_a_load() {
    let (mut partition, connection) = (Partition::unloaded(), ProducerConnection::new());
    let replay = partition.producers.begin_load(0, TODAY).unwrap();
    partition.producers.set_producers_max(1).unwrap();
    partition.producers.set_producers_max(0).unwrap_err();
    partition.producers.set_expiration(Duration::ZERO).unwrap_err();
    partition.producers.finish_load(replay, 0).unwrap();
    let sent = [7, 7, 8, 7].map(|it| partition.send(&connection, batch(it, 0)));
    assert_eq!(sent, [Ok(0..2), Ok(0..2), Ok(2..4), Ok(4..6)], "the second evicts the first");
    assert_eq!(partition.producers.expire(TODAY), 0);

    // The limit applies to refusals too.
    partition.fail(&connection, batch(9, 0), NotStored);
    let write = partition.permit(&connection, batch(10, 0));
    assert_eq!(partition.finish(write, NotStored), Err(Close));
    assert_eq!(connection.check(batch(10, 2)).unwrap_err(), Close);
}

#[test]
fn no_cut_or_damaged_batch_is_written_or_causes_a_panic() {
    let intact = batch(7, 0);
    let cut = (0..intact.len()).map(|length| intact[..length].to_vec());
    let flipped = (0..intact.len() * 8).map(|bit| {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    });
    for bytes in cut.chain(flipped) {
        // The checksum covers neither the base offset nor the leader epoch.
        let is_intact =
            bytes.get(8..12) == intact.get(8..12) && bytes.get(16..) == intact.get(16..);
        let mut leader = Partition::new();
        let is_stored = leader.send(&ProducerConnection::new(), bytes.clone()).is_ok();
        assert_eq!(is_stored, is_intact && bytes[..8] == intact[..8]);
        assert!(leader.log.iter().all(|it| *it == intact));

        let mut follower = Partition::new().producers;
        if let Ok(write) = follower.begin_replica_write(bytes.clone(), 0, TODAY) {
            assert!(is_intact || bytes.is_empty());
            follower.finish_write(write, Stored, TODAY).unwrap();
        }

        let mut replay = follower.begin_load(0, TODAY).unwrap();
        let loaded = replay.push(&bytes).and_then(|()| follower.finish_load(replay, 2));
        assert!(loaded.is_err() || bytes.len() == intact.len());
        assert_eq!(follower.needs_load(), loaded.is_err());
    }
}
