//! Allocations of a fetcher: none in a steady state.

use crate::allocations::allocations;
use kafka_coordination::fetch::{
    AnsweredTopic, FetchParams, FetchPlan, FetcherSession, PartitionRequest, ResponseHead,
    ResponseVerdict,
};
use kafka_coordination::{ErrorCode, TopicId};

const PARTITIONS: i32 = 10;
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

/// Iterates over all contents of a plan. Returns the number of items.
fn read(plan: FetchPlan<'_>) -> usize {
    let topics = plan.topics(VERSION).map(|topic| topic.partitions.len());
    let forgotten = plan.forgotten(VERSION).map(|topic| topic.partitions.count());
    topics.sum::<usize>()
        + forgotten.sum::<usize>()
        + plan.partitions().count()
        + plan.topic_names().count()
}

/// Runs one round: builds a request, reads its plan, and handles a response with the given
/// partitions.
fn round(
    session: &mut FetcherSession,
    requested_partitions: impl Iterator<Item = (&'static str, PartitionRequest)>,
    response_partitions: &[(&'static str, i32)],
) -> usize {
    let mut builder = session.wish();
    for (topic, request) in requested_partitions {
        builder.add(id(topic), topic, &request);
    }
    let read = read(builder.build());
    let head = ResponseHead {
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
    let verdict = session.handle_response(head, topics);
    assert!(matches!(verdict, ResponseVerdict::Opened | ResponseVerdict::Continued), "{verdict:?}");
    read
}

/// All partitions of three topics.
fn all() -> impl Iterator<Item = (&'static str, i32)> {
    ["bar", "foo", "a rather long name of a topic"]
        .into_iter()
        .flat_map(|topic| (0..PARTITIONS).map(move |partition| (topic, partition)))
}

/// Returns a session after a full request for all partitions, and those partitions.
fn opened() -> (FetcherSession, Vec<(&'static str, i32)>) {
    let mut session = FetcherSession::new(1);
    let every: Vec<_> = all().collect();
    round(&mut session, all().map(|(topic, partition)| (topic, request(partition, 0))), &every);
    (session, every)
}

#[test]
fn a_round_that_changes_nothing_allocates_nothing() {
    let (mut session, _) = opened();
    let count = allocations(|| {
        for _ in 0..ROUNDS {
            let requested_partitions =
                all().map(|(topic, partition)| (topic, request(partition, 0)));
            let read = round(&mut session, requested_partitions, &[]);
            assert_eq!(read, 33, "30 partitions and 3 names");
        }
    });
    assert_eq!(count, 0);
}

#[test]
fn a_round_that_alters_every_partition_allocates_nothing() {
    let (mut session, every) = opened();
    let mut rounds = |offsets: core::ops::Range<i64>| {
        for offset in offsets {
            let requested_partitions =
                all().map(|(topic, partition)| (topic, request(partition, offset)));
            let read = round(&mut session, requested_partitions, &every);
            assert_eq!(read, 63, "all 30 partitions are sent too");
        }
    };
    // The first rounds size the buffers.
    rounds(1..3);
    assert_eq!(allocations(|| rounds(3..ROUNDS)), 0);
}

#[test]
fn adding_and_removing_partitions_allocates_only_topic_names() {
    let (mut session, _) = opened();
    let mut rounds = |shifts: core::ops::Range<i64>| {
        for shift in shifts {
            // A sliding window over two thirds of the partitions: each round adds a third, removes
            // a third and changes the order.
            let shift = usize::try_from(shift * 10).unwrap_or_default() % 30;
            let requested_partitions = all().chain(all()).skip(shift).take(20);
            let requested_partitions =
                requested_partitions.map(|(topic, partition)| (topic, request(partition, 0)));
            let read = round(&mut session, requested_partitions, &[]);
            assert!(read >= 22, "20 partitions and 2 names");
        }
    };
    // The first rounds size the buffers.
    rounds(0..12);
    let topic_names = u64::try_from(ROUNDS - 12).unwrap_or_default();
    let count = allocations(|| rounds(12..ROUNDS));
    assert!(count <= topic_names, "{count}: at most the name of the added topic per round");
}

#[test]
fn a_full_request_after_an_error_allocates_nothing() {
    let (mut session, every) = opened();
    let mut rounds = |count| {
        for _ in 0..count {
            session.handle_error();
            let requested_partitions =
                all().map(|(topic, partition)| (topic, request(partition, 0)));
            let read = round(&mut session, requested_partitions, &every);
            assert_eq!(read, 63, "all are sent");
        }
    };
    rounds(2);
    assert_eq!(allocations(|| rounds(ROUNDS)), 0);
}
