//! Damage that only an operator can repair: a second leader of an epoch, lost disks, duplicate node
//! ids and other cluster ids. `tests/simulation` checks that a healthy quorum gets no such warning.

#[path = "../support/damage.rs"]
mod kinds;

use crate::administration::leader;
use crate::events::events;
use crate::follower::{batch, diverging, fetched_records};
use crate::host::{Host, config, empty_fetch_response, endpoints, header, key, static_storage};
use crate::host::{storage, voter};
use crate::peers::{fetch_request, fetch_response, led_by, peer_response};
use crate::random::ZeroRandom;
use crate::replica_changes::remove_voter;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole::{Candidate, Follower, Leader, Prospective};
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Answer, FetchRecordsRequest, FetchedRecords, FetchedSnapshot, Request, RequestHeader, Response,
    VoteRequest,
};
use kafka_coordination::kraft::voters::ReplicaKey;
use kafka_coordination::kraft::{ElectionState, Fatal, ReplicaConfig};
use kinds::{DUPLICATE_ID, EMPTIED_VOTER, NO_VOTER, OTHER_CLUSTER, SECOND_LEADER};
pub(crate) use kinds::{REJECTIONS, SILENT_ADDRESS, damage};

const SNAPSHOT: OffsetAndEpoch = OffsetAndEpoch::new(50, 5);

/// The only warning of `run`.
#[track_caller]
pub(crate) fn warning(run: impl FnOnce()) -> String {
    let mut warnings = events(run);
    warnings.retain(|event| event.starts_with("WARN"));
    assert!(warnings.len() == 1 && !warnings[0].contains("host_must"), "{warnings:?}");
    warnings.remove(0)
}

/// Responds to the first request that the replica has sent. Returns the id of the peer.
fn respond(host: &mut Host, response: Response) -> i32 {
    let (correlation, peer, _) = host.take_requests().remove(0);
    host.respond(correlation, response);
    peer.id
}

/// Each error code, with the id of another node and with that of the replica itself.
fn errors_and_leaders() -> impl Iterator<Item = (ErrorCode, Option<i32>)> {
    ErrorCode::all().flat_map(|error| [(error, Some(3)), (error, Some(1))])
}

/// Checks that a follower of replica 2 only warns of this response, and backs off.
#[track_caller]
fn assert_is_ignored(mut host: Host, response: &Response) {
    host.advance(1_000);
    let logged = damage(|| assert_eq!(respond(&mut host, response.clone()), 2));
    assert_eq!((logged, &host.effects[..]), (vec![SECOND_LEADER], &[][..]), "{response:?}");
    assert_eq!((host.replica.fatal(), host.leader_id()), (None, Some(2)), "{response:?}");
    host.tick();
    assert!(host.take_only_request().1.id < 0, "the leader's connection backs off: {response:?}");
    host.advance(1_000);
    assert_eq!(host.replica.role(), Prospective, "the fetch timeout runs on: {response:?}");
}

#[test]
fn nothing_is_stored_from_a_fetch_response_of_a_second_leader() {
    for body in [
        fetched_records(vec![batch(10, 10, 5)], 11),
        empty_fetch_response(Some(10)),
        diverging(5, 4),
        FetchedRecords { snapshot: Some(SNAPSHOT), ..empty_fetch_response(None) },
    ] {
        for (error, leader_id) in errors_and_leaders() {
            let response = Response::Fetch(peer_response(error, leader_id, 5, body.clone()));
            assert_is_ignored(Host::follower(), &response);
        }
    }
}

#[test]
fn a_second_leader_neither_continues_nor_ends_a_download() {
    for (error, leader_id) in errors_and_leaders() {
        let mut host = Host::follower();
        host.fetch(2, FetchedRecords { snapshot: Some(SNAPSHOT), ..empty_fetch_response(None) });
        let bytes = Bytes::from_static(b"all");
        let body = FetchedSnapshot { snapshot: SNAPSHOT, size: 3, position: 0, bytes };
        assert_is_ignored(host, &Response::FetchSnapshot(peer_response(error, leader_id, 5, body)));
    }
}

