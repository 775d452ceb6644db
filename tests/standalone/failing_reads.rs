//! Reads that fail: how often they are repeated, and what consumers see of them.

use crate::client::{
    FETCH, LIST_OFFSETS, batch, committed_records, error, fetch, fetched, list_offsets,
};
use crate::host::{Host, config};
use kafka_coordination::wire::kafka_protocol::messages::{
    FetchRequest, FetchResponse, RequestKind,
};
use kafka_coordination::wire::kafka_protocol::protocol::Request;
use kafka_coordination::wire::standalone::StorageRequest;
use kafka_coordination::{Clock as _, ErrorCode};

const OBJECTS: usize = 300;
const STEP_MS: i64 = 10;

const fn is_read(request: &StorageRequest) -> bool {
    matches!(request, StorageRequest::ReadRange { .. })
}

/// Each record of partition 0 has an object of its own. Reads wait in `held`.
fn cold_topic() -> Host {
    let mut host = Host::with_orders(config());
    for offset in 0..OBJECTS {
        host.produce("orders", 0, batch(&[&offset.to_string()])).unwrap();
    }
    host.requests.clear();
    host.holds = is_read;
    host
}

fn read_count(host: &Host) -> usize {
    host.requests.iter().filter(|it| is_read(it)).count()
}

fn now_ms(host: &Host) -> i64 {
    host.clock.monotonic().as_millis()
}

fn call(host: &mut Host, request: FetchRequest, failure_end_ms: i64) -> FetchResponse {
    call_with(host, FETCH, request, failure_end_ms)
}

/// All reads that are held before `failure_end_ms` fail. It takes at least one step.
fn call_with<R: Request + Into<RequestKind>>(
    host: &mut Host,
    version: i16,
    request: R,
    failure_end_ms: i64,
) -> R::Response {
    let client = host.connect();
    let pending = host.send(client, version, request);
    loop {
        if now_ms(host) < failure_end_ms {
            host.fail_held().unwrap();
        } else {
            host.release();
        }
        host.advance(STEP_MS);
        if host.has_response(client) {
            let response = host.response(pending);
            host.disconnect(client);
            return response;
        }
    }
}

#[test]
fn a_short_failure_reaches_no_consumer_and_causes_few_reads() {
    const FAILURE_MS: i64 = 5_000;
    for max_wait_ms in [0, 500, 60_000] {
        let mut host = cold_topic();
        let mut values = Vec::new();
        while values.len() < OBJECTS {
            let request = fetch("orders", &[(0, values.len().try_into().unwrap())]);
            let response = call(&mut host, request.with_max_wait_ms(max_wait_ms), FAILURE_MS);
            values.extend(fetched(&response).unwrap());
            assert!(now_ms(&host) < 2 * FAILURE_MS, "the consumer does not go on");
        }
        assert_eq!(values, (0..OBJECTS).map(|it| it.to_string()).collect::<Vec<_>>());
        // The first fetch tries each of its ranges three times.
        assert!(read_count(&host) < 3 * 256 + 30 + OBJECTS, "{}", read_count(&host));
        assert_eq!(host.broker.stats().response_bytes, 0);
    }
}

#[test]
fn a_failure_is_reported_once_it_has_lasted_for_half_a_minute() {
    let mut host = cold_topic();
    let request = fetch("orders", &[(0, 0)]).with_max_wait_ms(500);
    while fetched(&call(&mut host, request.clone(), i64::MAX)) == Ok(Vec::new()) {
        assert!(now_ms(&host) < 40_000);
    }
    assert!(now_ms(&host) >= 30_000);
    let response = call(&mut host, request.clone(), i64::MAX);
    assert_eq!(fetched(&response), Err(ErrorCode::KafkaStorageError));
    // A much later failure counts anew.
    host.advance(3_600_000);
    assert_eq!(fetched(&call(&mut host, request, i64::MAX)), Ok(Vec::new()));
}

#[test]
fn two_short_failures_with_a_pause_between_them_reach_no_consumer() {
    let mut host = cold_topic();
    for _ in 0..2 {
        let request = fetch("orders", &[(0, 0)]).with_max_wait_ms(500);
        assert_eq!(fetched(&call(&mut host, request, i64::MAX)), Ok(Vec::new()));
        host.advance(35_000);
    }
}

#[test]
fn a_failure_is_reported_even_if_each_read_fails_only_after_a_timeout() {
    const TIMEOUT_MS: i64 = 10_000;
    let mut host = cold_topic();
    let client = host.connect();
    loop {
        let request = fetch("orders", &[(0, i64::try_from(OBJECTS).unwrap() - 1)]);
        let pending = host.send(client, FETCH, request.with_max_wait_ms(500));
        while !host.has_response(client) {
            assert!(now_ms(&host) < 20 * TIMEOUT_MS, "the failure is not reported");
            if !host.held.is_empty() {
                host.advance(TIMEOUT_MS);
                host.fail_held().unwrap();
            }
            host.advance(STEP_MS);
        }
        let values = fetched(&host.response(pending));
        if values != Ok(Vec::new()) {
            return assert_eq!(values, Err(ErrorCode::KafkaStorageError));
        }
    }
}

