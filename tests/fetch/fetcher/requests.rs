//! How a `FetchPlan` (Kafka's `FetchRequestData`) is laid out in a request, with cases from public
//! bug reports.

use crate::fetcher::fixture::{
    NO_ID, PartitionKey, TOPIC_ID_A, TOPIC_ID_B, TopicEntry, at_offset, build_request,
    handle_success, key,
};
use kafka_coordination::TopicId;
use kafka_coordination::fetch::{FetchParams, FetchPlan, FetcherSession, ResponseVerdict};

fn topic_entry(id: TopicId, name: &str, partitions: &[i32]) -> TopicEntry {
    (id, name.to_owned(), partitions.to_vec())
}

fn topics(plan: FetchPlan<'_>, version: i16) -> Vec<TopicEntry> {
    let topics = plan.topics(version);
    let partitions = topics.map(|topic| {
        (topic.id, topic.name.to_string(), topic.partitions.map(|it| it.partition).collect())
    });
    partitions.collect()
}

fn forgotten(plan: FetchPlan<'_>, version: i16) -> Vec<TopicEntry> {
    let topics = plan.forgotten(version);
    topics.map(|topic| (topic.id, topic.name.to_string(), topic.partitions.collect())).collect()
}

/// A session with these partitions, all at offset 0.
fn open_session(partitions: &[PartitionKey]) -> FetcherSession {
    let mut session = FetcherSession::new(3);
    let requested_partitions: Vec<_> = partitions
        .iter()
        .map(|(id, name, partition)| (*id, name.as_str(), *partition, at_offset(0)))
        .collect();
    let version = if build_request(&mut session, &requested_partitions).can_use_topic_ids() {
        13
    } else {
        12
    };
    assert_eq!(handle_success(&mut session, version, 9, partitions), ResponseVerdict::Opened);
    session
}

#[test]
fn replaced_partitions_are_forgotten_only_from_version_13_on() {
    let mut session = open_session(&[key(TOPIC_ID_A, "foo", 0), key(TOPIC_ID_A, "foo", 1)]);
    let plan = build_request(&mut session, &[(TOPIC_ID_B, "foo", 0, at_offset(0))]);
    for version in 7..=18 {
        assert_eq!(
            topics(plan, version),
            [topic_entry(TOPIC_ID_B, "foo", &[0])],
            "version {version}"
        );
        // Below version 13 a replaced partition is not forgotten: it has the same name as its
        // replacement.
        let partitions: &[i32] = if version < 13 { &[1] } else { &[1, 0] };
        assert_eq!(
            forgotten(plan, version),
            [topic_entry(TOPIC_ID_A, "foo", partitions)],
            "version {version}"
        );
    }
}

#[test]
fn adjacent_partitions_of_a_topic_are_grouped_and_keep_their_order() {
    let mut session = FetcherSession::new(3);
    let requested_partitions = [
        (TOPIC_ID_A, "foo", 1, at_offset(0)),
        (TOPIC_ID_A, "foo", 0, at_offset(0)),
        (TOPIC_ID_B, "bar", 0, at_offset(0)),
        (TOPIC_ID_A, "foo", 2, at_offset(0)),
    ];
    let plan = build_request(&mut session, &requested_partitions);
    let expected = [
        topic_entry(TOPIC_ID_A, "foo", &[1, 0]),
        topic_entry(TOPIC_ID_B, "bar", &[0]),
        topic_entry(TOPIC_ID_A, "foo", &[2]),
    ];
    assert_eq!(topics(plan, 12), expected);
    assert_eq!(topics(plan, 13), expected);
}

#[test]
fn two_topic_ids_with_one_name_are_listed_separately() {
    let mut session = FetcherSession::new(3);
    let plan = build_request(
        &mut session,
        &[(TOPIC_ID_A, "foo", 0, at_offset(0)), (TOPIC_ID_B, "foo", 1, at_offset(0))],
    );
    assert_eq!(
        topics(plan, 13),
        [topic_entry(TOPIC_ID_A, "foo", &[0]), topic_entry(TOPIC_ID_B, "foo", &[1])]
    );
    assert_eq!(
        topics(plan, 12),
        [topic_entry(TOPIC_ID_A, "foo", &[0, 1])],
        "the wire has the name only"
    );
}

