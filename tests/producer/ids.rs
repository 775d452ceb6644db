//! Producer ids, from the controller's blocks.

use kafka_coordination::producer::{ProducerIdBlock, ProducerIds};
use kafka_coordination::{ErrorCode, Monotonic};

const NOW: Monotonic = Monotonic::from_millis(0);
const NO_ID: Result<i64, ErrorCode> = Err(ErrorCode::CoordinatorLoadInProgress);

/// An allocator that has assigned the ids 100 to 119, and has requested the next block.
fn exhausted() -> ProducerIds {
    let mut ids = ProducerIds::new();
    assert_eq!((ids.take(NOW), ids.poll_request()), (NO_ID, true));
    ids.granted(ProducerIdBlock::new(100, 20).unwrap(), NOW);
    for id in 100..120 {
        assert_eq!(ids.take(NOW), Ok(id));
        assert_eq!(ids.poll_request(), id == 118, "the prefetch is nine tenths into the block");
    }
    assert_eq!((ids.take(NOW), ids.poll_request()), (NO_ID, false));
    ids
}

#[test]
fn a_block_is_a_range_of_non_negative_ids() {
    let range = |first, length| ProducerIdBlock::new(first, length).map(|it| it.first()..it.end());
    assert_eq!(range(0, 0), Ok(0..0));
    assert_eq!(range(i64::MAX - 5, 5), Ok(i64::MAX - 5..i64::MAX));
    for (first, length) in [(-1, 5), (5, -1), (i64::MAX - 5, 6)] {
        assert!(range(first, length).is_err(), "{length} from {first}");
    }
}

#[test]
fn a_block_is_used_only_if_it_starts_after_the_assigned_ids() {
    for (first, expected) in [(0, NO_ID), (119, NO_ID), (120, Ok(120)), (500, Ok(500))] {
        let mut ids = exhausted();
        ids.granted(ProducerIdBlock::new(first, 20).unwrap(), NOW);
        assert_eq!(ids.take(NOW), expected, "a block from {first}");
    }
}

#[test]
fn a_request_is_repeated_at_once_after_a_timeout_and_backs_off_after_an_error() {
    let mut ids = exhausted();
    ids.timed_out();
    assert_eq!((ids.take(NOW), ids.poll_request()), (NO_ID, true));
    ids.refused(NOW);
    assert_eq!((ids.take(NOW.saturating_add(49)), ids.poll_request()), (NO_ID, false));
    assert_eq!((ids.take(NOW.saturating_add(50)), ids.poll_request()), (NO_ID, true));
}
