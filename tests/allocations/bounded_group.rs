//! Compares the memory estimate of streams and share groups with their heap, and with its limit.

use crate::heap::freed_bytes;
use kafka_coordination::group::{GroupConfig, GroupCoordinator};

/// The spare capacity of tables and queues, which counts in the estimate but not towards the limit.
const SPARE_BYTES: u64 = 20_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// All members join, often enough to reach their targets. They may be rejected.
    Join,
    Leave,
    /// The log commits nothing from now on.
    Stall,
    Reload,
}

/// Compares the estimate with the heap that dropping the coordinator frees, and returns it.
pub(crate) fn checked_estimate(case: &str, groups: GroupCoordinator) -> u64 {
    let estimate = groups.stats().bytes;
    let heap = freed_bytes(groups);
    assert!((heap..5 * heap).contains(&estimate), "{case}: {estimate} bytes for {heap}");
    estimate
}

/// `run` takes steps with a new coordinator, and returns it with the number of records in its log.
pub(crate) fn assert_bounded(
    case: &str,
    run: impl Fn(GroupConfig, &[Step]) -> (GroupCoordinator, usize),
) {
    use Step::{Join, Leave, Reload, Stall};
    let (groups, records) = run(GroupConfig::default(), &[Join]);
    let needed = checked_estimate(case, groups);
    let [.., again] = [&[Join, Reload][..], &[Join, Stall, Leave], &[Join, Leave, Join]]
        .map(|it| checked_estimate(&format!("{case} {it:?}"), run(GroupConfig::default(), it).0));
    assert!(again <= needed + needed / 4, "{case}: {needed} bytes, and later {again}");

    let limited =
        |max: u64| run(GroupConfig::default().with_bytes_max(max.try_into().unwrap()), &[Join]);
    assert_eq!(limited(2 * needed).1, records, "{case}: rejected far below the limit");
    for max in [needed / 2, needed / 4 * 3, needed / 6 * 5] {
        let used = limited(max).0.stats().bytes;
        assert!(used <= max + max / 8 + SPARE_BYTES, "{case}: {used} bytes with a limit of {max}");
    }
}
