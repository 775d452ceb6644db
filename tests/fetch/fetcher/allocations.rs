//! Allocations of a fetcher: none in a steady state.

use allocation_counter::measure;
use kafka_coordination::fetch::{
    AnsweredTopic, FetchParams, FetchPlan, FetcherSession, PartitionRequest, ResponseHead,
    ResponseVerdict,
};
use kafka_coordination::{ErrorCode, TopicId};

const PARTITIONS_PER_TOPIC: i32 = 10;
const ROUNDS: i64 = 50;
const VERSION: i16 = 18;

fn id(topic: &str) -> TopicId {
    TopicId::from_u128(topic.bytes().fold(1, |id, byte| (id << 8) | u128::from(byte)))
}

fn request(partition: i32, fetch_offset: i64) -> PartitionRequest {
    PartitionRequest {
        partition,
        params: FetchParams { leader_epoch: Some(1), ..FetchParams::new(fetch_offset, 1 << 20) },
    }
}

/// Iterates over all contents of a `FetchPlan` (Kafka's `FetchRequestData`). Returns the number of
/// items.
fn count_request_items(plan: FetchPlan<'_>) -> usize {
    let topics = plan.topics(VERSION).map(|topic| topic.partitions.len());
    let forgotten = plan.forgotten(VERSION).map(|topic| topic.partitions.count());
    topics.sum::<usize>()
        + forgotten.sum::<usize>()
        + plan.partitions().count()
        + plan.topic_names().count()
}

/// Runs one round trip: builds a request, iterates over its contents, and handles a response with
/// the given partitions. Returns the number of items in the request.
fn fetch_round(
    session: &mut FetcherSession,
    requested_partitions: impl Iterator<Item = (&'static str, PartitionRequest)>,
    response_partitions: &[(&'static str, i32)],
) -> usize {
    let mut builder = session.wish();
    for (topic, request) in requested_partitions {
        builder.add(id(topic), topic, &request);
    }
    let item_count = count_request_items(builder.build());
    let header = ResponseHead {
        version: VERSION,
        error: ErrorCode::None,
        session_id: 7,
        throttle_time_ms: 0,
    };
    let topics = response_partitions.iter().map(|(topic, partition)| AnsweredTopic {
        id: id(topic),
        name: "",
        partitions: [*partition],
    });
    let verdict = session.handle_response(header, topics);
    assert!(matches!(verdict, ResponseVerdict::Opened | ResponseVerdict::Continued), "{verdict:?}");
    item_count
}

/// All partitions of three topics.
fn all_partitions() -> impl Iterator<Item = (&'static str, i32)> {
    ["bar", "foo", "a rather long name of a topic"]
        .into_iter()
        .flat_map(|topic| (0..PARTITIONS_PER_TOPIC).map(move |partition| (topic, partition)))
}

/// Returns a session after a full request for all partitions, and those partitions.
fn open_session() -> (FetcherSession, Vec<(&'static str, i32)>) {
    let mut session = FetcherSession::new(1);
    let session_partitions: Vec<_> = all_partitions().collect();
    fetch_round(
        &mut session,
        all_partitions().map(|(topic, partition)| (topic, request(partition, 0))),
        &session_partitions,
    );
    (session, session_partitions)
}

#[test]
fn a_round_that_changes_nothing_allocates_nothing() {
    let (mut session, _) = open_session();
    let allocated = measure(|| {
        for _ in 0..ROUNDS {
            let requested_partitions =
                all_partitions().map(|(topic, partition)| (topic, request(partition, 0)));
            let item_count = fetch_round(&mut session, requested_partitions, &[]);
            assert_eq!(item_count, 33, "30 partitions and 3 names");
        }
    });
    assert_eq!(allocated.count_total, 0);
}

#[test]
fn a_round_that_alters_every_partition_allocates_nothing() {
    let (mut session, session_partitions) = open_session();
    let mut rounds = |offsets: core::ops::Range<i64>| {
        for offset in offsets {
            let requested_partitions =
                all_partitions().map(|(topic, partition)| (topic, request(partition, offset)));
            let item_count = fetch_round(&mut session, requested_partitions, &session_partitions);
            assert_eq!(item_count, 63, "all 30 partitions are sent too");
        }
    };
    // The first rounds size the buffers.
    rounds(1..3);
    assert_eq!(measure(|| rounds(3..ROUNDS)).count_total, 0);
}

#[test]
fn adding_and_removing_partitions_allocates_only_topic_names() {
    let (mut session, _) = open_session();
    let mut rounds = |shifts: core::ops::Range<i64>| {
        for shift in shifts {
            // A sliding window over two thirds of the partitions: each round adds a third, removes
            // a third and changes the order.
            let shift = usize::try_from(shift * 10).unwrap_or_default() % 30;
            let requested_partitions =
                all_partitions().chain(all_partitions()).skip(shift).take(20);
            let requested_partitions =
                requested_partitions.map(|(topic, partition)| (topic, request(partition, 0)));
            let item_count = fetch_round(&mut session, requested_partitions, &[]);
            assert!(item_count >= 22, "20 partitions and 2 names");
        }
    };
    // The first rounds size the buffers.
    rounds(0..12);
    let round_count = u64::try_from(ROUNDS - 12).unwrap_or_default();
    let count = measure(|| rounds(12..ROUNDS)).count_total;
    assert!(count <= round_count, "{count}: at most the name of the added topic per round");
}

#[test]
fn a_full_request_after_an_error_allocates_nothing() {
    let (mut session, session_partitions) = open_session();
    let mut rounds = |count| {
        for _ in 0..count {
            session.handle_error();
            let requested_partitions =
                all_partitions().map(|(topic, partition)| (topic, request(partition, 0)));
            let item_count = fetch_round(&mut session, requested_partitions, &session_partitions);
            assert_eq!(item_count, 63, "all partitions are sent");
        }
    };
    rounds(2);
    assert_eq!(measure(|| rounds(ROUNDS)).count_total, 0);
}

#[test]
fn a_session_that_keeps_replacing_its_partitions_costs_bounded_memory() {
    let (mut session, _) = open_session();
    let mut replace_partition = |partition| {
        fetch_round(&mut session, [("foo", request(partition, 0))].into_iter(), &[]);
    };
    (0..100).for_each(&mut replace_partition);
    assert_eq!(measure(|| (100..400).for_each(&mut replace_partition)).bytes_current, 0);
}
