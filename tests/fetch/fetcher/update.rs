//! `FetcherSession::update`, compared with a request builder that gets every partition.

use crate::fetcher::fixture::{NO_ID, TOPIC_ID_A, at_offset, handle_success, key};
use kafka_coordination::fetch::{
    AnsweredTopic, FetchParams, FetchPlan, FetcherSession, PartitionRequest, ResponseHead,
    SessionPartition,
};
use kafka_coordination::{ErrorCode, TopicId, TopicIdPartition, TopicName};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the contents of a `FetchPlan` (Kafka's `FetchRequestData`), regardless of order.
fn contents(plan: FetchPlan<'_>) -> impl PartialEq + core::fmt::Debug + use<> {
    fn set<T: core::fmt::Debug>(items: impl Iterator<Item = T>) -> (usize, BTreeSet<String>) {
        let items: Vec<_> = items.map(|item| format!("{item:?}")).collect();
        (items.len(), items.into_iter().collect())
    }
    let lists = [set(plan.to_send()), set(plan.to_forget()), set(plan.to_replace())];
    (
        plan.metadata(),
        plan.can_use_topic_ids(),
        lists,
        set(plan.partitions()),
        set(plan.topic_names()),
    )
}

/// Each response opens no session, and has room for one batch of the first partition.
#[test]
fn without_a_session_the_partitions_with_a_backlog_take_turns() {
    let topic = &TopicName::from("a");
    for (id, version) in [(TOPIC_ID_A, 18), (NO_ID, 12)] {
        for lists_unchanged in [false, true] {
            let mut session = FetcherSession::new(1);
            let (mut offsets, mut served) = ([0; 3], Vec::new());
            for _ in 0..7 {
                let is_listed =
                    |it: &i32| lists_unchanged || served.last().is_none_or(|last| last == it);
                let changed = (0..3).filter(is_listed).map(|partition| {
                    let params = at_offset(offsets[partition as usize]);
                    SessionPartition { id, topic, partition, params }
                });
                let first = session.update([], changed).to_send().next().unwrap().partition;
                let all = [0, 1, 2].map(|partition| key(id, topic, partition));
                assert!(handle_success(&mut session, version, 0, &all).is_processable());
                offsets[first as usize] += 1;
                served.push(first);
            }
            assert_eq!(served, [0, 1, 2, 0, 1, 2, 0], "{version} {lists_unchanged}");
        }
    }
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    #[test]
    fn an_update_builds_the_same_request_as_a_full_partition_list(
        rounds in vec((vec((0..2_usize, 0..3_i32, 0..16_u8, 0..4_i64), 0..4), 0..8_u8), 0..30),
    ) {
        let names = ["a", "b"].map(TopicName::from);
        let (mut rebuilt_session, mut updated_session) =
            (FetcherSession::new(1), FetcherSession::new(2));
        let mut requested = BTreeMap::new();
        for (edits, response_choice) in rounds {
            let (mut removed, mut changed) = (Vec::new(), Vec::new());
            for (topic, partition, id_choice, offset) in edits {
                // Mostly the topic's original id; sometimes no id, or the id of a recreated topic.
                let id = [0, 10 + topic].get(usize::from(id_choice)).copied().unwrap_or(1 + topic);
                let (id, topic) = (TopicId::from_u128(id as u128), &names[topic]);
                if offset == 0 {
                    removed.push((TopicIdPartition::new(id, partition), topic));
                } else {
                    let params = FetchParams::new(offset, 100);
                    changed.push(SessionPartition { id, topic, partition, params });
                }
            }
            requested.retain(|_, it: &mut SessionPartition<'_>| {
                !removed.contains(&(TopicIdPartition::new(it.id, it.partition), it.topic))
            });
            requested.extend(changed.iter().map(|it| ((it.topic, it.partition), *it)));
            // An update must list a partition under only one topic id. As in a request builder, a
            // replaced topic id would stay in the id-to-name map until the map is rebuilt.
            changed.retain(|it| requested[&(it.topic, it.partition)].id == it.id);

            let mut builder = rebuilt_session.wish();
            for it in requested.values() {
                let request = PartitionRequest { partition: it.partition, params: it.params };
                builder.add(it.id, it.topic, &request);
            }
            let updated = updated_session.update(removed, changed);
            prop_assert_eq!(contents(builder.build()), contents(updated));

            for session in [&mut rebuilt_session, &mut updated_session] {
                let error = if response_choice == 0 {
                    ErrorCode::InvalidFetchSessionEpoch
                } else {
                    ErrorCode::None
                };
                let header =
                    ResponseHead { version: 12, error, session_id: 5, throttle_time_ms: 0 };
                let topics = requested.values().map(|it| {
                    AnsweredTopic { id: it.id, name: it.topic, partitions: [it.partition] }
                });
                let verdict = session.handle_response(header, topics);
                prop_assert_eq!(verdict.is_processable(), response_choice != 0);
            }
        }
    }
}
