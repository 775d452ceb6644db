//! Invariant FS-25: a cache with change tracking gives the same responses as a cache that visits
//! (reads) all partitions.

use super::{CachePair, FEW_TOPICS, TOPICS, operations};
use crate::events::without_host_mistakes;
use crate::seed::cases;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{TestCaseError, TestRunner};

proptest! {
    #![proptest_config(cases(120))]

    #[test]
    fn fs_25_change_tracking_equals_visiting_all_partitions(
        operations in operations(FEW_TOPICS, 100),
    ) {
        without_host_mistakes(|| CachePair::new(None).run(&operations))
            .map_err(TestCaseError::fail)?;
    }
}

proptest! {
    #![proptest_config(cases(60))]

    /// Sessions that grow big enough to get an index, and shrink enough to be compacted.
    #[test]
    fn fs_25_change_tracking_is_correct_in_sessions_that_grow_and_shrink(
        operations in operations(TOPICS.len(), 100),
    ) {
        without_host_mistakes(|| CachePair::new(None).run(&operations))
            .map_err(TestCaseError::fail)?;
    }
}

/// Equal responses prove little if the tracked cache visits all partitions too.
#[test]
fn change_tracking_skips_unchanged_partitions() {
    let mut runner = TestRunner::deterministic();
    let (mut untracked, mut tracked) = (0, 0);
    for _ in 0..50 {
        let operations = operations(FEW_TOPICS, 100).new_tree(&mut runner).unwrap().current();
        let mut cache_pair = CachePair::new(None);
        cache_pair.run(&operations).unwrap();
        untracked += cache_pair.visits().0;
        tracked += cache_pair.visits().1;
    }
    assert!(untracked > 1000, "{untracked}");
    assert!(tracked * 10 < untracked * 9, "{tracked} of {untracked}");
}