/// The quorum was formatted again, and another node than before leads the same epoch.
#[test]
fn a_second_leader_that_lacks_committed_records_stops_the_replica() {
    // The second log ends below the high watermark, or lacks the epoch of the committed records.
    for (body, offset) in [(diverging(5, 4), 5), (diverging(20, 3), 0)] {
        for (error, leader_id) in errors_and_leaders() {
            let mut host = Host::follower();
            host.fetch(2, empty_fetch_response(Some(10)));
            host.tick();
            let response = Response::Fetch(peer_response(error, leader_id, 5, body.clone()));
            assert_eq!(damage(|| _ = respond(&mut host, response)), [SECOND_LEADER], "{error}");
            let fatal = error.is_none().then_some(Fatal::Diverged { offset, high_watermark: 10 });
            assert_eq!((host.replica.fatal(), &host.effects[..]), (fatal.as_ref(), &[][..]));
        }
    }
}

#[test]
fn a_vote_that_names_a_second_leader_counts_as_in_kafka() {
    for (error, leader_id) in errors_and_leaders() {
        let mut host = Host::follower();
        host.advance(2_000);
        host.effects.clear();
        host.tick();
        let response = Response::Vote(peer_response(error, leader_id, 5, true));
        assert_eq!(damage(|| _ = respond(&mut host, response)), [SECOND_LEADER], "{error}");
        let expected = if error.is_none() { (Candidate, 6) } else { (Prospective, 5) };
        assert_eq!(host.role_and_epoch(), expected, "{error}");
    }
}

#[test]
fn a_leader_warns_of_a_response_that_names_a_second_leader_and_goes_on() {
    for error in ErrorCode::all() {
        let mut host = Host::unattached();
        host.elect(&[2]);
        let response = peer_response(error, Some(3), 6, ());
        let logged = warning(|| _ = respond(&mut host, Response::BeginQuorumEpoch(response)));
        assert!(logged.ends_with("epoch=6 leader_id=1 other_leader_id=3"), "{logged}");
        assert_eq!(host.role_and_epoch(), (Leader, 6), "{error}");

        let mut host = Host::leader();
        host.replica.resign(6, host.now).unwrap();
        host.tick();
        host.tick();
        let response = Response::EndQuorumEpoch(peer_response(error, Some(3), 6, ()));
        let mut peer = 0;
        assert_eq!(damage(|| peer = respond(&mut host, response)), [SECOND_LEADER], "{error}");
        host.advance(20);
        let is_repeated = host.requests().iter().any(|(to, _)| *to == peer);
        assert_eq!(is_repeated, !error.is_none(), "{error}");
    }
}

#[test]
fn a_voter_warns_of_a_response_to_its_update_that_names_a_second_leader() {
    for (error, leader_id) in errors_and_leaders() {
        let mut host = Host::start(config(), static_storage(&[1, 2, 3], &[(9, 4)], led_by(2)));
        while matches!(host.requests()[..], [] | [(_, Request::Fetch(_))]) {
            for (correlation, ..) in host.take_requests() {
                host.respond(correlation, fetch_response(2, 5, empty_fetch_response(None)));
            }
            host.advance(500);
        }
        let leader_endpoints = endpoints(3);
        let response = Response::UpdateVoter { error, leader_id, epoch: 5, leader_endpoints };
        assert_eq!(damage(|| _ = respond(&mut host, response)), [SECOND_LEADER], "{error}");
        assert_eq!((host.replica.role(), host.leader_id()), (Follower, Some(2)), "{error}");
    }
}

#[test]
fn a_request_of_a_second_leader_is_rejected_with_a_warning() {
    for (start, epoch, known, other) in [
        (Host::follower as fn() -> Host, 5, 2, 3),
        (Host::follower, 5, 2, 1),
        (Host::leader, 6, 1, 3),
    ] {
        let fields = format!("epoch={epoch} leader_id={known} other_leader_id={other}");
        let mut errors = Vec::new();
        let begin = warning(|| errors.push(start().begin_quorum_epoch(other, epoch).error));
        let end = warning(|| errors.push(start().end_quorum_epoch(other, epoch, &[1]).error));
        assert!(begin.ends_with(&fields) && end == begin, "{begin}, {end}");
        assert_eq!(errors, [ErrorCode::InvalidRequest; 2]);
    }
}

#[test]
fn another_epoch_or_an_unknown_leader_is_no_second_leader() {
    for (leader_id, epoch) in [(Some(3), 4), (Some(3), 6), (Some(2), 5), (None, 5), (Some(-1), 5)] {
        let mut host = Host::follower();
        host.tick();
        let body = fetched_records(vec![batch(10, 10, 5)], 11);
        let response = Response::Fetch(peer_response(ErrorCode::None, leader_id, epoch, body));
        assert_eq!(damage(|| _ = respond(&mut host, response)), [""; 0], "{leader_id:?}, {epoch}");
        assert_eq!(host.replica.log().end_offset(), if epoch == 5 { 11 } else { 10 });
    }
    // The lowest node id is an id like any other.
    assert_eq!(damage(|| _ = Host::follower().begin_quorum_epoch(0, 5)), [SECOND_LEADER]);
}

