//! The upgrade from static voters (`kraft.version` 0) to voters in the log (KAFKA-16538).

use crate::nodes::{key, key_with_directory, voter, voters};
use crate::quorum::{EPOCH, Quorum, SUPPORTS_ALL_VERSIONS, update_voter};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogVoters};
use kafka_coordination::kraft::message::UpdateVoter;
use kafka_coordination::kraft::voter_changes::ProbeOutcome;
use kafka_coordination::kraft::voters::{KRaftVersion, SupportedVersions};
use kafka_coordination::kraft::{ChangeError, UpgradeError, UpgradeMode};

impl Quorum {
    fn upgrade(&mut self, epoch: i32, mode: UpgradeMode) -> Result<bool, UpgradeError> {
        self.upgrade_to(epoch, KRaftVersion::V1, mode)
    }

    fn upgrade_to(
        &mut self,
        epoch: i32,
        level: KRaftVersion,
        mode: UpgradeMode,
    ) -> Result<bool, UpgradeError> {
        let log = LogVoters::from(&self.log);
        let upgraded = self.changes.upgrade_version(epoch, level, mode, &mut self.leader, log);
        self.execute_effects();
        upgraded
    }

    /// A voter sends `UpdateRaftVoter`, and gets its response at once.
    fn send_update_voter(&mut self, id: i32) {
        let end = self.end_offset;
        let request = self.update(&update_voter(key(id)));
        let _ = self.complete_api_versions(SUPPORTS_ALL_VERSIONS);
        assert_eq!(self.error_code(request), Some(ErrorCode::None));
        assert_eq!(self.end_offset, end, "nothing is written");
        assert!(!self.has_pending_change());
    }
}

#[test]
fn voter_updates_are_kept_in_memory_and_written_by_the_upgrade() {
    let mut quorum = Quorum::static_caught_up([1, 2, 3]);
    let unsupported = |id| Err(UpgradeError::LevelUnsupported { id, level: KRaftVersion::V1 });
    assert_eq!(quorum.upgrade(EPOCH, UpgradeMode::Apply), unsupported(2));
    quorum.send_update_voter(2);
    assert_eq!(quorum.upgrade(EPOCH, UpgradeMode::Apply), unsupported(3));
    quorum.send_update_voter(3);
    assert_eq!(quorum.upgrade(EPOCH, UpgradeMode::ValidateOnly), Ok(true));
    assert!(quorum.queued_batches.is_empty());
    assert_eq!(quorum.leader.requested_version(), None);

    assert_eq!(quorum.upgrade(EPOCH, UpgradeMode::Apply), Ok(true));
    assert_eq!(quorum.leader.requested_version(), Some(KRaftVersion::V1));
    assert_eq!(quorum.queued_batches.len(), 1);
    let level = ControlRecord::KRaftVersion(KRaftVersion::V1);
    assert_eq!(quorum.queued_batches[0].records, [level, ControlRecord::Voters(voters([1, 2, 3]))]);

    // The upgrade is in progress until the batch is in the log.
    assert_eq!(quorum.upgrade(EPOCH, UpgradeMode::Apply), Ok(false));
    let pending = quorum.queued_batches.clone();
    quorum.queued_batches.clear();
    let request = quorum.update(&update_voter(key(2)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.response_to(request).result, Err(ChangeError::UpgradeUnderWay));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    let request = quorum.add_replica(key(4));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::UnsupportedVersion));

    // The upgrade takes effect with the append, and is then committed.
    quorum.queued_batches = pending;
    quorum.append();
    assert_eq!(quorum.log.kraft_version(), KRaftVersion::V1);
    assert_eq!(*quorum.leader.voters(), voters([1, 2, 3]));
    let request = quorum.remove_replica(key(3));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    quorum.catch_up(key(2));
    let downgrade = quorum.upgrade_to(EPOCH, KRaftVersion::V0, UpgradeMode::Apply);
    assert_eq!(downgrade.unwrap_err().code(), ErrorCode::InvalidUpdateVersion);
    let request = quorum.update(&UpdateVoter { max_version: 0, ..update_voter(key(2)) });
    let _ = quorum.complete_api_versions(ProbeOutcome::Supports(Some(SupportedVersions::ONLY_V0)));
    assert_eq!(quorum.error_code(request), Some(ErrorCode::InvalidRequest));
    let request = quorum.update(&update_voter(key_with_directory(2, 9)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::VoterNotFound));

    // An `UpdateRaftVoter` is now appended to the log.
    let end = quorum.end_offset;
    let request = quorum.update(&update_voter(key(2)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!((quorum.error_code(request), quorum.end_offset), (Some(ErrorCode::None), end + 1));
}

#[test]
fn at_kraft_version_0_an_update_replaces_the_directory_id() {
    let mut quorum = Quorum::static_caught_up([1, 2]);
    quorum.send_update_voter(2);
    let request = quorum.update(&update_voter(key_with_directory(2, 5)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::None));
    let volatile_voters = quorum.leader.volatile_voters().unwrap();
    assert!(volatile_voters.is_voter(&key_with_directory(2, 5)));
    assert!(!volatile_voters.is_voter(&key(2)));
    assert!(volatile_voters.is_voter(&key(1)), "the leader's own key is included");
    // A replica that is not in `controller.quorum.voters` is not a voter.
    let request = quorum.update(&update_voter(key(3)));
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::VoterNotFound));
}