#[test]
fn removed_and_replaced_partitions_of_one_name_keep_their_ids() {
    let (third_id, bar) = (TopicId::from_u128(0x3333), TopicId::from_u128(0x4444));
    let mut session = open_session(&[
        key(TOPIC_ID_A, "foo", 0),
        key(TOPIC_ID_B, "foo", 1),
        key(bar, "bar", 0),
        key(TOPIC_ID_A, "foo", 2),
    ]);
    let plan = build_request(
        &mut session,
        &[(third_id, "foo", 1, at_offset(0)), (third_id, "foo", 2, at_offset(0))],
    );
    let expected = [
        topic_entry(TOPIC_ID_A, "foo", &[0]),
        topic_entry(bar, "bar", &[0]),
        topic_entry(TOPIC_ID_B, "foo", &[1]),
        topic_entry(TOPIC_ID_A, "foo", &[2]),
    ];
    assert_eq!(forgotten(plan, 13), expected);
    assert_eq!(
        forgotten(plan, 12),
        [topic_entry(TOPIC_ID_A, "foo", &[0]), topic_entry(bar, "bar", &[0])]
    );
}

/// KAFKA-13079: a partition without an id can only be forgotten by name.
#[test]
fn forgetting_a_partition_without_id_is_never_sent_by_id() {
    let mut session = open_session(&[key(NO_ID, "foo", 0), key(NO_ID, "bar", 0)]);
    let plan = build_request(&mut session, &[(TOPIC_ID_A, "bar", 0, at_offset(0))]);
    assert!(!plan.can_use_topic_ids());
    assert_eq!(plan.version(18), 12);
    assert_eq!(forgotten(plan, plan.version(18)), [topic_entry(NO_ID, "foo", &[0])]);
}

/// KAFKA-9338, from the fetcher's side: a leader epoch or last fetched epoch is sent when it is
/// set, changed or cleared.
#[test]
fn every_parameter_of_a_partition_is_sent_when_it_changes() {
    let changes: [fn(&mut FetchParams); 7] = [
        |params| params.fetch_offset = 20,
        |params| params.max_bytes = 777,
        |params| params.log_start_offset = 3,
        |params| params.leader_epoch = Some(6),
        |params| params.leader_epoch = None,
        |params| params.last_fetched_epoch = Some(0),
        |params| params.last_fetched_epoch = None,
    ];
    let mut session = open_session(&[key(TOPIC_ID_A, "foo", 0)]);
    let mut params = at_offset(0);
    for change in changes {
        change(&mut params);
        let plan = build_request(&mut session, &[(TOPIC_ID_A, "foo", 0, params)]);
        assert_eq!(plan.to_send().map(|sent| sent.params).collect::<Vec<_>>(), [params]);
        assert_eq!(
            build_request(&mut session, &[(TOPIC_ID_A, "foo", 0, params)]).to_send().len(),
            0
        );
    }
}

#[test]
fn a_negative_epoch_counts_as_absent() {
    let mut session = open_session(&[key(TOPIC_ID_A, "foo", 0)]);
    let mut params = at_offset(0);
    params.leader_epoch = Some(-1);
    params.last_fetched_epoch = Some(i32::MIN);
    assert_eq!(build_request(&mut session, &[(TOPIC_ID_A, "foo", 0, params)]).to_send().len(), 0);
    params.leader_epoch = Some(4);
    let plan = build_request(&mut session, &[(TOPIC_ID_A, "foo", 0, params)]);
    params.last_fetched_epoch = None;
    assert_eq!(plan.to_send().map(|sent| sent.params).collect::<Vec<_>>(), [params]);
}

#[test]
fn partitions_of_one_topic_are_forgotten_together() {
    let foo = |partition| key(TOPIC_ID_A, "foo", partition);
    let bar = |partition| key(TOPIC_ID_B, "bar", partition);
    let mut session = open_session(&[foo(2), bar(0), foo(0), bar(1), foo(1)]);
    let plan = build_request(&mut session, &[(TOPIC_ID_B, "bar", 1, at_offset(0))]);
    let expected =
        [topic_entry(TOPIC_ID_A, "foo", &[2, 0, 1]), topic_entry(TOPIC_ID_B, "bar", &[0])];
    assert_eq!(forgotten(plan, 12), expected);
    assert_eq!(forgotten(plan, 13), expected);
}

#[test]
fn altered_partitions_are_sent_in_the_order_of_the_session_after_one_has_rejoined() {
    let build = |session: &mut FetcherSession, partitions: &[i32], offset| -> Vec<i32> {
        let requested = partitions.iter().map(|&it| (TOPIC_ID_A, "foo", it, at_offset(offset)));
        let plan = build_request(session, &requested.collect::<Vec<_>>());
        plan.to_send().map(|sent| sent.partition).collect()
    };
    for session_order in [[1, 2, 0], [0, 2, 1], [0, 1, 2]] {
        for builder_order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut session = open_session(&[0, 1, 2].map(|it| key(TOPIC_ID_A, "foo", it)));
            // The last partition leaves the session, and rejoins it at the end.
            build(&mut session, &session_order[..2], 0);
            build(&mut session, &session_order, 0);
            assert_eq!(build(&mut session, &builder_order, 1), session_order, "{builder_order:?}");
        }
    }
}
