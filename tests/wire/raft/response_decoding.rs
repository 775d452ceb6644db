//! Decoding of Kafka's responses at every version.

use super::kafka::{self, HexByVersion};
use super::{from_hex, header_prefix, listener, response_with};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::{ControlRecord, LeaderChange, OffsetAndEpoch};
use kafka_coordination::kraft::message::{
    Answer, BatchContent, FetchedRecords, FetchedSnapshot, LogBatch, Response,
};
use kafka_coordination::kraft::voters::{Endpoint, Endpoints, KRaftVersion};
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::kraft::{decode_answer, log_batches};

/// The first version of `Fetch` whose response has endpoints.
const FIRST_FETCH_WITH_ENDPOINTS: i16 = 17;

fn assert_decodes(api_key: i16, responses: HexByVersion, expected: impl Fn(i16) -> Response) {
    for (version, hex) in responses {
        let request_prefix = header_prefix(api_key, *version);
        let decoded = decode_answer(request_prefix, from_hex(hex), &listener());
        assert_eq!(decoded, Ok(expected(*version)), "api {api_key}, version {version}");
    }
}

#[test]
fn vote_responses_are_decoded() {
    assert_decodes(52, kafka::VOTE_GRANTED, |_| {
        Response::Vote(response_with(ErrorCode::None, None, true, false))
    });
    assert_decodes(52, kafka::VOTE_FENCED, |version| {
        Response::Vote(response_with(ErrorCode::FencedLeaderEpoch, Some(3), false, version >= 1))
    });
    assert_decodes(52, kafka::VOTE_OTHER_CLUSTER, |_| {
        Response::Vote(Answer::failed(ErrorCode::InconsistentClusterId))
    });
}

#[test]
fn begin_and_end_quorum_epoch_responses_are_decoded() {
    assert_decodes(53, kafka::BEGIN_QUORUM_EPOCH_RESPONSE, |version| {
        let response = response_with(ErrorCode::InvalidVoterKey, Some(3), (), version >= 1);
        Response::BeginQuorumEpoch(response)
    });
    assert_decodes(53, kafka::BEGIN_QUORUM_EPOCH_INVALID, |_| {
        Response::BeginQuorumEpoch(Answer::failed(ErrorCode::InvalidRequest))
    });
    assert_decodes(54, kafka::END_QUORUM_EPOCH_RESPONSE, |version| {
        Response::EndQuorumEpoch(response_with(ErrorCode::None, Some(3), (), version >= 1))
    });
    assert_decodes(54, kafka::END_QUORUM_EPOCH_INVALID, |_| {
        Response::EndQuorumEpoch(Answer::failed(ErrorCode::InvalidRequest))
    });
}

fn empty_fetch_result() -> FetchedRecords<Vec<LogBatch>> {
    FetchedRecords {
        high_watermark: Some(9),
        log_start_offset: 3,
        diverging: None,
        snapshot: None,
        records: Vec::new(),
    }
}

#[test]
fn fetch_responses_are_decoded() {
    let fetch_response = |version, body| {
        Response::Fetch(response_with(
            ErrorCode::None,
            Some(3),
            body,
            version >= FIRST_FETCH_WITH_ENDPOINTS,
        ))
    };
    assert_decodes(1, kafka::FETCH_RESPONSE_EMPTY, |version| {
        fetch_response(version, empty_fetch_result())
    });
    assert_decodes(1, kafka::FETCH_DIVERGING, |version| {
        let diverging = Some(OffsetAndEpoch::new(6, 2));
        fetch_response(version, FetchedRecords { diverging, ..empty_fetch_result() })
    });
    assert_decodes(1, kafka::FETCH_SNAPSHOT_ID, |version| {
        let snapshot = Some(OffsetAndEpoch::new(100, 4));
        fetch_response(version, FetchedRecords { snapshot, ..empty_fetch_result() })
    });
    assert_decodes(1, kafka::FETCH_FENCED, |_| {
        let body = FetchedRecords { high_watermark: None, ..empty_fetch_result() };
        Response::Fetch(response_with(ErrorCode::FencedLeaderEpoch, Some(3), body, true))
    });
    assert_decodes(1, kafka::FETCH_RESPONSE, |version| {
        fetch_response(version, FetchedRecords { records: batches(), ..empty_fetch_result() })
    });
}