#[test]
fn an_update_whose_api_versions_response_arrives_after_the_upgrade_is_rejected() {
    let mut quorum = Quorum::static_caught_up([1, 2]);
    quorum.send_update_voter(2);
    let request = quorum.update(&update_voter(key_with_directory(2, 5)));
    assert_eq!(quorum.upgrade(EPOCH, UpgradeMode::Apply), Ok(true));
    let queued = std::mem::take(&mut quorum.queued_batches);
    let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(request), Some(ErrorCode::RequestTimedOut));
    quorum.queued_batches = queued;
    quorum.append();
    assert!(quorum.log.voters().is_voter(&key(2)));
}

#[test]
fn volatile_voter_updates_are_lost_on_a_leader_change() {
    let mut quorum = Quorum::static_caught_up([1, 2]);
    quorum.send_update_voter(2);
    let next = Quorum::elected(voter(1), quorum.log.clone());
    let volatile_voters = next.leader.volatile_voters().unwrap();
    assert_eq!(volatile_voters.get(2).unwrap().key.directory_id, None);
}

#[test]
fn a_log_that_contradicts_the_leaders_election_is_not_upgraded() {
    for (mut quorum, ids, error) in [
        (Quorum::caught_up([1]), 1..=1, UpgradeError::NothingCollected),
        (Quorum::static_caught_up([1]), 1..=2, UpgradeError::OtherVoters),
    ] {
        quorum.log = ControlLog::new(voters(ids));
        assert_eq!(quorum.upgrade(EPOCH, UpgradeMode::Apply), Err(error));
        assert!(quorum.queued_batches.is_empty());
    }
}

/// `UNKNOWN_SERVER_ERROR` stands for Kafka's `IllegalStateException`.
#[test]
fn a_refused_upgrade_has_kafkas_error_code() {
    let (epoch, level) = (EPOCH, KRaftVersion::V1);
    for (error, code) in [
        (UpgradeError::NotLeader, ErrorCode::NotLeaderOrFollower),
        (UpgradeError::StaleEpoch { epoch, received: 0 }, ErrorCode::NotLeaderOrFollower),
        (UpgradeError::OtherVoters, ErrorCode::UnknownServerError),
        (UpgradeError::NoDirectoryId { id: 1 }, ErrorCode::UnknownServerError),
        (UpgradeError::FutureEpoch { epoch, received: 9 }, ErrorCode::InvalidUpdateVersion),
        (UpgradeError::NothingCollected, ErrorCode::InvalidUpdateVersion),
        (UpgradeError::LevelUnsupported { id: 1, level }, ErrorCode::InvalidUpdateVersion),
    ] {
        assert_eq!(error.code(), code, "{error}");
    }
}
