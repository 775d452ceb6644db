//! No batch overtakes one that was refused, and no refusal stalls its producer.

use crate::log::AppendOutcome::{self, Accepted, Duplicate, Rejected};
use crate::log::{Log, OUT_OF_ORDER, data_batch};
use kafka_coordination::producer::{MAX_SEQUENCE, ProducerAppendError, ProducerBatch};
use kafka_coordination::{ErrorCode, Timestamp};

const FULL: ErrorCode = ErrorCode::NotEnoughReplicas;
const HELD_BACK: AppendOutcome = Rejected(FULL);
const MINUTE: i64 = 60_000;

impl Log {
    fn next_batch(&self, producer: i64, epoch: i16, sequence: i32) -> ProducerBatch {
        data_batch(producer, epoch, sequence, sequence, self.states.map_end_offset())
    }

    fn produce(&mut self, producer: i64, epoch: i16, sequence: i32) -> AppendOutcome {
        let batch = self.next_batch(producer, epoch, sequence);
        match self.states.check_order(&batch, Timestamp::from_millis(self.now)) {
            Ok(()) => self.append_from_client(&batch),
            Err(error) => Rejected(error.code()),
        }
    }

    fn refuse_with(&mut self, code: ErrorCode, batch: (i64, i16, i32)) -> ProducerAppendError {
        let batch = self.next_batch(batch.0, batch.1, batch.2);
        self.states.refuse(&batch, code, Timestamp::from_millis(self.now))
    }

    fn refuse(&mut self, producer: i64, epoch: i16, sequence: i32) {
        let error = self.refuse_with(FULL, (producer, epoch, sequence));
        assert_eq!(error, ProducerAppendError::Refused { code: FULL });
    }
}

#[test]
fn no_batch_overtakes_a_refused_one() {
    let mut log = Log::without_verification();
    // First the producer is unknown, and then it is known.
    for first in [0, 5] {
        log.refuse(1, 0, first);
        for later in first + 1..first + 5 {
            assert_eq!(log.produce(1, 0, later), HELD_BACK);
        }
        assert_eq!(log.produce(10 + i64::from(first), 0, 77), Accepted, "another producer");
        for retry in first..first + 5 {
            assert_eq!(log.produce(1, 0, retry), Accepted);
        }
    }
    assert_eq!(log.produce(1, 0, 11), OUT_OF_ORDER, "a gap of the client's own");
}

#[test]
fn a_gap_after_the_retry_of_a_refused_batch_is_the_clients_own() {
    let mut log = Log::without_verification();
    log.refuse(1, 0, 0);
    let outcomes = [1, 0, 5].map(|sequence| log.produce(1, 0, sequence));
    assert_eq!(outcomes, [HELD_BACK, Accepted, OUT_OF_ORDER]);
}

#[test]
fn earlier_batches_pass_a_refusal() {
    let mut log = Log::without_verification();
    assert_eq!(log.produce(1, 0, 0), Accepted);
    log.refuse(1, 0, 3);
    assert_eq!(log.produce(1, 0, 0), Duplicate(0, 0));
    assert_eq!(log.produce(1, 0, 2), OUT_OF_ORDER);
    assert_eq!(log.produce(1, 0, 1), Accepted);
    assert_eq!(log.produce(1, 0, 4), HELD_BACK);
}

#[test]
fn the_earliest_refusal_counts_in_whatever_order_they_came() {
    for sequences in [[3, 4, 5], [5, 4, 3], [4, 5, 3], [3, 5, 4], [5, 3, 4], [4, 3, 5]] {
        let mut log = Log::without_verification();
        for sequence in sequences {
            log.refuse(1, 0, sequence);
        }
        assert_eq!(log.produce(1, 0, 4), HELD_BACK, "{sequences:?}");
        assert_eq!(log.produce(1, 0, 3), Accepted);
    }
}

