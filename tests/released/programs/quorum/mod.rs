//! Programs that were written against commit `f58892ce`, which added `kraft::Recovery` and requests as
//! values: its example `kraft`, and a host that passes on a decoded request.

mod kraft;

use bytes::Bytes;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{Request, Response, VoteRequest};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoints, ListenerName, ReplicaKey, SupportedVersions, VoterSet,
};
use kafka_coordination::kraft::{
    Discard, QuorumConfig, Recovery, Replica, ReplicaConfig, ReplicaEffect,
};
use kafka_coordination::wire::kraft::{
    PeerVersions, Received, RequestSender, api_versions_response, encode_request, served_versions,
};
use kafka_coordination::{Monotonic, RequestId, SeededRandom};

#[test]
fn the_kraft_example_runs() {
    kraft::simulation::run().unwrap();
}

#[test]
fn a_decoded_vote_is_passed_to_the_replica() {
    let (mut random, now) = (SeededRandom::new(1), Monotonic::from_millis(0));
    let listener = ListenerName::new("RAFT");
    let voters = VoterSet::from_addresses(&listener, [(1, "a", 9093), (2, "b", 9093)]);
    let quorum = QuorumConfig {
        local_id: Some(2),
        local_directory_id: DirectoryId::random(&mut random),
        local_endpoints: Endpoints::new([]),
        supported_versions: SupportedVersions::ALL,
        election_timeout_ms: 1_000,
        fetch_timeout_ms: 2_000,
    };
    let (storage, discard) = Recovery::new(voters).finish(None);
    assert!(match discard {
        Discard::Nothing => true,
        Discard::Before(_) | Discard::WholeLog(_) => false,
    });
    let config = ReplicaConfig::new(quorum, "cluster", listener.clone());
    let mut replica = Replica::start(config, storage, &mut random, now).unwrap();

    let request = Request::Vote(VoteRequest {
        voter: Some(ReplicaKey::without_directory(2)),
        candidate: ReplicaKey::without_directory(1),
        epoch: 5,
        log_end: OffsetAndEpoch::new(10, 4),
        is_pre_vote: false,
    });
    let versions = api_versions_response(served_versions(), SupportedVersions::ALL, 3);
    let sender = RequestSender { cluster_id: "cluster", client_id: "raft-client-1" };
    let (_, bytes) = encode_request(&request, &sender, &PeerVersions::of(&versions), 7).unwrap();
    let received = Received::decode(bytes).unwrap();
    let asked = received.asked(&listener).unwrap();
    assert!(asked.pass_to(&mut replica, RequestId(1), |_| None, &mut random, now));

    let reply = std::iter::from_fn(|| replica.poll_effect()).find_map(|effect| match effect {
        ReplicaEffect::Reply { reply, .. } => Some(reply),
        _ => None,
    });
    let response = reply.unwrap().into_response(Bytes::new()).unwrap();
    assert!(matches!(response, Response::Vote(_)), "{response:?}");
    assert_eq!(replica.epoch(), 5);
}
