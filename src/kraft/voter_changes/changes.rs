//! Voter changes for a host (the embedding application) that implements the log and elections
//! itself.

use super::config::ChangeConfig;
use super::decision::{PendingChange, UpgradeMode};
use super::driver::ChangeDriver;
use super::effect::{ChangeEffect, Connection, ProbeId, ProbeOutcome};
#[cfg(doc)]
use super::error::ChangeError;
use super::error::UpgradeError;
use super::stats::ChangeStats;
use crate::events::warn;
use crate::kraft::leader::{Election, Leader, LeaderError};
use crate::kraft::log::ControlLog;
use crate::kraft::message::{AddVoter, RemoveVoter, UpdateVoter};
use crate::kraft::voters::{KRaftVersion, ReplicaKey, VoterNode};
use crate::request_id::RequestId;
use crate::time::Monotonic;
use alloc::vec::Vec;

/// The voter changes in one leader's epoch. Kafka: `AddVoterHandler`, `RemoveVoterHandler`,
/// `UpdateVoterHandler`, `ChangeVoterHandlerState`.
///
/// Create one when your Raft is elected. Report its requests, flushes and fetches, and the outcomes
/// of probes. After each call, execute the effects that [`poll_effect`](Self::poll_effect) returns,
/// in order. Appends need no report, since the calls read them from the node's [`ControlLog`]. The
/// repository's `docs/modules/kraft.md` has the steps of a host.
///
/// A [`LeaderError`] means that an offset contradicts the log, or that the log is shorter than at an
/// earlier call. The event then does not count, and a request gets no answer.
///
/// A leader's log only grows, so call [`close`](Self::close) before you truncate it. Otherwise the
/// epoch ends with [`Resign`](ChangeEffect::Resign) as soon as the log has its former length.
///
/// | state | a request arrives | the voter responds | the probe fails | committed | timed out | the leader resigns |
/// | --- | --- | --- | --- | --- | --- | --- |
/// | no change in progress | the request is validated | | | | | |
/// | adding or updating, the voter is probed | 7, or [the change is preempted](#preemption) | the record is written, or 7, 42, 127 | 7 | | 7 | 6 |
/// | adding or removing, the record is written | 7 | | | success | 7 | 6 |
/// | updating, the record is written and the response sent | 7 | | | ends | ends | ends |
///
/// The numbers are values of [`ErrorCode`](crate::ErrorCode): 6 is `NOT_LEADER_OR_FOLLOWER`, 7 `REQUEST_TIMED_OUT`,
/// 42 `INVALID_REQUEST` and 127 `VOTER_NOT_FOUND`. In the column "a request arrives", the code is
/// the response to the new request. In the other columns the change in progress ends, and the code
/// is the response to its request. A cell with "ends" has no response left to send. A record that
/// was written stays in the log.
///
/// The example leaves out [`handle_timeout`](Self::handle_timeout) and [`close`](Self::close), without
/// which a change that cannot complete gets no response.
///
/// ```
/// use kafka_coordination::kraft::log::{ControlLog, ControlRecord};
/// use kafka_coordination::kraft::message::RemoveVoter;
/// use kafka_coordination::kraft::voter_changes::{ChangeConfig, ChangeEffect, VoterChanges};
/// use kafka_coordination::kraft::voters::{
///     Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
/// };
/// use kafka_coordination::{Monotonic, RequestId};
///
/// let node = |id| VoterNode {
///     key: ReplicaKey::from_wire(id, 7),
///     endpoints: Endpoints::new([Endpoint::new("CONTROLLER", format!("node{id}"), 9093)]),
///     supported_versions: SupportedVersions::ALL,
/// };
/// let (mut log, now) = (ControlLog::new(VoterSet::empty()), Monotonic::from_millis(0));
/// let voters = ControlRecord::Voters(VoterSet::new([node(1), node(2)]));
/// log.load_snapshot(0, [ControlRecord::KRaftVersion(KRaftVersion::V1), voters])?;
///
/// // Node 1 is elected in epoch 1. Both voters get the first batch of that epoch.
/// let config = ChangeConfig::new("cluster", "CONTROLLER".into());
/// let mut changes = VoterChanges::new(config, node(1), 1, vec![1, 2], &log, now)?;
/// let Some(ChangeEffect::Append { records }) = changes.poll_effect(&log)? else { panic!() };
/// log.on_control_batch(log.next_offset(), &records)?;
/// changes.flushed(log.next_offset(), &log)?;
/// changes.fetched(node(2).key, log.next_offset(), &log, now)?;
///
/// // The leader removes itself.
/// let (request, remove) = (RequestId(1), RemoveVoter { cluster_id: None, voter: node(1).key });
/// changes.remove_voter(request, &remove, &log, now)?;
/// let Some(ChangeEffect::Append { records }) = changes.poll_effect(&log)? else { panic!() };
/// log.on_control_batch(log.next_offset(), &records)?;
/// assert_eq!(changes.poll_effect(&log)?, None);
///
/// // The remaining voter has the record, so it is committed.
/// changes.fetched(node(2).key, log.next_offset(), &log, now)?;
/// let answer = ChangeEffect::Answer { request, result: Ok(()), leader: None };
/// assert_eq!(changes.poll_effect(&log)?, Some(answer));
/// assert_eq!(changes.poll_effect(&log)?, Some(ChangeEffect::Resign));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Preemption
///
/// `UpdateRaftVoter` behaves as in the Kafka release after 4.4 (KAFKA-20661): the leader first
/// probes the voter at its new endpoint, and that counts as a change in progress. A Kafka 4.4 voter
/// that cannot be reached there retries its update as soon as the last one fails.
///
/// Therefore an update whose voter is still being probed blocks an addition or a removal only once.
/// The next addition or removal preempts the update, which fails with `REQUEST_TIMED_OUT`, and its
/// voter retries. The same holds for a replica that adds itself
/// ([`Acknowledge::Appended`](crate::kraft::message::Acknowledge::Appended)).
///
/// `Deviation:` Kafka rejects the next addition or removal too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterChanges {
    leader: Leader,
    driver: ChangeDriver,
    /// [`ControlLog::rewrites`] at the election.
    log_rewrites: u64,
}