/// The state is that of a follower that lags, so it cannot tell which batches are stored elsewhere.
#[test]
fn the_latest_refusal_counts_once_the_earliest_is_stored() {
    let mut log = Log::without_verification();
    for sequence in [0, 1, 2, 3, 4, 2] {
        log.refuse(1, 0, sequence);
    }
    assert_eq!(log.append_as_follower(&data_batch(1, 0, 0, 1, 0)), Accepted);
    assert_eq!(log.produce(1, 0, 3), HELD_BACK);
}

#[test]
fn no_batch_overtakes_one_that_was_held_back() {
    let mut log = Log::without_verification();
    log.refuse(1, 0, 0);
    assert_eq!(log.produce(1, 0, 1), HELD_BACK);
    assert_eq!(log.append_as_follower(&data_batch(1, 0, 0, 0, 0)), Accepted);
    assert_eq!(log.produce(1, 0, 2), HELD_BACK);
    assert_eq!([1, 2, 4].map(|it| log.produce(1, 0, it)), [Accepted, Accepted, OUT_OF_ORDER]);
}

#[test]
fn a_refusal_holds_across_the_end_of_the_sequences() {
    let mut log = Log::without_verification();
    log.refuse(1, 0, MAX_SEQUENCE);
    assert_eq!(log.produce(1, 0, 0), HELD_BACK);
    assert_eq!(log.produce(1, 0, MAX_SEQUENCE), Accepted);
    assert_eq!(log.produce(1, 0, 0), Accepted);
}

#[test]
fn a_refusal_ends_when_replication_brings_the_batch() {
    let mut log = Log::with_max_producers(1);
    log.refuse(1, 0, 0);
    assert_eq!(log.append_as_follower(&data_batch(1, 0, 0, 0, 0)), Accepted);
    assert_eq!(log.produce(1, 0, 2), OUT_OF_ORDER);
    assert_eq!(log.produce(2, 0, 0), Accepted, "this evicts the first producer");
    assert_eq!(log.produce(1, 0, 1), Accepted);
}

#[test]
fn a_refusal_ends_also_if_the_append_that_brings_the_batch_evicts_its_producer() {
    let mut log = Log::with_max_producers(1);
    assert_eq!(log.produce(1, 0, 0), Accepted);
    log.refuse(1, 0, 1);
    log.replicate(&[data_batch(1, 0, 1, 1, 1), data_batch(2, 0, 0, 0, 2)]);
    assert_eq!(log.produce(1, 0, 2), Accepted);
}

#[test]
fn the_refusal_of_a_stored_batch_holds_nothing_back() {
    let mut log = Log::with_max_producers(1);
    assert_eq!(log.produce(1, 0, 0), Accepted);
    log.refuse(1, 0, 0);
    assert_eq!(log.produce(2, 0, 0), Accepted, "this evicts the first producer");
    assert_eq!(log.produce(1, 0, 1), Accepted);
}

#[test]
fn a_new_epoch_does_not_wait_for_a_refused_batch() {
    let mut log = Log::without_verification();
    log.refuse(1, 0, 0);
    log.refuse(1, 1, 0);
    log.refuse(1, 0, 0);
    assert_eq!(log.produce(1, 1, 1), HELD_BACK, "a late request of the old epoch changes nothing");
    assert_eq!(log.produce(1, 2, 0), Accepted);
    assert_eq!(log.produce(1, 2, 1), Accepted);
    assert_eq!(log.produce(1, 1, 1), Rejected(ErrorCode::InvalidProducerEpoch));
}

#[test]
fn later_batches_do_not_renew_a_refusal() {
    for (known, after) in [(false, Accepted), (true, OUT_OF_ORDER)] {
        let mut log = Log::without_verification();
        if known {
            assert_eq!(log.produce(1, 0, 0), Accepted);
        }
        log.refuse(1, 0, 1);
        for (sequence, now) in (2..).zip([10, 30_000, MINUTE + 9]) {
            log.now = now;
            assert_eq!(log.produce(1, 0, sequence), HELD_BACK);
        }
        log.now += 1;
        assert_eq!(log.produce(1, 0, 5), after);
    }
}

