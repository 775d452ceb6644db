//! The query whether a member may commit, for a host that stores offsets itself.

use super::host;
use crate::streams_host::{GROUP, StreamThread, join, topology};
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, OffsetToCommit, OffsetsAnswer, Producer,
};
use kafka_coordination::group::{GroupConfig, GroupCoordinator, GroupResponse};
use kafka_coordination::{ErrorCode, RequestId, TopicId};
use std::collections::HashSet;

#[test]
fn a_commit_is_valid_exactly_if_the_coordinator_would_accept_it() {
    let (mut host, topology) = (host(), topology(1));
    let mut threads = ["a", "b"].map(|id| StreamThread::join(&mut host, &join(id, &topology)));
    let first_epoch = threads[0].epoch;
    host.stabilize(&mut threads);
    let epoch = threads[0].epoch;
    let loading = GroupCoordinator::new(GroupConfig::default());

    let mut old_epoch_results = HashSet::new();
    for (member_id, epoch) in [("a", epoch), ("a", first_epoch), ("a", 99), ("c", epoch), ("", -1)]
    {
        for (partition, is_transactional) in (0..4).flat_map(|it| [(it, false), (it, true)]) {
            let offsets = &[OffsetToCommit {
                topic: "in-0",
                topic_id: TopicId::from_u128(1),
                partition,
                offset: 7,
                leader_epoch: None,
                metadata: "",
            }];
            let caller = Caller { version: 9, member_id, instance_id: None, epoch };
            let commit = CommitOffsets { group_id: GROUP, caller, retention_ms: None, offsets };
            let response = host.clone().call(|groups, env| {
                if is_transactional {
                    groups.stage_offsets(RequestId(1), Producer { id: 1, epoch: 0 }, &commit, env);
                } else {
                    groups.commit_offsets(RequestId(1), &commit, env);
                }
            });
            let Some(GroupResponse::Offsets(OffsetsAnswer::Commit(expected))) = response else {
                panic!("{response:?}");
            };
            let result = host.groups.validate_offset_commit(&commit, is_transactional);
            assert_eq!(result, expected.map(drop), "{commit:?}");
            if epoch == first_epoch {
                old_epoch_results.insert(result.map_err(|error| error.code()));
            }
            let error = loading.validate_offset_commit(&commit, is_transactional).unwrap_err();
            assert_eq!(error.code(), ErrorCode::CoordinatorLoadInProgress);
        }
    }
    // The member has kept some partitions since its first epoch, and has lost others.
    assert_eq!(old_epoch_results, [Ok(()), Err(ErrorCode::StaleMemberEpoch)].into());
}