impl VoterChanges {
    /// Starts the epoch in which `granting_voters` have elected `local`. The first effect appends
    /// the [first batch](ControlLog::epoch_start) of the epoch, which must precede all others.
    ///
    /// # Errors
    /// [`LeaderError::EpochStart`], or an error of [`Leader::new`]. The node must then step down.
    pub fn new(
        config: ChangeConfig,
        local: VoterNode,
        epoch: i32,
        granting_voters: Vec<i32>,
        log: &ControlLog,
        now: Monotonic,
    ) -> Result<Self, LeaderError> {
        let first_batch = log.epoch_start(&local, granting_voters.iter().copied())?;
        let election = Election {
            local,
            epoch,
            epoch_start_offset: log.log_position(),
            voters: log.voters().clone(),
            kraft_version: log.kraft_version(),
            granting_voters,
            fetch_timeout_ms: config.fetch_timeout_ms,
        };
        let leader = Leader::new(election, now)?;
        let mut driver = ChangeDriver::new(config);
        driver.start_epoch(first_batch, &leader);
        Ok(Self { leader, driver, log_rewrites: log.rewrites() })
    }

    /// The next effect to execute. An append can cause further effects, so poll until there is none.
    ///
    /// `Deviation:` a leader that is not among the committed voters must resign. Kafka's leader
    /// resigns only if its removal is committed before the request times out. After a later commit
    /// it stays leader forever.
    ///
    /// # Errors
    /// [`LeaderError::EndOffsetWentBack`] if the log was truncated.
    pub fn poll_effect(&mut self, log: &ControlLog) -> Result<Option<ChangeEffect>, LeaderError> {
        if self.read_appends(log)? {
            self.advance(log);
        }
        Ok(self.driver.poll_effect())
    }

    /// Handles an `AddRaftVoter`. Unless it is rejected, the voter is probed with `ApiVersions`.
    ///
    /// It is rejected with the first of these that applies:
    /// [`InconsistentClusterId`](ChangeError::InconsistentClusterId),
    /// [`ShuttingDown`](ChangeError::ShuttingDown), [`InvalidVoter`](ChangeError::InvalidVoter),
    /// [`Listener`](ChangeError::Listener), [`EndpointTooLong`](ChangeError::EndpointTooLong),
    /// [`NoDefaultListener`](ChangeError::NoDefaultListener),
    /// [`ChangePending`](ChangeError::ChangePending),
    /// [`HighWatermarkUnknown`](ChangeError::HighWatermarkUnknown),
    /// [`UnsupportedVersion`](ChangeError::UnsupportedVersion),
    /// [`VotersNotInLog`](ChangeError::VotersNotInLog),
    /// [`UncommittedVoters`](ChangeError::UncommittedVoters), [`Voters`](ChangeError::Voters).
    ///
    /// # Errors
    /// [`LeaderError::EndOffsetWentBack`] if the log was truncated.
    pub fn add_voter(
        &mut self,
        request: RequestId,
        add: &AddVoter<'_>,
        log: &ControlLog,
        now: Monotonic,
    ) -> Result<(), LeaderError> {
        self.begin_request(log, now)?;
        self.driver.add_voter(request, add, &self.leader, log.into(), now);
        Ok(())
    }