#[test]
fn a_refusal_is_renewed_by_its_own_batch() {
    let mut log = Log::without_verification();
    for _ in 0..10 {
        log.refuse(1, 0, 0);
        assert_eq!(log.produce(1, 0, 1), HELD_BACK);
        log.now += MINUTE - 1;
        assert_eq!(log.produce(1, 0, 1), HELD_BACK);
    }
}

#[test]
fn a_refusal_ends_after_five_minutes_without_a_later_batch() {
    for (now, expected) in [(5 * MINUTE - 1, HELD_BACK), (5 * MINUTE, Accepted)] {
        let mut log = Log::without_verification();
        log.refuse(1, 0, 0);
        log.now = now;
        log.states.expire(Timestamp::from_millis(now));
        assert_eq!(log.produce(1, 0, 1), expected);
    }
}

#[test]
fn a_clock_that_goes_back_neither_ends_nor_extends_a_refusal() {
    let mut log = Log::without_verification();
    log.refuse(1, 0, 0);
    log.now -= 1_000 * MINUTE;
    assert_eq!(log.produce(1, 0, 1), HELD_BACK);
    log.now += MINUTE;
    assert_eq!(log.produce(1, 0, 1), Accepted);
}

#[test]
fn an_error_that_clients_do_not_retry_is_no_refusal() {
    for code in [ErrorCode::MessageTooLarge, ErrorCode::CorruptMessage, ErrorCode::InvalidRecord] {
        let mut log = Log::without_verification();
        assert_eq!(log.refuse_with(code, (1, 0, 0)).code(), code);
        assert_eq!(log.produce(1, 0, 1), Accepted);
    }
}

#[test]
fn beyond_the_limit_of_refusals_no_batch_may_follow_a_gap() {
    for (mut log, max) in [(Log::with_max_producers(3), 3), (Log::without_verification(), 1_024)] {
        assert_eq!(log.produce(0, 0, 0), Accepted);
        (1..=max).for_each(|producer| log.refuse(producer, 0, 0));
        let error = log.refuse_with(FULL, (5_000, 0, 0));
        assert_eq!(error, ProducerAppendError::TooManyRefusals { code: FULL });
        log.refuse(1, 0, 7);
        let after_gap = log.next_batch(5_000, 0, 1);
        assert_eq!(log.states.check_order(&after_gap, Timestamp::from_millis(0)), Err(error));
        assert_eq!(log.produce(0, 0, 2), HELD_BACK);
        assert_eq!(log.produce(0, 0, 0), Duplicate(0, 0));
        assert_eq!(log.produce(0, 0, 1), Accepted);
        assert_eq!(log.produce(5_000, 0, 0), Accepted);
        assert_eq!(log.produce(2, 0, 0), Accepted, "the retry of a batch that is remembered");

        log.now += MINUTE;
        assert_eq!(log.produce(0, 0, 3), OUT_OF_ORDER);
        log.now += 4 * MINUTE;
        (1..=max).for_each(|producer| log.refuse(6_000 + producer, 0, 0));
    }
}

#[test]
fn refusals_that_have_ended_take_no_memory() {
    let mut log = Log::without_verification();
    assert_eq!(log.produce(1, 0, 0), Accepted);
    let endings: [fn(&mut Log); 2] = [
        |log| assert_eq!(log.expire(5 * MINUTE), 0),
        |log| assert_eq!(log.produce(1, 0, 1), Accepted),
    ];
    for end in endings {
        let memory = allocation_counter::measure(|| {
            log.refuse(1, 0, 1);
            end(&mut log);
        });
        assert_eq!(memory.bytes_current, 0);
    }
}
