//! The effect of each response on the session, as in the table in the fetcher's docs.

use crate::fetcher::fixture::{Key, X, Y, at, handle_head, key, metadata, plan};
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{
    FetchMetadata, FetcherSession, LeakedSession, Mismatch, ResponseHead, ResponseVerdict,
};

/// A response of version 13 without error.
const HEAD: ResponseHead =
    ResponseHead { version: 13, error: ErrorCode::None, session_id: 5, throttle_time_ms: 0 };

/// A fetcher with a request for foo-0 and foo-1 in flight, incremental or full.
fn in_flight(is_incremental: bool) -> (FetcherSession, [Key; 2]) {
    let all = [key(X, "foo", 0), key(X, "foo", 1)];
    let requested_partitions = [(X, "foo", 0, at(0)), (X, "foo", 1, at(0))];
    let mut session = FetcherSession::new(7);
    let _ = plan(&mut session, &requested_partitions);
    if is_incremental {
        assert_eq!(handle_head(&mut session, HEAD, &all), ResponseVerdict::Opened);
        let _ = plan(&mut session, &requested_partitions);
    }
    (session, all)
}

#[test]
fn each_response_determines_the_verdict_and_the_next_fetch_metadata() {
    let failed = |error| ResponseHead { error, session_id: 0, ..HEAD };
    let (not_found, stale) =
        (ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch);
    let without_session = ResponseHead { session_id: 0, ..HEAD };
    let throttled = ResponseHead { throttle_time_ms: 9, ..without_session };
    // Whether the request was incremental, the response, its partition count, the verdict, and the
    // metadata of the next request.
    for (is_incremental, head, partition_count, verdict, next) in [
        (false, failed(not_found), 0, ResponseVerdict::Failed(not_found), FetchMetadata::INITIAL),
        (true, failed(not_found), 0, ResponseVerdict::Failed(not_found), FetchMetadata::INITIAL),
        (true, failed(stale), 0, ResponseVerdict::Failed(stale), metadata(5, 0)),
        (false, throttled, 0, ResponseVerdict::Throttled, FetchMetadata::INITIAL),
        (false, without_session, 2, ResponseVerdict::Sessionless, FetchMetadata::INITIAL),
        (false, HEAD, 2, ResponseVerdict::Opened, metadata(5, 1)),
        (true, without_session, 1, ResponseVerdict::Closed, FetchMetadata::INITIAL),
        (true, HEAD, 1, ResponseVerdict::Continued, metadata(5, 2)),
        (true, HEAD, 0, ResponseVerdict::Continued, metadata(5, 2)),
    ] {
        let (mut session, all) = in_flight(is_incremental);
        assert_eq!(handle_head(&mut session, head, &all[..partition_count]), verdict);
        assert_eq!(session.next_metadata(), next, "{verdict:?}");
        let is_unusable =
            matches!(verdict, ResponseVerdict::Failed(_) | ResponseVerdict::Throttled);
        assert_eq!(verdict.is_processable(), !is_unusable);
    }
}

#[test]
fn a_mismatched_response_is_reported_with_its_differences() {
    let invalid = |is_incremental, head, partitions: &[Key]| {
        let (mut session, _) = in_flight(is_incremental);
        let verdict = handle_head(&mut session, head, partitions);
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
        let next = if is_incremental { metadata(5, 0) } else { FetchMetadata::INITIAL };
        assert_eq!(session.next_metadata(), next);
        (missing_partitions, extra_partitions, extra_topic_ids)
    };
    let by_name = ResponseHead { version: 12, ..HEAD };
    let (foo, other, bar) = (key(X, "foo", 0), key(X, "foo", 9), key(Y, "bar", 0));
    assert_eq!(invalid(false, HEAD, std::slice::from_ref(&foo)), (1, 0, 0));
    assert_eq!(invalid(false, HEAD, &[other.clone(), bar.clone()]), (2, 1, 1));
    assert_eq!(invalid(false, by_name, &[foo, other.clone(), bar.clone()]), (1, 2, 0));
    assert_eq!(invalid(true, HEAD, &[other]), (0, 1, 0));
    assert_eq!(invalid(true, HEAD, &[bar]), (0, 0, 1));
}

#[test]
fn a_session_opened_by_a_mismatched_response_is_closed_if_configured() {
    for (leaked_session, next) in
        [(LeakedSession::Leave, FetchMetadata::INITIAL), (LeakedSession::Close, metadata(5, 0))]
    {
        let (session, _) = in_flight(false);
        let mut session = session.with_leaked_session(leaked_session);
        let verdict = handle_head(&mut session, HEAD, &[]);
        assert!(matches!(verdict, ResponseVerdict::Invalid(_)), "{verdict:?}");
        assert_eq!(session.next_metadata(), next);
    }
}

#[test]
fn stats_count_each_kind_of_response() {
    let (mut session, all) = in_flight(true);
    let without_session = ResponseHead { session_id: 0, ..HEAD };
    let throttled = ResponseHead { throttle_time_ms: 9, ..without_session };
    let evicted = ResponseHead { error: ErrorCode::FetchSessionIdNotFound, ..without_session };
    // Each row is a response, its partition count, and how often it is received.
    let responses =
        [(HEAD, 1, 2), (evicted, 0, 3), (throttled, 0, 4), (without_session, 2, 5), (HEAD, 1, 6)];
    for (head, partition_count, times) in responses {
        for _ in 0..times {
            let _ = plan(&mut session, &[(X, "foo", 0, at(0)), (X, "foo", 1, at(0))]);
            let _ = handle_head(&mut session, head, &all[..partition_count]);
        }
    }
    session.handle_error();

    let stats = session.stats();
    assert_eq!((stats.partitions, stats.sessions_opened, stats.failed_requests), (2, 1, 1));
    assert_eq!((stats.incremental_responses, stats.error_responses), (2, 3));
    assert_eq!((stats.throttled_responses, stats.sessionless_responses), (4, 5));
    assert_eq!(stats.invalid_responses, 6);
}