    /// Handles a `RemoveRaftVoter`, which may name the leader. Unless it is rejected, the remaining
    /// voters are written.
    ///
    /// It is validated like an addition, except that no listener is needed. A removal at once, and
    /// an addition after its probe, may also get [`NoLiveMajority`](ChangeError::NoLiveMajority).
    /// A removal may get [`DuplicateId`](ChangeError::DuplicateId).
    ///
    /// # Errors
    /// [`LeaderError::EndOffsetWentBack`] if the log was truncated.
    pub fn remove_voter(
        &mut self,
        request: RequestId,
        remove: &RemoveVoter<'_>,
        log: &ControlLog,
        now: Monotonic,
    ) -> Result<(), LeaderError> {
        self.begin_request(log, now)?;
        self.driver.remove_voter(request, remove, &self.leader, log.into(), now);
        Ok(())
    }

    /// Handles an `UpdateRaftVoter`. Unless it is rejected, the voter is probed at its new endpoint
    /// with `ApiVersions`, as in the Kafka release after 4.4 (KAFKA-20661).
    ///
    /// `Deviation:` an update with the leader's own id is rejected as an invalid request. Kafka
    /// terminates on such a request.
    ///
    /// # Errors
    /// [`LeaderError::EndOffsetWentBack`] if the log was truncated.
    pub fn update_voter(
        &mut self,
        request: RequestId,
        update: &UpdateVoter<'_>,
        log: &ControlLog,
        now: Monotonic,
    ) -> Result<(), LeaderError> {
        self.begin_request(log, now)?;
        self.driver.update_voter(request, update, &self.leader, log.into(), now);
        Ok(())
    }

    /// Handles the outcome of a probe. Returns the next state of the probe's connection.
    ///
    /// An unexpected outcome is ignored: the change has ended, or no longer waits for
    /// `ApiVersions`.
    ///
    /// # Errors
    /// [`LeaderError::EndOffsetWentBack`] if the log was truncated.
    pub fn probed(
        &mut self,
        id: ProbeId,
        outcome: ProbeOutcome,
        log: &ControlLog,
        now: Monotonic,
    ) -> Result<Connection, LeaderError> {
        self.read_appends(log)?;
        Ok(self.driver.probed(id, outcome, &mut self.leader, log.into(), now))
    }

    /// Reports that the leader's own log is durable up to `end_offset`, exclusive.
    ///
    /// # Errors
    /// As [`Leader::flushed`], and [`LeaderError::EndOffsetWentBack`] if the log was truncated.
    pub fn flushed(&mut self, end_offset: i64, log: &ControlLog) -> Result<(), LeaderError> {
        if self.read_appends(log)? {
            self.leader.flushed(end_offset)?;
            self.advance(log);
        }
        Ok(())
    }

    /// Reports that a voter or an observer has durably stored the leader's log up to `end_offset`,
    /// exclusive. Report each heartbeat too, since this call shows that the replica is alive.
    ///
    /// # Errors
    /// As [`Leader::fetched`], and [`LeaderError::EndOffsetWentBack`] if the log was truncated.
    pub fn fetched(
        &mut self,
        replica: ReplicaKey,
        end_offset: i64,
        log: &ControlLog,
        now: Monotonic,
    ) -> Result<(), LeaderError> {
        if self.read_appends(log)? {
            self.leader.fetched(replica, end_offset, now)?;
            self.advance(log);
        }
        Ok(())
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    #[must_use = "`handle_timeout` must be called at this time"]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.driver.next_deadline()
    }

    /// Expires a change that has timed out; harmless at any time. Its record, if it was written,
    /// stays in the log.
    pub fn handle_timeout(&mut self, now: Monotonic) {
        self.driver.handle_timeout(&self.leader, now);
    }

