//! Disables each rule by which a fetch with change tracking visits (reads) a partition, one at a
//! time. The comparison with a cache without change tracking must detect the disabled rule, or it
//! would prove nothing about that rule.

use super::rule::VisitRule;
use super::{CachePair, FEW_TOPICS, operations};
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{
    CacheConfig, FetchCache, FetchParams, FetcherKind, PartitionRead, Reported, Retention, Slot,
    inclusion, retention,
};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

/// The number of random runs within which a disabled rule must be detected.
const RUNS: usize = 400;

/// Returns the first difference between the two caches with the rule disabled, if there is one.
fn difference_without(rule: VisitRule, runs: usize) -> Option<String> {
    let mut runner = TestRunner::deterministic();
    (0..runs).find_map(|_| {
        let operations = operations(FEW_TOPICS, 150).new_tree(&mut runner).unwrap().current();
        CachePair::new(Some(rule)).run(&operations).err()
    })
}

macro_rules! detects_disabled_rules {
    ($($test:ident: $rule:ident;)*) => {$(
        #[test]
        fn $test() {
            assert!(
                difference_without(VisitRule::$rule, RUNS).is_some(),
                "no difference in {RUNS} random runs"
            );
        }
    )*};
}

detects_disabled_rules! {
    disabling_the_append_rule_is_detected: Append;
    disabling_the_high_watermark_rule_is_detected: HighWatermark;
    disabling_the_last_stable_offset_rule_is_detected: LastStableOffset;
    disabling_the_log_start_offset_rule_is_detected: LogStartOffset;
    disabling_the_truncation_rule_is_detected: Truncation;
    disabling_the_leadership_rule_is_detected: Leadership;
    disabling_the_topic_change_rule_is_detected: TopicChange;
    disabling_the_acl_change_rule_is_detected: AclChange;
    disabling_the_listed_in_request_rule_is_detected: ListedInRequest;
    disabling_the_profile_change_rule_is_detected: ProfileChange;
    disabling_the_follower_state_rule_is_detected: FollowerState;
    disabling_the_replica_selection_rule_is_detected: ReplicaSelection;
    disabling_the_throttle_lifted_rule_is_detected: ThrottleLifted;
    disabling_the_records_returned_rule_is_detected: RecordsReturned;
    disabling_the_data_withheld_rule_is_detected: DataWithheld;
    disabling_the_error_response_rule_is_detected: ErrorResponse;
    disabling_the_redirect_rule_is_detected: Redirect;
    disabling_the_marked_after_visit_rule_is_detected: MarkedAfterVisit;
    disabling_the_out_of_sync_rule_is_detected: OutOfSync;
}

/// The tests above detect the disabled rule, and not a side effect of the export and re-import.
#[test]
fn disabling_no_rule_causes_no_difference() {
    assert_eq!(difference_without(VisitRule::NoRule, 100), None);
}

/// `Retention::Untold` keeps a partition marked as changed if its reported offsets differ from the
/// offsets that were read. A response reports every difference, so afterwards the offsets differ
/// only for an error, which `VisitRule::ErrorResponse` covers already. No run can detect that this
/// rule is disabled, so this test checks it directly, for brokers that apply it to their own
/// responses.
#[test]
fn a_partition_with_unreported_offsets_is_retained() {
    let slot = any_slot();
    let read = PartitionRead::new(slot, 7, 3);
    let reported = |high_watermark, log_start_offset| Reported { high_watermark, log_start_offset };
    assert_eq!(retention(reported(7, 3), &read), None);
    assert_eq!(retention(reported(-1, 3), &read), Some(Retention::Untold));
    assert_eq!(retention(reported(7, 2), &read), Some(Retention::Untold));

    for high_watermark in -1..2 {
        for log_start in -1..2 {
            let successful = PartitionRead::new(slot, high_watermark, log_start);
            let failed = successful.with_error(ErrorCode::OffsetMovedToTieredStorage);
            for before in [reported(-1, -1), reported(0, 1), reported(1, 0)] {
                assert_eq!(retention(inclusion(before, &successful).1, &successful), None);
                let reason = retention(inclusion(before, &failed).1, &failed);
                assert_eq!(reason, Some(Retention::Error));
            }
        }
    }
}

fn any_slot() -> Slot {
    use crate::model::request::{PartitionKey, Request};
    use kafka_coordination::fetch::{FetchMetadata, Profile};
    use kafka_coordination::{Monotonic, TopicId};
    let key = PartitionKey { id: TopicId::ZERO, name: "a".to_owned(), partition: 0 };
    let params = FetchParams {
        fetch_offset: 0,
        log_start_offset: -1,
        max_bytes: 0,
        leader_epoch: None,
        last_fetched_epoch: None,
    };
    let request = Request {
        version: 12,
        metadata: FetchMetadata::LEGACY,
        fetcher: FetcherKind::Consumer,
        profile: Profile::default(),
        principal: 0,
        requested: vec![(key, params)],
        forgotten: Vec::new(),
        names: crate::model::topic_set::NO_TOPICS,
    };
    let mut cache = FetchCache::new(CacheConfig::default());
    let context = request.begin(&mut cache, Monotonic::from_millis(0));
    cache.visit(&context).next().unwrap().slot
}
