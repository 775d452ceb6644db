//! Voter changes in a `Replica`: their use of its role, connections, log and deadlines.

use crate::administration::{
    add_voter, api_versions_request, catch_up_all, change_result, leader, update_voter, voter_ids,
};
use crate::host::{Host, config, endpoints, key, storage};
use crate::peers::fetch_request;
use crate::random::ZeroRandom;
use kafka_coordination::kraft::message::{RemoveVoter, Response};
use kafka_coordination::kraft::voters::KRaftVersion;
use kafka_coordination::kraft::{
    ChangeError, ElectionState, ReplicaRole, Reply, UpgradeError, UpgradeMode,
};
use kafka_coordination::{ErrorCode, RequestId};

pub(crate) fn remove_voter(host: &mut Host, id: i32) -> RequestId {
    let (request, remove) = (host.request_id(), RemoveVoter { cluster_id: None, voter: key(id) });
    host.replica.handle_remove_voter(request, &remove, &mut ZeroRandom, host.now);
    host.execute_effects();
    request
}

fn fetch(host: &mut Host, id: i32, offset: i64) {
    let epoch = host.replica.epoch();
    host.serve_fetch(&fetch_request(id, (offset, epoch), epoch));
}

#[test]
fn a_removal_is_written_at_once_and_acknowledged_when_its_own_record_is_committed() {
    let mut host = leader();
    let epoch = host.replica.epoch();
    host.replica.prepare_append(epoch, vec!["data".into()], host.now).unwrap();
    host.replica.schedule_append(host.now).unwrap();
    host.tick();
    let request = remove_voter(&mut host, 3);
    host.tick();
    assert_eq!((voter_ids(&host), change_result(&host, request)), (vec![1, 2], None));

    let offset = host.replica.latest_voters().offset.unwrap();
    fetch(&mut host, 2, offset);
    assert_eq!(
        (host.replica.log().high_watermark(), change_result(&host, request)),
        (offset, None)
    );
    fetch(&mut host, 2, offset + 1);
    assert_eq!(change_result(&host, request), Some(&Ok(())));
}

#[test]
fn only_the_commit_of_the_leaders_own_removal_makes_it_resign_at_once() {
    for (removed, role) in [(1, ReplicaRole::Resigned), (3, ReplicaRole::Leader)] {
        let mut host = leader();
        remove_voter(&mut host, removed);
        host.tick();
        assert!(host.replica.next_deadline() > Some(host.now));
        catch_up_all(&mut host);
        assert_eq!(host.replica.next_deadline() == Some(host.now), removed == 1);
        host.tick();
        assert_eq!(host.replica.role(), role);
    }
}

#[test]
fn a_replica_that_does_not_lead_rejects_changes_and_names_the_leader_that_it_knows() {
    for (mut host, leader_id) in [(Host::unattached(), -1), (Host::follower(), 2)] {
        for request in [add_voter(&mut host, 4), remove_voter(&mut host, 3)] {
            assert_eq!(change_result(&host, request), Some(&Err(ChangeError::NotLeader)));
        }
        update_voter(&mut host, 3, endpoints(3));
        let Reply::VoterChange { result, leader: Some(leader) } = host.reply() else { panic!() };
        assert_eq!((result, leader.id, leader.epoch), (&Err(ChangeError::NotLeader), leader_id, 5));
        let expected = (leader_id >= 0).then(|| endpoints(leader_id));
        assert_eq!(leader.endpoint.as_ref(), expected.iter().flatten().next());
    }
}

#[test]
fn a_shutdown_rejects_new_changes_and_fails_the_one_in_progress() {
    // The only voter shuts down without resigning.
    for mut host in [leader(), Host::single_voter_leader()] {
        let in_progress = add_voter(&mut host, 4);
        host.replica.shut_down(1_000, host.now);
        let rejected = add_voter(&mut host, 5);
        assert_eq!(change_result(&host, rejected), Some(&Err(ChangeError::ShuttingDown)));
        host.tick();
        assert_eq!(change_result(&host, in_progress), Some(&Err(ChangeError::LeadershipLost)));
    }
}

#[test]
fn the_timeout_of_a_change_is_a_deadline_of_the_replica() {
    let mut host = Host::single_voter_leader();
    let deadline = host.now.saturating_add(config().request_timeout_ms.into());
    add_voter(&mut host, 4);
    host.advance(100);
    assert_eq!(host.replica.next_deadline(), Some(deadline));
}

#[test]
fn a_failed_probe_fails_its_change_and_its_node_is_not_probed_during_the_backoff() {
    let error = ErrorCode::UnsupportedVersion;
    for response in
        [Response::Failed(error), Response::ApiVersions { error, supported_versions: None }]
    {
        let mut host = leader();
        let request = add_voter(&mut host, 4);
        host.respond(api_versions_request(&host).unwrap().0, response);
        let failed = ChangeError::ProbeFailed { id: 4, error };
        assert_eq!(change_result(&host, request), Some(&Err(failed)));

        let request = add_voter(&mut host, 4);
        assert_eq!(change_result(&host, request), Some(&Err(ChangeError::Unreachable { id: 4 })));
        host.advance(config().retry_backoff_ms.into());
        let request = add_voter(&mut host, 4);
        assert!(change_result(&host, request).is_none() && api_versions_request(&host).is_some());
    }
}

#[test]
fn the_outcome_of_another_request_is_not_taken_for_that_of_the_probe() {
    for response in [Response::Failed(ErrorCode::BrokerNotAvailable), Response::Broker] {
        let mut host = Host::unattached();
        host.elect(&[2]);
        let (begin_quorum_epoch, ..) = host.take_requests().remove(0);
        catch_up_all(&mut host);
        let request = add_voter(&mut host, 4);
        host.respond(begin_quorum_epoch, response);
        assert_eq!(change_result(&host, request), None);
    }
}

#[test]
fn a_leader_whose_log_has_no_offset_left_for_the_voters_resigns() {
    // The epoch starts with three records.
    let election = ElectionState::with_unknown_leader(5, []);
    let mut host = Host::start(config(), storage(&[1, 2, 3], &[(i64::MAX - 4, 4)], election));
    host.elect(&[2]);
    catch_up_all(&mut host);
    let request = remove_voter(&mut host, 3);
    host.tick();
    assert_eq!(change_result(&host, request), Some(&Err(ChangeError::LeadershipLost)));
    assert_eq!((host.replica.role(), voter_ids(&host)), (ReplicaRole::Resigned, vec![1, 2, 3]));
}

#[test]
fn a_leader_that_a_fatal_error_has_stopped_refuses_an_upgrade() {
    let mut host = Host::unattached();
    host.elect(&[2]);
    let (begin_quorum_epoch, ..) = host.take_requests().remove(0);
    host.respond(begin_quorum_epoch, Response::Failed(ErrorCode::ClusterAuthorizationFailed));
    let (replica, mode) = (&mut host.replica, UpgradeMode::Apply);
    let upgraded = replica.upgrade_kraft_version(replica.epoch(), KRaftVersion::V1, mode, host.now);
    assert_eq!((replica.role(), upgraded), (ReplicaRole::Leader, Err(UpgradeError::NotLeader)));
}

#[test]
fn a_follower_reports_the_kraft_version_of_its_log() {
    assert_eq!(Host::follower().replica.kraft_version(), KRaftVersion::V1);
}
