//! Messages as values: `Replica::handle_request`, `Reply::into_response`, and the batches in them.

use crate::host::{Host, config, endpoints, key, node, storage};
use crate::peers::{fetch_request, led_by};
use crate::random::ZeroRandom;
use bytes::Bytes;
use kafka_coordination::kraft::Reply;
use kafka_coordination::kraft::log::{
    BatchError, ControlRecord, LeaderChange, OffsetAndEpoch, decode_log_batches, encode_log_batch,
};
use kafka_coordination::kraft::message::{
    AddVoterRequest, Answer, BatchContent, BeginQuorumEpochRequest, EndQuorumEpochRequest,
    FetchSnapshotRequest, LogBatch, Request, Response, UpdateVoterRequest, VoteRequest,
};
use kafka_coordination::kraft::voters::SupportedVersions;
use kafka_coordination::{ErrorCode, Timestamp};

const SNAPSHOT: OffsetAndEpoch = OffsetAndEpoch::new(13, 6);

fn reply(host: &mut Host, cluster_id: &str, request: &Request) -> Reply {
    host.effects.clear();
    let (id, size) = (host.request_id(), |snapshot| (snapshot == SNAPSHOT).then_some(100));
    host.replica.handle_request(id, cluster_id, request, size, &mut ZeroRandom, host.now);
    host.execute_effects();
    host.reply().clone()
}

fn respond(host: &mut Host, cluster_id: &str, request: &Request) -> Response {
    reply(host, cluster_id, request).into_response(Bytes::new()).unwrap()
}

fn encoded(batch: &LogBatch) -> Bytes {
    let mut bytes = Vec::new();
    encode_log_batch(batch, Timestamp::from_millis(0), &mut bytes).unwrap();
    bytes.into()
}

fn data_batch() -> LogBatch {
    let content = BatchContent::Records(vec!["a".into(), "".into(), "c".into()]);
    LogBatch { base_offset: 10, last_offset: 12, epoch: 6, content }
}

fn fetch_snapshot() -> Request {
    let (replica, snapshot) = (key(2), SNAPSHOT);
    let request =
        FetchSnapshotRequest { replica, leader_epoch: 6, snapshot, position: 97, max_bytes: 50 };
    Request::FetchSnapshot(request)
}

#[test]
fn each_request_of_another_cluster_gets_the_error_in_the_response_of_its_api() {
    let error = ErrorCode::InconsistentClusterId;
    let (voter, leader_endpoints) = (key(2), endpoints(2));
    let vote = VoteRequest {
        voter: None,
        candidate: voter,
        epoch: 9,
        log_end: SNAPSHOT,
        is_pre_vote: false,
    };
    let begin = BeginQuorumEpochRequest { voter: None, leader_id: 2, epoch: 9, leader_endpoints };
    let end = EndQuorumEpochRequest {
        leader_id: 2,
        epoch: 9,
        preferred_candidates: Vec::new(),
        leader_endpoints: endpoints(2),
    };
    let add = AddVoterRequest { timeout_ms: 1_000, voter, endpoints: endpoints(2) };
    let update = UpdateVoterRequest {
        leader_epoch: 6,
        voter,
        endpoints: endpoints(2),
        supported_versions: SupportedVersions::ALL,
    };
    let leader_endpoints = endpoints(1);
    let mut host = Host::leader();
    for (request, expected) in [
        (Request::Vote(vote), Response::Vote(Answer::failed(error))),
        (Request::BeginQuorumEpoch(begin), Response::BeginQuorumEpoch(Answer::failed(error))),
        (Request::EndQuorumEpoch(end), Response::EndQuorumEpoch(Answer::failed(error))),
        (Request::Fetch(fetch_request(2, (10, 4), 6)), Response::Fetch(Answer::failed(error))),
        (fetch_snapshot(), Response::FetchSnapshot(Answer::failed(error))),
        (Request::AddVoter(add), Response::VoterChange(error)),
        (Request::RemoveVoter(voter), Response::VoterChange(error)),
        (
            Request::UpdateVoter(update),
            Response::UpdateVoter { error, leader_id: Some(1), epoch: 6, leader_endpoints },
        ),
        (Request::ApiVersions, Response::ApiVersions { error, supported_versions: None }),
    ] {
        assert_eq!(respond(&mut host, "another", &request), expected);
    }
    assert_eq!(host.replica.epoch(), 6);
}

#[test]
fn a_response_has_the_address_of_the_leader() {
    let request = Request::Fetch(fetch_request(3, (0, 0), 0));
    let response = respond(&mut Host::follower(), "cluster", &request);
    assert!(matches!(&response, Response::Fetch(it) if it.nodes == [node(2)]), "{response:?}");
}

