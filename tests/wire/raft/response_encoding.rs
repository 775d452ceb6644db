//! Encoding of responses at every version, compared with Kafka's bytes.

use super::kafka::{self, HexByVersion};
use super::{from_hex, header_prefix, response_with};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{Answer, FetchedRecords, FetchedSnapshot};
use kafka_coordination::kraft::{ChangeError, ReadRecords, ReadSnapshot, Reply};
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::kraft::{Received, ReplyTo, served_versions};

const FETCH: i16 = 1;
const VOTE: i16 = 52;
const BEGIN_QUORUM_EPOCH: i16 = 53;
const END_QUORUM_EPOCH: i16 = 54;
const FETCH_SNAPSHOT: i16 = 59;
const ADD_VOTER: i16 = 80;
const REMOVE_VOTER: i16 = 81;

/// The first version of `Fetch` whose response has endpoints.
const FIRST_FETCH_WITH_ENDPOINTS: i16 = 17;

fn assert_encodes(
    api_key: i16,
    expected: HexByVersion,
    payload: &Bytes,
    reply: impl Fn(i16) -> Reply,
) {
    for (version, expected) in expected {
        let reply_to = ReplyTo::new(header_prefix(api_key, *version));
        let encoded = reply_to.encode_reply(&reply(*version), payload.clone()).unwrap();
        assert_eq!(encoded, from_hex(expected), "api {api_key}, version {version}");
    }
}

fn assert_error_encodes(api_key: i16, expected: HexByVersion, error: ErrorCode) {
    for (version, expected) in expected {
        let encoded = ReplyTo::new(header_prefix(api_key, *version)).encode_error(error).unwrap();
        assert_eq!(encoded, from_hex(expected), "api {api_key}, version {version}");
    }
}

#[test]
fn votes_are_granted_rejected_or_fail_at_the_top_level() {
    let no_payload = Bytes::new();
    assert_encodes(VOTE, kafka::VOTE_GRANTED, &no_payload, |_| {
        Reply::Vote(response_with(ErrorCode::None, None, true, true))
    });
    // Versions without an endpoints field omit the endpoints.
    assert_encodes(VOTE, kafka::VOTE_FENCED, &no_payload, |_| {
        Reply::Vote(response_with(ErrorCode::FencedLeaderEpoch, Some(3), false, true))
    });
    assert_encodes(VOTE, kafka::VOTE_OTHER_CLUSTER, &no_payload, |_| {
        Reply::Vote(Answer::failed(ErrorCode::InconsistentClusterId))
    });
    assert_error_encodes(VOTE, kafka::VOTE_OTHER_CLUSTER, ErrorCode::InconsistentClusterId);
}

#[test]
fn quorum_epoch_responses_have_a_partition_or_a_top_level_error() {
    let no_payload = Bytes::new();
    assert_encodes(BEGIN_QUORUM_EPOCH, kafka::BEGIN_QUORUM_EPOCH_RESPONSE, &no_payload, |_| {
        Reply::BeginQuorumEpoch(response_with(ErrorCode::InvalidVoterKey, Some(3), (), true))
    });
    assert_encodes(END_QUORUM_EPOCH, kafka::END_QUORUM_EPOCH_RESPONSE, &no_payload, |_| {
        Reply::EndQuorumEpoch(response_with(ErrorCode::None, Some(3), (), true))
    });
    assert_error_encodes(
        BEGIN_QUORUM_EPOCH,
        kafka::BEGIN_QUORUM_EPOCH_INVALID,
        ErrorCode::InvalidRequest,
    );
    assert_error_encodes(
        END_QUORUM_EPOCH,
        kafka::END_QUORUM_EPOCH_INVALID,
        ErrorCode::InvalidRequest,
    );
}

fn empty_fetch_result() -> FetchedRecords<Option<ReadRecords>> {
    FetchedRecords {
        high_watermark: Some(9),
        log_start_offset: 3,
        diverging: None,
        snapshot: None,
        records: None,
    }
}

fn fetch_reply(version: i16, body: FetchedRecords<Option<ReadRecords>>) -> Reply {
    Reply::Fetch(response_with(
        ErrorCode::None,
        Some(3),
        body,
        version >= FIRST_FETCH_WITH_ENDPOINTS,
    ))
}