/// The complete batches in Kafka's response, which ends with a partial batch.
fn batches() -> Vec<LogBatch> {
    let batch = |base_offset, last_offset, hex, control| LogBatch {
        base_offset,
        last_offset,
        epoch: 5,
        content: BatchContent::Encoded { bytes: from_hex(hex), control },
    };
    let change = LeaderChange { leader_id: 3, voters: vec![1, 3], granting_voters: vec![3] };
    let control =
        vec![ControlRecord::LeaderChange(change), ControlRecord::KRaftVersion(KRaftVersion::V1)];
    vec![
        batch(10, 11, kafka::DATA_BATCH, None),
        batch(12, 13, kafka::GZIP_BATCH, None),
        batch(14, 15, kafka::CONTROL_BATCH, Some(control)),
    ]
}

#[test]
fn decoded_batches_share_the_response_buffer() {
    let records = from_hex(kafka::DATA_BATCH);
    let [LogBatch { content: BatchContent::Encoded { bytes, .. }, .. }] =
        &log_batches(&records).unwrap()[..]
    else {
        panic!("one batch")
    };
    assert_eq!(bytes.as_ptr(), records.as_ptr());
}

#[test]
fn a_batch_with_a_wrong_checksum_fails_the_response() {
    let (version, hex) = kafka::FETCH_RESPONSE[0];
    let mut corrupted = from_hex(hex).to_vec();
    let value = corrupted.windows(5).position(|bytes| bytes == b"value").unwrap();
    corrupted[value] ^= 1;
    let failed = decode_answer(header_prefix(1, version), corrupted.into(), &listener());
    let Err(WireError::Batch(error)) = failed else { panic!("{failed:?}") };
    assert!(error.is_corrupt());
}

#[test]
fn fetch_snapshot_responses_are_decoded() {
    let chunk = |size, position, bytes| FetchedSnapshot {
        snapshot: if size > 0 { OffsetAndEpoch::new(100, 4) } else { OffsetAndEpoch::new(0, 0) },
        size,
        position,
        bytes: Bytes::from_static(bytes),
    };
    assert_decodes(59, kafka::SNAPSHOT_CHUNK, |version| {
        let chunk = chunk(80, 77, &[1, 2, 3]);
        Response::FetchSnapshot(response_with(ErrorCode::None, Some(3), chunk, version >= 1))
    });
    assert_decodes(59, kafka::SNAPSHOT_NOT_FOUND, |version| {
        let chunk = chunk(0, 0, &[]);
        Response::FetchSnapshot(response_with(
            ErrorCode::SnapshotNotFound,
            Some(3),
            chunk,
            version >= 1,
        ))
    });
    assert_decodes(59, kafka::SNAPSHOT_INVALID, |_| {
        Response::FetchSnapshot(Answer::failed(ErrorCode::InvalidRequest))
    });
    // The response for a partition that was not requested is ignored.
    assert_decodes(59, kafka::SNAPSHOT_UNKNOWN_PARTITION, |_| {
        Response::FetchSnapshot(Answer::failed(ErrorCode::None))
    });
}

#[test]
fn voter_change_responses_are_decoded() {
    assert_decodes(80, kafka::ADD_VOTER_RESPONSE, |_| Response::VoterChange(ErrorCode::None));
    assert_decodes(80, kafka::ADD_VOTER_DUPLICATE, |_| {
        Response::VoterChange(ErrorCode::DuplicateVoter)
    });
    assert_decodes(81, kafka::REMOVE_VOTER_RESPONSE, |_| Response::VoterChange(ErrorCode::None));
    assert_decodes(82, kafka::UPDATE_VOTER_RESPONSE, |_| Response::UpdateVoter {
        error: ErrorCode::NotLeaderOrFollower,
        leader_id: Some(3),
        epoch: 5,
        leader_endpoints: Endpoints::new([Endpoint::new("CONTROLLER", "c", u16::MAX)]),
    });
}

#[test]
fn a_response_with_another_correlation_id_is_rejected() {
    let (version, hex) = kafka::VOTE_GRANTED[0];
    let mut response = from_hex(hex).to_vec();
    response[3] = 8;
    let rejected = decode_answer(header_prefix(52, version), response.into(), &listener());
    assert_eq!(rejected, Err(WireError::Correlation { expected: 7, received: 8 }));
}

#[test]
fn an_undefined_error_code_becomes_unknown_server_error() {
    let (version, hex) = kafka::VOTE_OTHER_CLUSTER[0];
    let mut response = from_hex(hex).to_vec();
    response[5..7].copy_from_slice(&[0x70, 0]);
    let decoded = decode_answer(header_prefix(52, version), response.into(), &listener());
    assert_eq!(decoded, Ok(Response::Vote(Answer::failed(ErrorCode::UnknownServerError))));
}
