//! A cache with change tracking gives the same responses as one that visits all partitions.

use super::{CachePair, FEW_TOPICS, TOPICS, operations};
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
        CachePair::new(None).run(&operations).map_err(TestCaseError::fail)?;
    }
}

proptest! {
    #![proptest_config(cases(60))]

    /// Sessions that grow big enough to get an index, and shrink enough to be compacted.
    #[test]
    fn fs_25_holds_in_sessions_that_grow_and_shrink(operations in operations(TOPICS.len(), 100)) {
        CachePair::new(None).run(&operations).map_err(TestCaseError::fail)?;
    }
}

/// Equal responses prove little if the tracked cache visits all partitions too.
#[test]
fn change_tracking_skips_quiet_partitions() {
    let mut runner = TestRunner::deterministic();
    let (mut full, mut tracked) = (0, 0);
    for _ in 0..50 {
        let operations = operations(FEW_TOPICS, 100).new_tree(&mut runner).unwrap().current();
        let mut cache_pair = CachePair::new(None);
        cache_pair.run(&operations).unwrap();
        full += cache_pair.visits().0;
        tracked += cache_pair.visits().1;
    }
    assert!(full > 1000, "{full}");
    assert!(tracked * 10 < full * 9, "{tracked} of {full}");
}
