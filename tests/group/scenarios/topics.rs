//! How changed and deleted topics affect a group's epoch and offsets.

use super::classic_client::call_without_appending;
use super::host::{GROUP, Host, REQUEST, join_heartbeat};
use super::requests::{as_strs, names, offset};
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, OffsetToCommit, Offsets, OffsetsConfig, OffsetsEffect,
};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, ResolvedExpressions, TopicExpression,
};
use kafka_coordination::group_record::GroupRecord;
use kafka_coordination::{ErrorCode, Monotonic, Timestamp, TopicId};

#[test]
fn a_group_keeps_its_epoch_until_a_new_regex_is_resolved() {
    let mut host = Host::new(GroupConfig::default());
    let request = |pattern| ConsumerHeartbeat {
        expression: Some(TopicExpression { text: pattern, compiles: true }),
        ..join_heartbeat("m", &[])
    };
    host.consumer_heartbeat(&request("a"));
    host.call(|it, env| {
        let resolved =
            ResolvedExpressions { image_offset: 1, started: env.time, topics: &[("a", &["a"])] };
        it.resolved(GROUP, Some(&resolved), env);
    });
    host.consumer_heartbeat(&request("a"));
    let epochs = host.coordinator.stats().epochs;
    host.consumer_heartbeat(&request("a|b"));

    host.add_partition();
    host.consumer_heartbeat(&request("a|b"));
    assert_eq!(
        host.coordinator.stats().epochs,
        epochs,
        "a topic of the previous regex has changed"
    );

    host.log_max_batch_bytes = 0;
    host.consumer_heartbeat(&ConsumerHeartbeat { rack_id: Some("r"), ..request("a|b") });
    host.consumer_heartbeat(&request("a|b"));
    assert_eq!(host.coordinator.stats().epochs, epochs, "a write has failed");
}

#[test]
fn a_group_watches_only_the_topics_of_its_last_large_resolution() {
    let mut host = Host::new(GroupConfig::default());
    let topics = names("t", 2_000);
    let topics = as_strs(&topics);
    host.join_with_regex(GROUP, "m", "t.*");
    host.resolve_regexes(GROUP, &[("t.*", &topics[..1_999])]);
    host.resolve_regexes(GROUP, &[("t.*", &topics[1..])]);
    for (topic, bumps) in [("t-0", 0), ("t-1000", 1), ("t-1999", 1)] {
        let epochs = host.coordinator.stats().epochs;
        host.create_topic(topic, 1);
        host.join_with_regex(GROUP, "m", "t.*");
        assert_eq!(host.coordinator.stats().epochs - epochs, bumps, "{topic}");
    }
}

#[test]
fn deleting_topics_of_the_same_name_deletes_the_offsets_of_each_topic_id() {
    let (now, time) = (Monotonic::from_millis(0), Timestamp::from_millis(0));
    let ids = [1, 2, 3].map(TopicId::from_u128);
    let offsets = (0..).zip(ids).map(|(partition, topic_id)| OffsetToCommit {
        topic: "a",
        topic_id,
        partition,
        offset: 1,
        leader_epoch: None,
        metadata: "",
    });
    let offsets = &offsets.collect::<Vec<_>>();
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let commit = CommitOffsets { group_id: GROUP, caller, retention_ms: None, offsets };
    let mut store = Offsets::new(OffsetsConfig::default());
    store.loaded_at(0, 0);
    store.commit(REQUEST, &commit, None, now, time);
    store.delete_topics(&[("a", ids[0]), ("a", ids[1])], now, time);
    let remaining: Vec<_> = store.inspect().committed.iter().map(|it| it.partition).collect();
    assert_eq!(remaining, [2]);
}

#[test]
fn offsets_of_a_deleted_topic_that_a_rollback_restores_are_deleted() {
    for is_retry in [false, true] {
        let mut host = Host::new(GroupConfig::default().with_retention_check_interval_ms(1_000));
        let topic_id = host.create_topic("t", 1);
        let offsets = [OffsetToCommit { topic_id, ..offset("t", 0) }, offset("a", 1)];
        host.commit_offsets(GROUP, None, &offsets);
        if is_retry {
            host.writes_until_failure = 0;
            host.delete_topic("t");
            host.writes_until_failure = usize::MAX;
        }
        // The deletion of the topic, or its retry, finds no offset while this write is in flight.
        let write =
            call_without_appending(&mut host, |it, env| it.delete_groups(REQUEST, &[GROUP], env));
        host.delete_topic("t");
        host.advance(1_000);
        host.call(|it, env| it.appended(write, Err(ErrorCode::NotEnoughReplicas), env));
        host.advance(1_000);
        assert_eq!(host.fetch_offsets(GROUP, None), Ok(vec![1]), "{is_retry}");
    }
}

#[test]
fn standalone_offsets_of_a_topic_deleted_during_the_load_are_deleted_after_it() {
    let mut host = Host::new(GroupConfig::default());
    let topic_id = host.create_topic("t", 1);
    host.commit_offsets(
        GROUP,
        None,
        &[OffsetToCommit { topic_id, ..offset("t", 0) }, offset("a", 1)],
    );
    let mut store = Offsets::new(OffsetsConfig::default());
    store.delete_topics(&[("t", topic_id)], Monotonic::from_millis(0), Timestamp::from_millis(0));
    for (key, value) in &host.log {
        store.replay(&GroupRecord::decode(key, value.as_deref()).unwrap(), None);
    }
    store.loaded_at(2, 1);
    assert_eq!(store.poll_effect(), None);
    store.committed(2);
    let Some(OffsetsEffect::Append(write)) = store.poll_effect() else { panic!("no tombstone") };
    assert!(write.records().eq([(&*host.log[0].0, None)]));
    assert_eq!(store.stats().offsets, 1);
}
