//! The effect of each response on the session, as in the table in the fetcher's docs.

use crate::fetcher::fixture::{
    PartitionKey, TOPIC_ID_A, TOPIC_ID_B, at_offset, build_request, handle_with_header, key,
    metadata,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{
    FetchMetadata, FetcherSession, LeakedSession, Mismatch, ResponseHead, ResponseVerdict,
};

/// A response of version 13 without error.
const HEADER: ResponseHead =
    ResponseHead { version: 13, error: ErrorCode::None, session_id: 5, throttle_time_ms: 0 };

/// A fetcher with a request for foo-0 and foo-1 in flight, incremental or full.
fn session_with_request_in_flight(is_incremental: bool) -> (FetcherSession, [PartitionKey; 2]) {
    let session_keys = [key(TOPIC_ID_A, "foo", 0), key(TOPIC_ID_A, "foo", 1)];
    let requested_partitions =
        [(TOPIC_ID_A, "foo", 0, at_offset(0)), (TOPIC_ID_A, "foo", 1, at_offset(0))];
    let mut session = FetcherSession::new(7);
    let _ = build_request(&mut session, &requested_partitions);
    if is_incremental {
        assert_eq!(
            handle_with_header(&mut session, HEADER, &session_keys),
            ResponseVerdict::Opened
        );
        let _ = build_request(&mut session, &requested_partitions);
    }
    (session, session_keys)
}

#[test]
fn each_response_determines_the_outcome_and_the_next_fetch_metadata() {
    let failed = |error| ResponseHead { error, session_id: 0, ..HEADER };
    let (not_found, stale) =
        (ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch);
    let without_session = ResponseHead { session_id: 0, ..HEADER };
    let throttled = ResponseHead { throttle_time_ms: 9, ..without_session };
    // Whether the request was incremental, the response header, its partition count, the expected
    // outcome, and the metadata of the next request.
    for (is_incremental, header, partition_count, verdict, next) in [
        (false, failed(not_found), 0, ResponseVerdict::Failed(not_found), FetchMetadata::INITIAL),
        (true, failed(not_found), 0, ResponseVerdict::Failed(not_found), FetchMetadata::INITIAL),
        (true, failed(stale), 0, ResponseVerdict::Failed(stale), metadata(5, 0)),
        (false, throttled, 0, ResponseVerdict::Throttled, FetchMetadata::INITIAL),
        (false, without_session, 2, ResponseVerdict::Sessionless, FetchMetadata::INITIAL),
        (false, HEADER, 2, ResponseVerdict::Opened, metadata(5, 1)),
        (true, without_session, 1, ResponseVerdict::Closed, FetchMetadata::INITIAL),
        (true, HEADER, 1, ResponseVerdict::Continued, metadata(5, 2)),
        (true, HEADER, 0, ResponseVerdict::Continued, metadata(5, 2)),
    ] {
        let (mut session, session_keys) = session_with_request_in_flight(is_incremental);
        assert_eq!(
            handle_with_header(&mut session, header, &session_keys[..partition_count]),
            verdict
        );
        assert_eq!(session.next_metadata(), next, "{verdict:?}");
        let is_unusable =
            matches!(verdict, ResponseVerdict::Failed(_) | ResponseVerdict::Throttled);
        assert_eq!(verdict.is_processable(), !is_unusable);
    }
}

#[test]
fn a_mismatched_response_is_reported_with_its_differences() {
    let mismatch_counts = |is_incremental, header, partitions: &[PartitionKey]| {
        let (mut session, _) = session_with_request_in_flight(is_incremental);
        let verdict = handle_with_header(&mut session, header, partitions);
        let ResponseVerdict::Invalid(Mismatch {
            missing_partitions,
            extra_partitions,
            extra_topic_ids,
            ..
        }) = verdict
        else {
            panic!("{verdict:?}")
        };
        assert!(!verdict.is_processable());
        assert_eq!(session.next_metadata(), metadata(5, 0));
        (missing_partitions, extra_partitions, extra_topic_ids)
    };
    let by_name = ResponseHead { version: 12, ..HEADER };
    let (foo_0, foo_9, bar) =
        (key(TOPIC_ID_A, "foo", 0), key(TOPIC_ID_A, "foo", 9), key(TOPIC_ID_B, "bar", 0));
    assert_eq!(mismatch_counts(false, HEADER, std::slice::from_ref(&foo_0)), (1, 0, 0));
    assert_eq!(mismatch_counts(false, HEADER, &[foo_9.clone(), bar.clone()]), (2, 1, 1));
    assert_eq!(mismatch_counts(false, by_name, &[foo_0, foo_9.clone(), bar.clone()]), (1, 2, 0));
    assert_eq!(mismatch_counts(true, HEADER, &[foo_9]), (0, 1, 0));
    assert_eq!(mismatch_counts(true, HEADER, &[bar]), (0, 0, 1));
}

#[test]
fn a_session_opened_by_a_mismatched_response_is_closed() {
    let (mut session, _) = session_with_request_in_flight(false);
    let verdict = handle_with_header(&mut session, HEADER, &[]);
    assert!(matches!(verdict, ResponseVerdict::Invalid(_)), "{verdict:?}");
    assert_eq!(session.next_metadata(), metadata(5, 0));
}

#[test]
fn a_session_opened_by_a_mismatched_response_is_left_open_if_configured() {
    let (session, _) = session_with_request_in_flight(false);
    let mut session = session.with_leaked_session(LeakedSession::Leave);
    let verdict = handle_with_header(&mut session, HEADER, &[]);
    assert!(matches!(verdict, ResponseVerdict::Invalid(_)), "{verdict:?}");
    assert_eq!(session.next_metadata(), FetchMetadata::INITIAL);
}

#[test]
fn stats_count_each_kind_of_response() {
    let (mut session, session_keys) = session_with_request_in_flight(true);
    let without_session = ResponseHead { session_id: 0, ..HEADER };
    let throttled = ResponseHead { throttle_time_ms: 9, ..without_session };
    let evicted = ResponseHead { error: ErrorCode::FetchSessionIdNotFound, ..without_session };
    // Each row is a response, its partition count, and how often it is received.
    let responses = [
        (HEADER, 1, 2),
        (evicted, 0, 3),
        (throttled, 0, 4),
        (without_session, 2, 5),
        (HEADER, 1, 6),
    ];
    for (header, partition_count, times) in responses {
        for _ in 0..times {
            let _ = build_request(
                &mut session,
                &[(TOPIC_ID_A, "foo", 0, at_offset(0)), (TOPIC_ID_A, "foo", 1, at_offset(0))],
            );
            let _ = handle_with_header(&mut session, header, &session_keys[..partition_count]);
        }
    }
    session.handle_error();

    let stats = session.stats();
    assert_eq!((stats.partitions, stats.sessions_opened, stats.failed_requests), (2, 1, 1));
    assert_eq!((stats.incremental_responses, stats.error_responses), (2, 3));
    assert_eq!((stats.throttled_responses, stats.sessionless_responses), (4, 5));
    assert_eq!(stats.invalid_responses, 6);
}

#[test]
fn a_mismatch_is_displayed_with_its_counts() {
    let mut mismatch = Mismatch::default();
    mismatch.missing_partitions = 1;
    mismatch.extra_partitions = 2;
    mismatch.extra_topic_ids = 3;
    let expected = "1 partitions missing, 2 partitions and 3 topic ids not asked for";
    assert_eq!(mismatch.to_string(), expected);
}

#[cfg(feature = "std")]
#[test]
fn only_a_response_that_is_not_processed_is_logged() {
    let (mut session, _) = session_with_request_in_flight(true);
    let evicted = ResponseHead { error: ErrorCode::FetchSessionIdNotFound, ..HEADER };
    let logged = crate::events::events(|| {
        for header in [HEADER, evicted] {
            let _ = handle_with_header(&mut session, header, &[]);
        }
    });
    let expected = "DEBUG fetch response is not processed session_id=5 epoch=2 \
                    verdict=Failed(FetchSessionIdNotFound)";
    assert_eq!(logged, [expected]);
}

#[test]
fn after_any_error_no_partition_is_processed_and_the_next_fetch_is_full() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        for is_incremental in [false, true] {
            let (mut session, keys) = session_with_request_in_flight(is_incremental);
            let verdict = handle_with_header(&mut session, ResponseHead { error, ..HEADER }, &keys);
            assert_eq!(
                (verdict, verdict.is_processable()),
                (ResponseVerdict::Failed(error), false)
            );
            // The full fetch closes the session, unless the broker has lost it.
            let is_closed = is_incremental && error != ErrorCode::FetchSessionIdNotFound;
            assert_eq!(
                session.next_metadata(),
                metadata(if is_closed { 5 } else { 0 }, 0),
                "{error}"
            );
        }
    }
}