#[test]
fn only_a_replica_that_may_vote_passes_the_probe_for_a_new_voter() {
    let probe = |can_become_voter| {
        let mut config = config();
        config.can_become_voter = can_become_voter;
        let mut host = Host::start(config, storage(&[2, 3], &[], led_by(2)));
        respond(&mut host, "cluster", &Request::ApiVersions)
    };
    let response =
        |supported_versions| Response::ApiVersions { error: ErrorCode::None, supported_versions };
    assert_eq!(probe(true), response(Some(SupportedVersions::ALL)));
    assert_eq!(probe(false), response(None));
}

#[test]
fn a_replica_that_adds_itself_gets_its_response_before_the_commit() {
    let mut host = Host::single_voter_leader();
    let end_offset = host.replica.log().end_offset();
    host.serve_fetch(&fetch_request(2, (end_offset, 6), 6));
    let add = AddVoterRequest { timeout_ms: 1_000, voter: key(2), endpoints: endpoints(2) };
    let (id, request) = (host.request_id(), Request::AddVoter(add));
    host.replica.handle_request(id, "cluster", &request, |_| None, &mut ZeroRandom, host.now);
    host.execute_effects();
    let (correlation, _, probe) = host.take_only_request();
    host.respond(correlation, respond(&mut Host::follower(), "cluster", &probe));
    host.tick();
    let response = host.reply().clone().into_response(Bytes::new());
    assert_eq!(response, Ok(Response::VoterChange(ErrorCode::None)));
    assert_eq!(host.replica.log().high_watermark(), end_offset);
}

#[test]
fn a_fetch_response_has_the_batches_that_the_host_has_read() {
    let request = Request::Fetch(fetch_request(2, (10, 4), 6));
    let reply = reply(&mut Host::leader(), "cluster", &request);
    assert_eq!(reply.records_to_read().map(|read| read.from), Some(10));
    assert_eq!(reply.snapshot_to_read(), None);
    let bytes = encoded(&data_batch());
    let Ok(Response::Fetch(response)) = reply.clone().into_response(bytes.clone()) else {
        panic!("no fetch response");
    };
    let content = BatchContent::Encoded { bytes: bytes.clone(), control: None };
    assert_eq!(response.partition.unwrap().body.records, [LogBatch { content, ..data_batch() }]);

    let mut corrupt = bytes.to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let result = reply.into_response(corrupt.into());
    assert!(matches!(result, Err(BatchError::Checksum { .. })), "{result:?}");
}

#[test]
fn a_snapshot_response_has_the_chunk_that_the_host_has_read() {
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    assert!(host.replica.snapshot_made(SNAPSHOT));
    let reply = reply(&mut host, "cluster", &fetch_snapshot());
    let read = reply.snapshot_to_read().unwrap();
    assert_eq!((read.snapshot, read.position, read.length), (SNAPSHOT, 97, 3));
    assert_eq!(reply.records_to_read(), None);
    let Ok(Response::FetchSnapshot(response)) = reply.into_response("end".into()) else {
        panic!("no snapshot response");
    };
    let body = response.partition.unwrap().body;
    assert_eq!((body.snapshot, body.size, body.position), (SNAPSHOT, 100, 97));
    assert_eq!(body.bytes, "end");
}

#[test]
fn a_batch_has_the_same_values_before_and_after_it_is_stored() {
    let content = BatchContent::Control(vec![ControlRecord::LeaderChange(LeaderChange::default())]);
    let control = LogBatch { base_offset: 9, last_offset: 9, epoch: 6, content };
    let torn = &encoded(&data_batch())[..70];
    let stored = Bytes::from([&encoded(&control), &encoded(&data_batch()), torn].concat());
    let decoded: Vec<_> = decode_log_batches(&stored).map(Result::unwrap).collect();
    for batches in [&decoded[..], &[control, data_batch()]] {
        let values: Vec<_> = batches.iter().map(|batch| batch.values().unwrap()).collect();
        assert_eq!(values, [&[][..], &["a", "", "c"]]);
    }
}

#[test]
fn records_that_cannot_be_read_are_an_error() {
    let with_byte = |position: usize, byte| {
        let mut bytes = encoded(&data_batch()).to_vec();
        bytes[position] = byte;
        let content = BatchContent::Encoded { bytes: bytes.into(), control: None };
        LogBatch { content, ..data_batch() }.values()
    };
    // The compression type, the length of the first record, and that of the second one's value.
    assert!(matches!(with_byte(22, 1), Err(BatchError::Values(_))));
    assert!(matches!(with_byte(61, 100), Err(BatchError::Values(_))));
    assert_eq!(with_byte(74, 1), Err(BatchError::RecordSize { size: -1 }));
}