fn fetch_from_0(replica: ReplicaKey) -> FetchRecordsRequest {
    FetchRecordsRequest { replica, ..fetch_request(2, (0, 0), 6) }
}

fn on_another_disk(id: i32) -> ReplicaKey {
    ReplicaKey { id, ..key(77) }
}

#[test]
fn a_leader_warns_of_a_voter_that_had_records_and_fetches_from_0() {
    for has_snapshot in [false, true] {
        let election = ElectionState::with_unknown_leader(5, []);
        let mut host = Host::start(config(), static_storage(&[1, 2, 3], &[(9, 4)], election));
        host.elect(&[2]);
        let end = host.replica.log().end();
        let healthy = damage(|| {
            // Voter 3 has never had records, and replica 4 is an observer.
            let offsets = [(3, 0, 0), (3, 0, 0), (2, end.offset, 6), (4, end.offset, 6), (4, 0, 0)];
            for (id, offset, epoch) in offsets {
                host.serve_fetch(&fetch_request(id, (offset, epoch), 6));
            }
        });
        assert_eq!(healthy, [""; 0]);
        assert!(!has_snapshot || host.replica.snapshot_made(end));
        let logged = warning(|| _ = host.serve_fetch(&fetch_from_0(on_another_disk(2))));
        assert!(logged.contains(EMPTIED_VOTER), "{logged}");
        assert!(logged.ends_with(&on_another_disk(2).to_string()), "{logged}");
    }
}

/// With `kraft.version` 1, such a node is an observer.
#[test]
fn a_voter_with_a_new_directory_id_may_fetch_from_0() {
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    assert_eq!(damage(|| _ = host.serve_fetch(&fetch_from_0(on_another_disk(2)))), [""; 0]);
}

#[test]
fn a_leader_warns_of_a_second_node_with_its_id() {
    for has_snapshot in [false, true] {
        let mut host = Host::single_voter_leader();
        assert!(!has_snapshot || host.replica.snapshot_made(host.replica.log().end()));
        // The leader's own fetch from a bootstrap server can arrive after its election.
        assert_eq!(damage(|| _ = host.serve_fetch(&fetch_request(1, (10, 4), 5))), [""; 0]);
        let logged = warning(|| _ = host.serve_fetch(&fetch_from_0(on_another_disk(1))));
        assert!(logged.contains(DUPLICATE_ID), "{logged}");
        assert!(logged.ends_with(&on_another_disk(1).to_string()), "{logged}");
    }
}

#[test]
fn the_early_removal_of_a_replaced_disk_is_named_as_a_cause_of_a_duplicate_id() {
    let mut host = leader();
    host.serve_fetch(&fetch_from_0(on_another_disk(2)));
    let logged = warning(|| _ = remove_voter(&mut host, 2));
    assert!(logged.contains("one node id") && logged.contains("disk was replaced"), "{logged}");
}

