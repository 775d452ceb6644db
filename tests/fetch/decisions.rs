//! Per-partition decisions: whether a response includes a partition, and whether the next fetch
//! visits (reads) it.

use crate::host::{Broker, FOO, ReadResult, at_hwm, failed, fetch};
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{PartitionRead, Reported, Retention, Slot, inclusion, retention};

const LAST_REPORTED: Reported = Reported { high_watermark: 10, log_start_offset: 0 };

/// A read result, whether an incremental response includes it, and the high watermark and log start
/// offset that are cached afterwards. The previously reported offsets are 10 and 0.
const INCLUSION_CASES: [(ReadResult, bool, (i64, i64)); 10] = [
    (at_hwm(10), false, (10, 0)),
    (at_hwm(10).with_aborted_transactions(Some(3)).with_current_leader(), false, (10, 0)),
    (at_hwm(10).records(50), true, (10, 0)),
    (at_hwm(11), true, (11, 0)),
    (at_hwm(9), true, (9, 0)),
    (at_hwm(10).log_start(5), true, (10, 5)),
    (failed(ErrorCode::NotLeaderOrFollower), true, (-1, -1)),
    (at_hwm(10).error(ErrorCode::OffsetMovedToTieredStorage), true, (-1, 0)),
    (at_hwm(10).with_preferred_replica(), true, (10, 0)),
    (at_hwm(10).with_diverging_epoch(), true, (10, 0)),
];

fn any_slot() -> Slot {
    let mut broker = Broker::with_one_shard(1, 1000);
    let context = broker.begin(&fetch(0, 0).with_partition(FOO, 0));
    broker.cache.visit(&context).next().expect("one partition").slot
}

#[test]
fn a_host_with_its_own_sessions_gets_its_index_back_from_a_read() {
    for index in [0, 7, u32::MAX] {
        assert_eq!(PartitionRead::new(Slot::new(index), 10, 0).slot().as_usize(), index as usize);
    }
}

#[test]
fn a_response_includes_the_partitions_that_changed() {
    for (result, expected, (high_watermark, log_start_offset)) in INCLUSION_CASES {
        let (is_included, reported) = inclusion(LAST_REPORTED, &result.to_read(any_slot()));
        assert_eq!(is_included, expected, "{result:?}");
        assert_eq!(reported, Reported { high_watermark, log_start_offset }, "{result:?}");
    }
}

#[test]
fn a_partition_is_visited_again_if_the_same_read_would_be_included_again() {
    for (result, ..) in INCLUSION_CASES {
        let read = result.to_read(any_slot());
        let (_, reported) = inclusion(LAST_REPORTED, &read);
        let (is_included_again, _) = inclusion(reported, &read);
        assert_eq!(retention(reported, &read).is_some(), is_included_again, "{result:?}");
    }
}

#[test]
fn retention_reports_why_a_partition_is_visited_again() {
    let reason = |read: PartitionRead| retention(LAST_REPORTED, &read);
    let read = PartitionRead::new(any_slot(), 10, 0);
    assert_eq!(reason(read), None);
    assert_eq!(reason(read.with_records(1)), Some(Retention::Data));
    assert_eq!(reason(read.with_revisit()), Some(Retention::Data));
    assert_eq!(reason(read.with_error(ErrorCode::FencedLeaderEpoch)), Some(Retention::Error));
    assert_eq!(reason(read.with_preferred_replica()), Some(Retention::Redirect));
    assert_eq!(reason(read.with_diverging_epoch()), Some(Retention::Redirect));
    assert_eq!(reason(PartitionRead::new(any_slot(), 11, 0)), Some(Retention::Untold));
}

#[test]
fn a_failed_read_has_no_offsets() {
    let read = PartitionRead::failed(any_slot(), ErrorCode::UnknownTopicId);
    assert_eq!(read.error(), ErrorCode::UnknownTopicId);
    assert_eq!((read.high_watermark(), read.log_start_offset()), (-1, -1));
}
