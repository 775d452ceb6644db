//! Disables each rule by which a partition is visited, one at a time. The comparison of the two
//! caches must detect that, or it would prove nothing about the rule.

use super::rule::Rule;
use super::{CachePair, FEW, operations};
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{
    CacheConfig, FetchCache, FetchParams, FetcherKind, PartitionRead, Reported, Retention, Slot,
    inclusion, retention,
};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

/// The number of random runs within which a disabled rule must be detected.
const LISTS: usize = 400;

/// Returns the first difference between the two caches with the rule disabled, if there is one.
fn difference_without(rule: Rule, lists: usize) -> Option<String> {
    let mut runner = TestRunner::deterministic();
    (0..lists).find_map(|_| {
        let operations = operations(FEW, 150).new_tree(&mut runner).unwrap().current();
        CachePair::new(Some(rule)).run(&operations).err()
    })
}

macro_rules! detects_disabled_rules {
    ($($test:ident: $rule:ident;)*) => {$(
        #[test]
        fn $test() {
            assert!(
                difference_without(Rule::$rule, LISTS).is_some(),
                "no difference in {LISTS} lists of operations"
            );
        }
    )*};
}

detects_disabled_rules! {
    disabling_rule_e1_is_detected: E1;
    disabling_rule_e2_is_detected: E2;
    disabling_rule_e3_is_detected: E3;
    disabling_rule_e4_is_detected: E4;
    disabling_rule_e5_is_detected: E5;
    disabling_rule_e6_is_detected: E6;
    disabling_rule_e7_is_detected: E7;
    disabling_rule_e8_is_detected: E8;
    disabling_rule_e9_is_detected: E9;
    disabling_rule_e10_is_detected: E10;
    disabling_rule_e11_is_detected: E11;
    disabling_rule_e12_is_detected: E12;
    disabling_rule_e13_is_detected: E13;
    disabling_rule_r1_returned_is_detected: R1Returned;
    disabling_rule_r1_withheld_is_detected: R1Withheld;
    disabling_rule_r2_is_detected: R2;
    disabling_rule_r3_is_detected: R3;
    disabling_rule_r5_is_detected: R5;
    disabling_rule_r6_is_detected: R6;
}

/// The tests above detect the disabled rule, and not a side effect of the export and re-import.
#[test]
fn disabling_no_rule_causes_no_difference() {
    assert_eq!(difference_without(Rule::Nothing, 100), None);
}

/// `Retention::Untold` retains a partition whose reported offsets differ from those that were read.
/// A response reports every difference, so afterwards the offsets differ only for an error, which
/// `Rule::ErrorResponse` retains already. No run can detect that this rule is disabled, so this
/// test checks it directly, for brokers that apply it to their own responses.
#[test]
fn disabling_rule_r4_is_detected() {
    let slot = any_slot();
    let read = PartitionRead::new(slot, 7, 3);
    let reported = |high_watermark, log_start_offset| Reported { high_watermark, log_start_offset };
    assert_eq!(retention(reported(7, 3), &read), None);
    assert_eq!(retention(reported(-1, 3), &read), Some(Retention::Untold));
    assert_eq!(retention(reported(7, 2), &read), Some(Retention::Untold));

    for high_watermark in -1..2 {
        for log_start in -1..2 {
            let plain = PartitionRead::new(slot, high_watermark, log_start);
            let failed = plain.with_error(ErrorCode::OffsetMovedToTieredStorage);
            for before in [reported(-1, -1), reported(0, 1), reported(1, 0)] {
                assert_eq!(retention(inclusion(before, &plain).1, &plain), None);
                let kept = retention(inclusion(before, &failed).1, &failed);
                assert_eq!(kept, Some(Retention::Error));
            }
        }
    }
}

fn any_slot() -> Slot {
    use crate::model::request::{Key, Request};
    use kafka_coordination::fetch::{FetchMetadata, Profile};
    use kafka_coordination::{Monotonic, TopicId};
    let key = Key { id: TopicId::ZERO, name: "a".to_owned(), partition: 0 };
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
        wanted: vec![(key, params)],
        forgotten: Vec::new(),
        names: crate::model::universe::NO_TOPICS,
    };
    let mut cache = FetchCache::new(CacheConfig::default());
    let context = request.begin(&mut cache, Monotonic::from_millis(0));
    cache.visit(&context).next().unwrap().slot
}
