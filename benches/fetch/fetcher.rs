//! The fetcher (Kafka's `FetchSessionHandler`): building one request, from adding the first
//! partition to getting the partitions to send.
//!
//! *Repeated* is the workload of Kafka's `FetchSessionBenchmark`: the updated partitions are moved
//! to the end of the list once, and every build gets that same list. *Changing* advances the fetch
//! offsets of that percentage of the partitions on every build.

use crate::timing::measure;
use criterion::Criterion;
use kafka_coordination::fetch::{
    AnsweredTopic, FetchParams, FetcherSession, PartitionRequest, ResponseHead,
};
use kafka_coordination::{ErrorCode, TopicId};
use std::hint::black_box;

const PARTITIONS_PER_TOPIC: u32 = 10;
const SEED: u64 = 0x5eed;

/// Benchmarks building requests, by partition count and percentage of changed partitions.
pub(crate) fn bench(criterion: &mut Criterion) {
    for partitions in [10, 100, 1_000, 10_000] {
        for percent in [0, 10, 100] {
            let name = format!("fetcher/repeated/{partitions}/{percent}%");
            let list = repeated_workload(partitions, percent);
            let mut session = session(&requested_partitions(partitions));
            build(&mut session, &list);
            measure(criterion, &name, || build(&mut session, &list));
        }
        for percent in [10, 100] {
            let name = format!("fetcher/changing/{partitions}/{percent}%");
            let mut list = requested_partitions(partitions);
            let mut session = session(&list);
            let case = || {
                advance_fetch_offsets(&mut list, percent);
                build(&mut session, &list);
            };
            measure(criterion, &name, case);
        }
    }
}

/// The fetch parameters of one partition.
struct PartitionParams {
    id: TopicId,
    name: String,
    request: PartitionRequest,
}

fn requested_partitions(partitions: u32) -> Vec<PartitionParams> {
    let entry = |index: u32| {
        let topic = index / PARTITIONS_PER_TOPIC;
        PartitionParams {
            // Multiplying by any odd constant gives distinct, well-distributed ids.
            id: TopicId::from_u128(
                u128::from(topic + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835),
            ),
            name: format!("topic-{topic}"),
            request: PartitionRequest {
                partition: i32::try_from(index % PARTITIONS_PER_TOPIC).unwrap_or_default(),
                params: FetchParams::new(0, 200),
            },
        }
    };
    (0..partitions).map(entry).collect()
}

/// Returns the list that Kafka's benchmark repeats, with the updated partitions at its end.
fn repeated_workload(partitions: u32, percent: usize) -> Vec<PartitionParams> {
    let mut list = requested_partitions(partitions);
    advance_fetch_offsets(&mut list, percent);
    list.sort_by_key(|entry| entry.request.params.fetch_offset);
    list
}

/// Advances the fetch offset of `percent` of the partitions.
fn advance_fetch_offsets(list: &mut [PartitionParams], percent: usize) {
    if let Some(step) = 100_usize.checked_div(percent) {
        for entry in list.iter_mut().step_by(step) {
            entry.request.params.fetch_offset += 1;
        }
    }
}

/// Returns a fetcher with an established session, after a full fetch of `list`.
fn session(list: &[PartitionParams]) -> FetcherSession {
    let mut session = FetcherSession::new(SEED);
    build(&mut session, list);
    let head =
        ResponseHead { version: 18, error: ErrorCode::None, session_id: 1, throttle_time_ms: 0 };
    let topics = list.iter().map(|entry| AnsweredTopic {
        id: entry.id,
        name: "",
        partitions: [entry.request.partition],
    });
    let verdict = session.handle_response(head, topics);
    assert!(verdict.is_processable(), "{verdict:?}");
    session
}

fn build(session: &mut FetcherSession, list: &[PartitionParams]) {
    let mut builder = session.wish();
    for PartitionParams { id, name, request } in list {
        builder.add(*id, name, request);
    }
    black_box(builder.build().to_send().len());
}