#[test]
fn fetch_responses_have_the_fields_of_their_version() {
    let no_payload = Bytes::new();
    assert_encodes(FETCH, kafka::FETCH_RESPONSE_EMPTY, &no_payload, |version| {
        fetch_reply(version, empty_fetch_result())
    });
    assert_encodes(FETCH, kafka::FETCH_DIVERGING, &no_payload, |version| {
        let diverging = Some(OffsetAndEpoch::new(6, 2));
        fetch_reply(version, FetchedRecords { diverging, ..empty_fetch_result() })
    });
    assert_encodes(FETCH, kafka::FETCH_SNAPSHOT_ID, &no_payload, |version| {
        let snapshot = Some(OffsetAndEpoch::new(100, 4));
        fetch_reply(version, FetchedRecords { snapshot, ..empty_fetch_result() })
    });
    assert_encodes(FETCH, kafka::FETCH_FENCED, &no_payload, |_| {
        let body = FetchedRecords { high_watermark: None, ..empty_fetch_result() };
        Reply::Fetch(response_with(ErrorCode::FencedLeaderEpoch, Some(3), body, true))
    });
    let batch = from_hex(kafka::DATA_BATCH);
    let records = [
        batch.clone(),
        from_hex(kafka::GZIP_BATCH),
        from_hex(kafka::CONTROL_BATCH),
        batch.slice(..batch.len() - 1),
    ];
    assert_encodes(FETCH, kafka::FETCH_RESPONSE, &records.concat().into(), |version| {
        fetch_reply(version, empty_fetch_result())
    });
}

#[test]
fn a_rejected_fetch_has_a_top_level_error_where_the_version_has_one() {
    assert_error_encodes(FETCH, kafka::FETCH_INVALID, ErrorCode::InvalidRequest);
}

fn chunk(position: i64) -> FetchedSnapshot<Option<ReadSnapshot>> {
    FetchedSnapshot { snapshot: OffsetAndEpoch::new(100, 4), size: 80, position, bytes: None }
}

#[test]
fn snapshot_responses_describe_the_chunk_unless_there_is_none() {
    let chunk_bytes = Bytes::from_static(&[1, 2, 3]);
    assert_encodes(FETCH_SNAPSHOT, kafka::SNAPSHOT_CHUNK, &chunk_bytes, |_| {
        Reply::FetchSnapshot(response_with(ErrorCode::None, Some(3), chunk(77), true))
    });
    assert_encodes(FETCH_SNAPSHOT, kafka::SNAPSHOT_NOT_FOUND, &Bytes::new(), |_| {
        Reply::FetchSnapshot(response_with(ErrorCode::SnapshotNotFound, Some(3), chunk(77), true))
    });
    assert_error_encodes(FETCH_SNAPSHOT, kafka::SNAPSHOT_INVALID, ErrorCode::InvalidRequest);
}

#[test]
fn fetch_snapshot_for_another_partition_gets_unknown_topic_or_partition() {
    let requests = kafka::SNAPSHOT_OTHER_PARTITION.iter();
    for ((version, request), (_, expected)) in requests.zip(kafka::SNAPSHOT_UNKNOWN_PARTITION) {
        let reply_to = Received::decode(from_hex(request)).unwrap().reply_to().clone();
        let rejected = Reply::FetchSnapshot(Answer::failed(ErrorCode::InvalidRequest));
        let encoded = reply_to.encode_reply(&rejected, Bytes::new()).unwrap();
        assert_eq!(encoded, from_hex(expected), "version {version}");
        // A wrong cluster id takes precedence over other errors.
        let rejected = Reply::FetchSnapshot(Answer::failed(ErrorCode::InconsistentClusterId));
        let encoded = reply_to.encode_reply(&rejected, Bytes::new()).unwrap();
        assert_eq!(encoded, from_hex("00000007000000000000680100"));
    }
}

#[test]
fn each_voter_change_has_the_response_of_its_api() {
    let success = |_| Reply::VoterChange { result: Ok(()), leader: None };
    assert_encodes(ADD_VOTER, kafka::ADD_VOTER_RESPONSE, &Bytes::new(), success);
    assert_encodes(REMOVE_VOTER, kafka::REMOVE_VOTER_RESPONSE, &Bytes::new(), success);

    let rejected = Reply::VoterChange { result: Err(ChangeError::NotLeader), leader: None };
    for (api_key, version) in [(80, 0), (80, 1), (81, 0), (82, 0)] {
        let reply_to = ReplyTo::new(header_prefix(api_key, version));
        let encoded = reply_to.encode_reply(&rejected, Bytes::new()).unwrap();
        // Correlation id, no tagged fields, throttle time; then the error.
        assert_eq!(encoded[9..11], [0, 6], "api {api_key}");
    }
}

#[test]
fn a_response_of_another_api_is_not_encoded() {
    let vote = Reply::Vote(Answer::failed(ErrorCode::InvalidRequest));
    let rejected =
        ReplyTo::new(header_prefix(END_QUORUM_EPOCH, 1)).encode_reply(&vote, Bytes::new());
    assert_eq!(rejected, Err(WireError::UnsupportedApi { api_key: END_QUORUM_EPOCH }));
    let rejected = ReplyTo::new(header_prefix(3, 1)).encode_error(ErrorCode::InvalidRequest);
    assert_eq!(rejected, Err(WireError::UnsupportedApi { api_key: 3 }));
    // Every API of the quorum has a top-level error.
    for (api_key, versions) in served_versions() {
        for version in versions {
            let reply_to = ReplyTo::new(header_prefix(api_key, version));
            assert!(
                reply_to.encode_error(ErrorCode::InvalidRequest).is_ok(),
                "{api_key} {version}"
            );
        }
    }
}
