//! A host reports wrong offsets, replays too late, or leaves a request to time out.

use super::warnings;
use crate::events::host_mistakes;
use kafka_coordination::broker::GroupShard;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, OffsetToCommit, Offsets, OffsetsConfig, OffsetsEffect,
};
use kafka_coordination::group::{GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupWrite};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

const RISING_OFFSETS: &str = "give each record the next offset of the log";
const NEW_COORDINATOR: &str = "replay into a new coordinator, before loaded_at";

const OFFSET: OffsetToCommit<'static> = OffsetToCommit {
    topic: "orders",
    topic_id: TopicId::ZERO,
    partition: 0,
    offset: 7,
    leader_epoch: None,
    metadata: "",
};

/// Its write has two records.
const COMMIT: CommitOffsets<'static> = CommitOffsets {
    group_id: "g",
    caller: Caller { version: 9, member_id: "", instance_id: None, epoch: -1 },
    retention_ms: None,
    offsets: &[OFFSET, OffsetToCommit { partition: 1, ..OFFSET }],
};

fn at<T>(ms: i64, call: impl FnOnce(&mut GroupEnv<'_>) -> T) -> T {
    call(&mut GroupEnv {
        now: Monotonic::from_millis(ms),
        time: Timestamp::from_millis(ms),
        image: &ClusterImage::new(),
        random: &mut SeededRandom::new(1),
    })
}

fn loaded(end_offset: i64) -> GroupCoordinator {
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    at(0, |env| groups.loaded_at(end_offset, end_offset, env));
    groups
}

/// Commits offsets. Returns the next write.
fn commit(groups: &mut GroupCoordinator, ms: i64) -> Option<GroupWrite> {
    at(ms, |env| groups.commit_offsets(RequestId(0), &COMMIT, env));
    std::iter::from_fn(|| groups.poll()).find_map(|output| match output {
        GroupOutput::Append(write) => Some(write),
        _ => None,
    })
}

#[test]
fn a_base_offset_below_the_end_of_the_log_is_named_once() {
    let refused = Err(ErrorCode::KafkaStorageError);
    for (log_end_offset, results, is_mistake) in [
        (0, [Ok(0), Ok(0), Ok(0)], true),
        // One offset for each write.
        (0, [Ok(0), Ok(1), Ok(2)], true),
        // A compaction has numbered the records anew.
        (9, [Ok(9), Ok(11), Ok(2)], true),
        (9, [Ok(8), Ok(10), Ok(12)], true),
        (9, [Ok(9), Ok(11), Ok(13)], false),
        (9, [Ok(10), Ok(20), Ok(30)], false),
        (9, [Ok(9), refused, Ok(11)], false),
    ] {
        let mut groups = loaded(log_end_offset);
        let ((), mistakes) = host_mistakes(|| {
            for result in results {
                let write = commit(&mut groups, 0).unwrap();
                at(0, |env| groups.appended(write.id(), result, env));
                // A repeated result is ignored.
                at(0, |env| groups.appended(write.id(), result, env));
            }
        });
        assert_eq!(mistakes, is_mistake.then_some(RISING_OFFSETS).as_slice(), "{results:?}");
    }
}

#[test]
fn a_replay_after_loaded_at_is_named_once() {
    let write = commit(&mut loaded(0), 0).unwrap();
    // A reader of the log may still run when the broker resigns during the load.
    for (high_watermark, is_closed, is_mistake) in
        [(Some(2), false, true), (Some(0), false, true), (Some(2), true, true), (None, true, false)]
    {
        let mut groups = GroupCoordinator::new(GroupConfig::default());
        if let Some(high_watermark) = high_watermark {
            at(0, |env| groups.loaded_at(2, high_watermark, env));
        }
        if is_closed {
            at(0, |env| groups.close(env));
        }
        let ((), mistakes) = host_mistakes(|| {
            write.records().for_each(|(key, value)| groups.replay(key, value).unwrap());
        });
        assert_eq!(mistakes, is_mistake.then_some(NEW_COORDINATOR).as_slice());
        assert!(!groups.has_offsets("g"));
    }
}

/// The host of a shard does not call `loaded_at`, and the shard itself warns of its load.
#[test]
fn only_a_coordinator_outside_of_a_shard_warns_of_a_stalled_load() {
    let mut shard = GroupShard::new(GroupConfig::default(), 0);
    let groups = [shard.coordinator(), &mut GroupCoordinator::new(GroupConfig::default())];
    let has_warned = groups.map(|groups| {
        !warnings(|| (0..60).for_each(|second| _ = commit(groups, 1_000 * second))).is_empty()
    });
    assert_eq!(has_warned, [false, true]);
}

#[test]
fn each_request_times_out_if_committed_gets_the_offset_of_the_last_record() {
    let mut groups = loaded(0);
    let logged = warnings(|| {
        for index in 0..6 {
            let (write, ms) = (commit(&mut groups, 5_000 * index).unwrap(), 5_000 * index);
            at(ms, |env| groups.appended(write.id(), Ok(2 * index), env));
            at(ms, |env| groups.committed(2 * index + 1, env));
            at(ms + 5_000, |env| groups.handle_timeout(env));
        }
    });
    assert_eq!(logged.len(), 3, "one in ten seconds: {logged:#?}");
    assert!(logged.iter().all(|it| it.ends_with(r#"waits_for="GroupCoordinator::committed""#)));
}

#[test]
fn offsets_without_a_coordinator_name_the_call_that_a_request_waits_for() {
    for call in ["appended", "committed"] {
        let mut offsets = Offsets::new(OffsetsConfig::default());
        offsets.loaded_at(0, 0);
        offsets.commit(RequestId(0), &COMMIT, None, Monotonic::default(), Timestamp::default());
        let Some(OffsetsEffect::Append(write)) = offsets.poll_effect() else { panic!("no write") };
        if call == "committed" {
            offsets.appended(write.id(), Ok(0));
        }
        let logged = warnings(|| offsets.handle_timeout(offsets.next_deadline().unwrap()));
        let field = format!(r#"waits_for="Offsets::{call}""#);
        assert!(matches!(&*logged, [event] if event.ends_with(&field)), "{logged:?}");
    }
}
