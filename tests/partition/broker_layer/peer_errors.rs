//! The leader responds to a follower with each error code. The rest of such a response means nothing.

use super::empty_logs::{empty_follower, leader};
use super::{Follower, batch, partition_change};
use crate::replicating_broker::TOPIC;
use kafka_coordination::broker::{FetchedRecords, ReplicaListOffsets, ReplicationEffect};
use kafka_coordination::fetch::{AnsweredTopic, FetchParams, ResponseHead};
use kafka_coordination::partition::{FetchedPartition, PartitionError};
use kafka_coordination::{ErrorCode, OffsetAndEpoch};

const BACKOFF_MS: i64 = 1_000;

/// An empty follower whose start is not validated, one with records, and one whose last record no
/// leader has confirmed.
const FOLLOWERS: [fn() -> Follower; 3] = [
    || empty_follower(&[2], &[]),
    with_two_records,
    || {
        let mut follower = with_two_records();
        follower.broker.apply(&[partition_change(Some(2), &[1, 2])]);
        follower
    },
];

fn with_two_records() -> Follower {
    let mut follower = Follower::new(9);
    follower.fetch(1, None, &[batch(0, false), batch(1, true)].concat());
    follower
}

fn errors() -> impl Iterator<Item = ErrorCode> {
    ErrorCode::all().filter(|error| !error.is_none())
}

/// Responses that would append a record, move both offsets, or truncate the log if they had no error.
fn responses(follower: &Follower, error: ErrorCode) -> [(FetchedPartition, Vec<u8>); 3] {
    let (end, _) = follower.offsets();
    let response =
        FetchedPartition { error, high_watermark: end, log_start_offset: 0, diverging_epoch: None };
    [
        (response, batch(end.try_into().unwrap(), false)),
        (FetchedPartition { log_start_offset: end, ..response }, Vec::new()),
        (
            FetchedPartition { diverging_epoch: Some(OffsetAndEpoch::new(1, 0)), ..response },
            Vec::new(),
        ),
    ]
}

/// The log's offsets, the number of stored batches, and whether the producer is known.
fn state(follower: &Follower) -> (i64, (i64, i64), usize, bool) {
    let log = &follower.broker.logs[0];
    let has_producer = log.producers().producer(7).is_some();
    (log.start_offset(), follower.offsets(), follower.storage.batches.len(), has_producer)
}

/// The next requests to a leader whose epoch starts at offset 2, and the state after each.
fn continuation(follower: &mut Follower) -> Vec<impl PartialEq + std::fmt::Debug + use<>> {
    let leader = leader(2, &[(1, 2)]);
    follower.now = follower.now.saturating_add(BACKOFF_MS);
    let mut steps = Vec::new();
    for _ in 0..3 {
        let mut request = None;
        let respond = |params: FetchParams| {
            request = Some(params);
            let result = leader.validate_fetch(params.fetch_offset, params.last_fetched_epoch);
            FetchedPartition {
                error: result.map_or_else(PartitionError::code, |_| ErrorCode::None),
                high_watermark: 2,
                log_start_offset: leader.start_offset(),
                diverging_epoch: result.ok().flatten(),
            }
        };
        // Without a session, each request has the partition.
        let replication = &mut follower.broker.replication;
        if let Some((fetch, _)) = replication.begin_fetch(2, follower.now) {
            replication.fail_fetch(fetch, follower.now);
            follower.now = follower.now.saturating_add(BACKOFF_MS);
        }
        follower.fetch_with(respond, &[]);
        steps.push((request, state(follower)));
    }
    steps
}

fn list_offsets_request(follower: &mut Follower) -> Option<ReplicaListOffsets> {
    follower.broker.effects().find_map(|effect| match effect {
        ReplicationEffect::ListOffsets(request) => Some(request),
        _ => None,
    })
}

fn fetches_again(follower: &mut Follower) -> bool {
    follower.broker.replication.begin_fetch(2, follower.now.saturating_add(BACKOFF_MS)).is_some()
}

#[test]
fn after_an_error_of_its_partition_a_follower_goes_on_as_if_it_had_not_fetched() {
    for new_follower in FOLLOWERS {
        let (before, expected) = (state(&new_follower()), continuation(&mut new_follower()));
        for (response, records) in errors().flat_map(|error| responses(&new_follower(), error)) {
            let mut follower = new_follower();
            follower.fetch_with(|_| response, &records).unwrap();
            assert_eq!(state(&follower), before, "{response:?}");
            let is_out_of_range = response.error == ErrorCode::OffsetOutOfRange;
            assert_eq!(list_offsets_request(&mut follower).is_some(), is_out_of_range);
            if is_out_of_range || response.error == ErrorCode::FencedLeaderEpoch {
                assert!(!fetches_again(&mut follower), "{response:?}");
            } else {
                assert_eq!(follower.fetch(0, None, &[]), None, "no backoff: {response:?}");
                assert_eq!(continuation(&mut follower), expected, "{response:?}");
            }
        }
    }
}

#[test]
fn after_a_top_level_error_a_follower_goes_on_as_if_it_had_not_fetched() {
    for new_follower in FOLLOWERS {
        let expected = continuation(&mut new_follower());
        for error in errors() {
            let mut follower = new_follower();
            let responses = responses(&follower, ErrorCode::None);
            let (replication, log) =
                (&mut follower.broker.replication, &mut follower.broker.logs[0]);
            let (mut fetch, _) = replication.begin_fetch(2, follower.now).unwrap();
            let head = ResponseHead { version: 18, error, session_id: 5, throttle_time_ms: 0 };
            let topic = AnsweredTopic { id: TOPIC, name: "", partitions: [0] };
            assert!(!replication.handle_fetch_response(&mut fetch, head, [topic]), "{error}");
            for (response, records) in responses {
                let records = FetchedRecords::new(response, &records);
                assert!(replication.handle_fetched(&fetch, log, &records, follower.now).is_none());
            }
            replication.finish_fetch(fetch, follower.now);
            assert_eq!(continuation(&mut follower), expected, "{error}");
        }
    }
}

#[test]
fn no_error_of_list_offsets_changes_the_log() {
    for (error, is_earliest) in errors().flat_map(|error| [(error, false), (error, true)]) {
        let mut follower = with_two_records();
        let (before, now) = (state(&follower), follower.now);
        let [(response, _), ..] = responses(&follower, ErrorCode::OffsetOutOfRange);
        follower.fetch_with(|_| response, &[]).unwrap();
        for result in is_earliest.then_some(Ok(6)).into_iter().chain([Err(error)]) {
            let request = list_offsets_request(&mut follower).unwrap();
            let replication = &mut follower.broker.replication;
            assert!(replication.handle_list_offsets_response(request, result, now).is_none());
        }
        assert_eq!(state(&follower), before, "{error}");
        assert_eq!(follower.fetch(0, None, &[]), None, "no backoff: {error}");
        assert_eq!(fetches_again(&mut follower), error != ErrorCode::FencedLeaderEpoch, "{error}");
    }
}