    /// Upgrades `kraft.version` to `level`; `epoch` is the caller's leader epoch. Returns whether
    /// an upgrade is needed. An `Append` effect writes the new level, which takes effect once its
    /// record is in the log. The high watermark need not be known.
    ///
    /// # Errors
    /// In this order: [`UpgradeError::NotLeader`], [`StaleEpoch`](UpgradeError::StaleEpoch),
    /// [`FutureEpoch`](UpgradeError::FutureEpoch),
    /// [`OtherLevelRequested`](UpgradeError::OtherLevelRequested),
    /// [`Downgrade`](UpgradeError::Downgrade),
    /// [`NothingCollected`](UpgradeError::NothingCollected),
    /// [`OtherVoters`](UpgradeError::OtherVoters),
    /// [`LevelUnsupported`](UpgradeError::LevelUnsupported),
    /// [`NoDirectoryId`](UpgradeError::NoDirectoryId). A leader whose log was truncated gets `NotLeader`.
    pub fn upgrade_version(
        &mut self,
        epoch: i32,
        level: KRaftVersion,
        mode: UpgradeMode,
        log: &ControlLog,
    ) -> Result<bool, UpgradeError> {
        if self.read_appends(log) != Ok(true) {
            return Err(UpgradeError::NotLeader);
        }
        self.driver.upgrade_version(epoch, level, mode, &mut self.leader, log.into())
    }

    /// Reports that the leader is about to shut down, so that further requests are rejected.
    pub fn shut_down(&mut self) {
        self.driver.shut_down();
    }

    /// Ends the epoch, and fails the change in progress. From then on the only effects are answers,
    /// requests get [`ChangeError::NotLeader`], and the log may be truncated. The host must drop any
    /// record that it has queued and not appended. A [`Resign`](ChangeEffect::Resign) needs no such call.
    pub fn close(&mut self) {
        self.driver.step_down(&self.leader);
    }

    /// The leader's state as of the last call. It has the high watermark, and
    /// [the response to `DescribeQuorum`](Leader::describe_quorum).
    pub const fn leader(&self) -> &Leader {
        &self.leader
    }

    /// Whether a change is in progress: Kafka's metric `uncommitted-voter-change`.
    pub const fn pending(&self) -> PendingChange {
        self.driver.pending()
    }

    /// The metrics of the changes in this epoch. O(1).
    pub fn stats(&self) -> ChangeStats {
        self.driver.stats()
    }

    /// Gives the leader the end and the voters of the log. Returns whether the node still leads, since
    /// the log is another leader's otherwise.
    fn read_appends(&mut self, log: &ControlLog) -> Result<bool, LeaderError> {
        if !self.driver.is_leading() {
            return Ok(false);
        }
        let (from, to) = (self.leader.log_end_offset(), log.log_position());
        if to < from {
            return Err(LeaderError::EndOffsetWentBack { from, to });
        }
        // The reported offsets would count for other records, and commit a change that is gone.
        if log.rewrites() != self.log_rewrites
            || log.has_other_leader_since(self.leader.epoch_start_offset(), self.leader.id())
        {
            warn!(
                host_must = "VoterChanges::close",
                epoch = self.leader.epoch(),
                "the leader resigns, since its log was truncated, was replaced by a snapshot, or \
                 has the records of another leader"
            );
            self.close();
            self.driver.resign();
            return Ok(false);
        }
        self.leader.appended(to, log.voters())?;
        Ok(true)
    }

    /// Reads the log before a request, and warns if it still lacks the last voters record.
    fn begin_request(&mut self, log: &ControlLog, now: Monotonic) -> Result<(), LeaderError> {
        if self.read_appends(log)? {
            self.driver.check_append(log.into(), now);
        }
        Ok(())
    }

    /// Continues the change in progress after an append or a new high watermark.
    fn advance(&mut self, log: &ControlLog) {
        self.driver.high_watermark_moved(&mut self.leader, log.into());
        if self.leader.is_resignation_requested() {
            self.close();
        }
    }
}

/// Only a host that takes check-quorum or `BeginQuorumEpoch` from the [`leader`](Self::leader) needs
/// these calls.
impl VoterChanges {
    /// Calls [`Leader::heard_from`].
    ///
    /// # Errors
    /// [`LeaderError::IsLeader`].
    pub fn heard_from(&mut self, replica: ReplicaKey, now: Monotonic) -> Result<(), LeaderError> {
        self.leader.heard_from(replica, now)
    }

    /// Calls [`Leader::acknowledged`].
    pub fn acknowledged(&mut self, voter_id: i32) {
        self.leader.acknowledged(voter_id);
    }

    /// Calls [`Leader::restart_begin_quorum`].
    pub fn restart_begin_quorum(&mut self, now: Monotonic) {
        self.leader.restart_begin_quorum(now);
    }
}
