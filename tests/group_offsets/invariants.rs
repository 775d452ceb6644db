//! The invariants of the [`offsets` module](kafka_coordination::group::offsets). A test named
//! `go_N_...` checks the invariant that the module's docs label GO-N.
//!
//! GO-19 (records round-trip) is tested in `group_record.rs`, and GO-20 (the cost of a request does
//! not depend on other groups) in `group/scenarios/committed_reads.rs`.

use crate::host::{Fault, Host};
use crate::operation::operations;
use crate::seed::cases;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, OffsetToCommit, Offsets, OffsetsAnswer, OffsetsConfig, OffsetsEffect,
};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicId};
use proptest::collection::vec;
use proptest::prelude::*;

proptest! {
    #![proptest_config(cases(256))]

    /// The [host](crate::host) checks these invariants after each step.
    #[test]
    fn go_1_to_14_and_17_offsets_equal_the_replay_of_the_log(operations in operations()) {
        prop_assert_eq!(Host::new(Fault::None).run(&operations), Ok(()));
    }

    /// Metadata that is too long causes an error only for its own partition.
    #[test]
    fn go_15_and_16_each_partition_has_its_own_error_code(
        metadata in vec(prop::sample::select(vec!["", "é", "😀😀", "😀😀é", "12345"]), 0..6),
    ) {
        let mut offsets = Offsets::new(OffsetsConfig::default().with_metadata_max(4));
        offsets.loaded_at(0, 0);
        let partitions: Vec<_> = { (0..).zip(&metadata) }
            .map(|(partition, &metadata)| OffsetToCommit {
                topic: "x",
                topic_id: TopicId::ZERO,
                partition,
                offset: 1,
                leader_epoch: None,
                metadata,
            })
            .collect();
        let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
        let commit = CommitOffsets { group_id: "g", caller, retention_ms: None, offsets: &partitions };
        let (now, time) = (Monotonic::from_millis(0), Timestamp::from_millis(0));
        offsets.commit(RequestId(1), &commit, None, now, time);
        let mut responses = Vec::new();
        while let Some(effect) = offsets.poll_effect() {
            match effect {
                OffsetsEffect::Append(write) => {
                    offsets.appended(write.id(), Ok(0));
                    offsets.committed(100);
                }
                OffsetsEffect::Answer { answer: response, .. } => responses.push(response),
                other => panic!("unexpected {other:?}"),
            }
        }
        let [OffsetsAnswer::Commit(Ok(results))] = responses.as_slice() else {
            panic!("unexpected {responses:?}");
        };
        let committed: Vec<_> =
            offsets.inspect().committed.iter().map(|offset| offset.partition).collect();
        for (index, metadata) in metadata.iter().enumerate() {
            let is_long = metadata.encode_utf16().count() > 4;
            let code = if is_long { ErrorCode::OffsetMetadataTooLarge } else { ErrorCode::None };
            prop_assert_eq!(results.code(index), code);
            prop_assert_eq!(committed.contains(&(index as i32)), !is_long);
        }
    }
}

proptest! {
    #![proptest_config(cases(48))]

    /// The hash seed determines the iteration order of groups and topics.
    #[test]
    fn go_18_no_response_depends_on_hash_table_order(operations in operations()) {
        let run = |seed| {
            let mut host = Host::new(Fault::None).with_hash_seed(seed);
            host.run(&operations).unwrap();
            (host.log, host.history, host.state_machine.inspect())
        };
        prop_assert_eq!(run(1), run(2));
    }
}