#[test]
fn a_missing_object_is_reported_at_once_and_is_seldom_read_again() {
    let mut host = cold_topic();
    host.release();
    let name = host.store.keys().filter(|it| it.starts_with("journal/")).nth_back(OBJECTS - 1);
    let (name, object) = host.store.remove_entry(&name.unwrap().clone()).unwrap();
    for _ in 0..500 {
        assert_eq!(host.fetch("orders", 0, 0), Err(ErrorCode::KafkaStorageError));
        host.advance(STEP_MS);
    }
    assert!(read_count(&host) < 256 + 10, "{}", read_count(&host));
    assert_eq!(host.fetch("orders", 0, 200).unwrap().len(), OBJECTS - 200);
    host.store.insert(name, object);
    host.advance(5_000);
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["0"]);
}

/// The reads of a fetch from this offset fail, and its pause passes.
fn fail_once(host: &mut Host, offset: i64) {
    host.holds = is_read;
    let response = call(host, fetch("orders", &[(0, offset)]), i64::MAX);
    assert_eq!(fetched(&response), Ok(Vec::new()));
    host.release();
    host.advance(1_000);
}

/// How many records each of some fetches gets, which go on from this offset.
fn fetch_sizes<const COUNT: usize>(host: &mut Host, mut offset: i64) -> [usize; COUNT] {
    [(); COUNT].map(|()| {
        let size = host.fetch("orders", 0, offset).unwrap().len();
        offset += i64::try_from(size).unwrap();
        size
    })
}

#[test]
fn after_each_failure_a_fetch_reads_one_object_and_each_further_one_twice_as_many() {
    let mut host = cold_topic();
    fail_once(&mut host, 0);
    assert_eq!(fetch_sizes(&mut host, 0), [1, 2, 4]);
    fail_once(&mut host, 7);
    assert_eq!(fetch_sizes(&mut host, 7), [1, 2, 4, 8, 16, 32, 64, 128]);
}

#[test]
fn a_failure_that_was_minutes_ago_limits_no_fetch() {
    let mut host = cold_topic();
    fail_once(&mut host, 200);
    host.advance(120_000);
    assert_eq!(fetch_sizes(&mut host, 200), [OBJECTS - 200]);
}

#[test]
fn a_failing_partition_holds_up_no_other_and_stays_in_its_session() {
    let mut host = cold_topic();
    host.produce("orders", 1, batch(&["other"])).unwrap();
    let request = fetch("orders", &[(0, 0)]).with_session_epoch(0);
    let session_id = call(&mut host, request, i64::MAX).session_id;
    let next = |epoch, offsets: &[(i32, i64)]| {
        let request = fetch("orders", offsets).with_max_wait_ms(60_000);
        request.with_session_id(session_id).with_session_epoch(epoch)
    };

    let client = host.connect();
    let pending = host.send(client, FETCH, next(1, &[(1, 0)]));
    assert_eq!(host.held.len(), 1, "only the other partition is read");
    host.release();
    let partitions = &host.response(pending).responses[0].partitions;
    assert!(partitions.iter().all(|it| error(it.error_code) == ErrorCode::None));
    assert_eq!(committed_records(partitions.last().unwrap()), [(0, "other".into())]);

    let response = call(&mut host, next(2, &[(1, 1)]), 0);
    assert_eq!(fetched(&response).unwrap(), ["0"]);
    assert!(now_ms(&host) < 1_000);
}

/// The error and the offset of a lookup by time. All reads that are held before `failure_end_ms` fail.
fn look_up(host: &mut Host, failure_end_ms: i64) -> (ErrorCode, i64) {
    let response = call_with(host, LIST_OFFSETS, list_offsets("orders", 0, 0), failure_end_ms);
    let found = &response.topics[0].partitions[0];
    (error(found.error_code), found.offset)
}

#[test]
fn a_lookup_by_time_outlasts_a_short_failure_with_few_reads() {
    let mut host = cold_topic();
    assert_eq!(look_up(&mut host, 5_000), (ErrorCode::None, 0));
    assert!(now_ms(&host) < 10_000);
    assert!(read_count(&host) < 30, "{}", read_count(&host));
    assert_eq!(host.broker.stats().response_bytes, 0);
}

#[test]
fn a_lookup_by_time_reports_a_long_failure_and_its_repeats_read_nothing() {
    let mut host = cold_topic();
    assert_eq!(look_up(&mut host, i64::MAX).0, ErrorCode::KafkaStorageError);
    assert!((30_000..40_000).contains(&now_ms(&host)));
    host.requests.clear();
    assert_eq!(look_up(&mut host, i64::MAX).0, ErrorCode::KafkaStorageError);
    assert_eq!(read_count(&host), 0);
    host.advance(5_000);
    assert_eq!(look_up(&mut host, 0), (ErrorCode::None, 0));
    // The next failure counts anew.
    host.holds = is_read;
    let failure_end_ms = now_ms(&host) + 1_000;
    assert_eq!(look_up(&mut host, failure_end_ms), (ErrorCode::None, 0));
}