#[test]
fn only_a_response_shows_another_cluster_id() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        for response in [Response::Failed(error), Response::Fetch(Answer::failed(error))] {
            let mut host = Host::follower();
            host.tick();
            let logged = damage(|| _ = respond(&mut host, response));
            let expected = (error == ErrorCode::InconsistentClusterId).then_some(OTHER_CLUSTER);
            assert_eq!(logged, expected.as_slice(), "{error}");
        }
    }
    let mut host = Host::unattached();
    host.elect(&[2]);
    let response = Response::BeginQuorumEpoch(Answer::failed(ErrorCode::InconsistentClusterId));
    let logged = warning(|| assert_eq!(respond(&mut host, response), 2));
    assert!(logged.ends_with(r#"peer_id=2 cluster_id="cluster""#), "{logged}");

    let (id, request) = (host.request_id(), fetch_from_0(key(1)));
    let header = RequestHeader { cluster_id: Some("other"), ..header() };
    let logged =
        damage(|| host.replica.handle_fetch(id, &header, &request, 0, &mut ZeroRandom, host.now));
    assert_eq!(logged, [""; 0]);
}

#[test]
fn each_warning_of_a_leader_comes_once_in_ten_seconds_whatever_the_others_do() {
    let mut host = Host::leader();
    let mut logged = damage(|| {
        for _ in 0..250 {
            host.advance(100);
            for (correlation, ..) in host.take_requests() {
                host.respond(correlation, Response::Failed(ErrorCode::InconsistentClusterId));
            }
            host.serve_fetch(&fetch_request(2, (13, 6), 6));
            host.serve_fetch(&fetch_from_0(key(2)));
            host.serve_fetch(&fetch_from_0(on_another_disk(1)));
            host.begin_quorum_epoch(3, 6);
        }
    });
    logged.sort_unstable();
    let kinds = [OTHER_CLUSTER, DUPLICATE_ID, EMPTIED_VOTER, SECOND_LEADER];
    assert_eq!(logged, kinds.map(|kind| [kind; 3]).concat());
}

/// Serves the fetches of a follower of replica 2 for `seconds`, and refuses its other requests.
/// Without a high watermark, no request gets a response.
fn follow(host: &mut Host, seconds: i64, high_watermark: Option<i64>) {
    for _ in 0..seconds * 4 {
        host.advance(250);
        for (correlation, _, request) in host.take_requests() {
            let response = match request {
                _ if high_watermark.is_none() => continue,
                Request::Fetch(_) => fetch_response(2, 5, empty_fetch_response(high_watermark)),
                _ => Response::VoterChange(ErrorCode::RequestTimedOut),
            };
            host.respond(correlation, response);
        }
    }
}

/// A node with the id of voter 1, on another disk.
fn with_replaced_disk() -> Host {
    let mut config = config();
    config.quorum.local_directory_id = on_another_disk(1).directory_id.unwrap();
    Host::start(config, storage(&[1, 2, 3], &[(9, 5)], led_by(2)))
}

fn with_auto_join() -> ReplicaConfig {
    let mut config = config();
    config.auto_join = true;
    config
}

#[test]
fn a_node_that_should_be_a_voter_warns_once_it_has_been_caught_up_for_a_minute() {
    let joining = Host::start(with_auto_join(), storage(&[2, 3], &[(9, 5)], led_by(2)));
    let former_voter = format!("former_voter={}", voter(1).key);
    for (mut host, end) in [(with_replaced_disk(), &*former_voter), (joining, "add this node")] {
        assert_eq!(damage(|| follow(&mut host, 60, Some(10))), [""; 0]);
        let logged = warning(|| follow(&mut host, 5, Some(10)));
        assert!(logged.contains(NO_VOTER) && logged.ends_with(end), "{logged}");
        assert_eq!(damage(|| follow(&mut host, 30, Some(10))), [NO_VOTER; 3]);
    }
}

#[test]
fn the_minute_starts_again_after_a_node_was_behind_or_had_no_leader() {
    let interruptions: [fn(&mut Host); 3] = [
        |host| follow(host, 70, Some(11)),
        |host| follow(host, 70, None),
        |host| {
            let (candidate, log_end) = (key(3), OffsetAndEpoch::new(0, 0));
            host.vote(&VoteRequest {
                voter: None,
                candidate,
                epoch: 6,
                log_end,
                is_pre_vote: true,
            });
            follow(host, 70, None);
        },
    ];
    for interrupt in interruptions {
        let mut host = with_replaced_disk();
        let logged = damage(|| {
            follow(&mut host, 50, Some(10));
            interrupt(&mut host);
            follow(&mut host, 55, Some(10));
        });
        assert_eq!(logged, [""; 0]);
    }
}

#[test]
fn a_voter_and_a_node_that_is_meant_to_observe_do_not_warn() {
    let mut broker = with_auto_join();
    broker.can_become_voter = false;
    broker.quorum.local_directory_id = on_another_disk(1).directory_id.unwrap();
    for (config, storage) in [
        (with_auto_join(), storage(&[1, 2, 3], &[(9, 5)], led_by(2))),
        (config(), storage(&[2, 3], &[(9, 5)], led_by(2))),
        (broker.clone(), storage(&[2, 3], &[(9, 5)], led_by(2))),
        // The advice to remove voter 1 would be wrong for a broker that has its id.
        (broker, storage(&[1, 2, 3], &[(9, 5)], led_by(2))),
        (with_auto_join(), static_storage(&[2, 3], &[(9, 5)], led_by(2))),
    ] {
        let mut host = Host::start(config, storage);
        assert_eq!(damage(|| follow(&mut host, 90, Some(10))), [""; 0]);
        assert_eq!(host.replica.role(), Follower);
    }
}
