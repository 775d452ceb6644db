//! Injected bugs: deliberate defects, which prove that the invariant checks can fail. A proposal is
//! an ISR change that a leader requests with `AlterPartition`.
//!
//! The crate has no switches for them. A broker with a bug alters the inputs or outputs of the
//! `broker` layer, so that it behaves as if the crate had that bug.

use super::fetch::{DelayedFetch, partition_id};
use super::{Broker, InFlightRequest};
use crate::checker::Invariant::{self, *};
use crate::coverage::RareState;
use crate::network::Context;
use crate::scenario::Workload::{
    self, CompactedLog, Compaction, ExactlyOnce, LargeBatches, Producers, ShareGroups,
};
use crate::storage::Storage;
use kafka_coordination::broker::{FetchOrigin, ReplicaChange};
use kafka_coordination::fetch::FetchParams;
use kafka_coordination::partition::{AcceptedIsr, AlterPartitionRequest, RemovalReason};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::wire::dispatch::FetchCall;
use kafka_coordination::{ErrorCode, OffsetAndEpoch, TopicIdPartition};
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// Before KIP-101.
    FollowerTruncatesToHighWatermark,
    /// Before KIP-497.
    HighWatermarkIgnoresProposedMember,
    /// Before KIP-497.
    IsrShrinksBeforeControllerResponse,
    /// KAFKA-7128.
    FollowerJoinsIsrBelowEpochStart,
    /// Before KIP-903.
    BrokerEpochsAreIgnored,
    AnyErrorWithdrawsProposal,
    /// Before KIP-966.
    HighWatermarkRisesUnderMinIsr,
    /// The leader epoch is checked neither in fetch requests nor for late fetch responses. Before
    /// KIP-320.
    LeaderEpochsAreNotChecked,
    FollowerOffsetsKeptAfterReelection,
    /// KAFKA-15608.
    EpochIsAssignedWithFirstRecord,
    /// KAFKA-6361.
    DivergenceCheckIgnoresEpochs,
    DivergingFetchIsRecorded,
    /// KAFKA-14704.
    FollowerTakesDivergingHighWatermark,
    /// KAFKA-10706.
    TruncationKeepsEmptyEpoch,
    OlderRegistrationIsApplied,
    WriteIsAcknowledgedOneOffsetEarly,
    /// Kafka 4.4.0 has this bug and the next two.
    EqualRegistrationDropsProposal,
    FollowerOffsetsKeptAfterSkippedEpoch,
    FollowerFailsIfLogStartIsInsideBatch,
    LoadedGroupsCountAsCommitted,
    LoadedTransactionsCountAsCommitted,
    ImageOfEarlierIncarnationIsApplied,
    CoordinatorDoesNotResign,
    CleanShutdownWithoutFlush,
    /// `OffsetFetch` ignores `require_stable`.
    UnstableOffsetIsUsed,
    /// The consumer ignores the list of aborted transactions.
    AbortedTransactionsAreIgnored,
    /// A producer retries a batch under a new producer id.
    RetryHasNewProducerId,
    /// A consumer keeps using a partition that it has reported as revoked.
    RevokedPartitionIsUsed,
    /// The position of the records in a fetch response is counted back from its end, as if it had
    /// no `node_endpoints`.
    RecordsAreInsertedTooLate,
    /// A follower gets as many bytes as it asks for.
    FetchIgnoresSegmentBytes,
    /// A follower gets batches that are any number of offsets apart.
    FetchIgnoresOffsetRange,
    /// The leader rejects only batches above twice the followers' `segment.bytes`.
    BatchAboveSegmentBytesIsAppended,
    FetchIgnoresMaxBytes,
    FetchIgnoresIsolationLevel,
    FetchDoesNotWait,
    DelayedFetchIsNotWoken,
    LeaderHintHasPreviousEpoch,
    ListOffsetsIgnoresHighWatermark,
    ListOffsetsIgnoresIsolationLevel,
    /// A share partition starts at its first stored batch, above offsets that were only acquired.
    LoadSkipsGap,
    /// An acquisition lock ends after half of its duration.
    LockEndsEarly,
    AcceptanceIsConfirmedBeforeWrite,
    ShareFetchIgnoresIsolationLevel,
    /// No follower fetches its log again, and no tombstone waits for one. Kafka 4.4.0 has this bug.
    ReplicationIgnoresCompaction,
    CaughtUpTimeIsNotStored,
}

/// Each bug, a workload that exposes it, and the invariants that it may violate first.
pub(crate) const BUGS: [(Bug, Workload, &[Invariant]); 45] = [
    (Bug::FollowerTruncatesToHighWatermark, Producers, &[IsrAndElrHaveCommittedLog]),
    (Bug::HighWatermarkIgnoresProposedMember, Producers, &[MaximalIsrCoversIsrAndElr]),
    (Bug::IsrShrinksBeforeControllerResponse, Producers, &[MaximalIsrCoversIsrAndElr]),
    (Bug::FollowerJoinsIsrBelowEpochStart, Producers, &[IsrAndElrHaveCommittedLog]),
    (Bug::BrokerEpochsAreIgnored, Producers, &[IsrAndElrHaveCommittedLog]),
    (Bug::AnyErrorWithdrawsProposal, Producers, &[MaximalIsrCoversIsrAndElr]),
    (
        Bug::HighWatermarkRisesUnderMinIsr,
        Producers,
        &[IsrAndElrHaveCommittedLog, MaximalIsrCoversIsrAndElr],
    ),
    (
        Bug::LeaderEpochsAreNotChecked,
        Producers,
        &[IsrAndElrHaveCommittedLog, ReplicaMatchesCommittedLog, FollowerOffsetIsAccurate],
    ),
    (Bug::FollowerOffsetsKeptAfterReelection, Producers, &[FollowerOffsetIsAccurate]),
    (Bug::EpochIsAssignedWithFirstRecord, Producers, &[ReplicasConverge]),
    (
        Bug::DivergenceCheckIgnoresEpochs,
        Producers,
        &[IsrAndElrHaveCommittedLog, ReplicaMatchesCommittedLog, FollowerOffsetIsAccurate],
    ),
    (
        Bug::DivergingFetchIsRecorded,
        Producers,
        &[IsrAndElrHaveCommittedLog, FollowerOffsetIsAccurate],
    ),
    (Bug::FollowerTakesDivergingHighWatermark, Producers, &[ReplicaMatchesCommittedLog]),
    (Bug::TruncationKeepsEmptyEpoch, Producers, &[ReplicasConverge]),
    (Bug::OlderRegistrationIsApplied, Producers, &[MaximalIsrCoversIsrAndElr]),
    (Bug::WriteIsAcknowledgedOneOffsetEarly, Producers, &[AcknowledgedWriteIsCommitted]),
    (
        Bug::EqualRegistrationDropsProposal,
        Producers,
        &[IsrAndElrHaveCommittedLog, MaximalIsrCoversIsrAndElr],
    ),
    (Bug::FollowerOffsetsKeptAfterSkippedEpoch, Producers, &[FollowerOffsetIsAccurate]),
    (Bug::FollowerFailsIfLogStartIsInsideBatch, Producers, &[ReplicasConverge]),
    (Bug::LoadedGroupsCountAsCommitted, ExactlyOnce, &[LoadedRecordsAreCommitted]),
    (Bug::LoadedTransactionsCountAsCommitted, ExactlyOnce, &[LoadedRecordsAreCommitted]),
    (Bug::ImageOfEarlierIncarnationIsApplied, Producers, &[NoStaleMetadataImage]),
    (Bug::CoordinatorDoesNotResign, ExactlyOnce, &[CoordinatorsMatchLeadership]),
    (Bug::CleanShutdownWithoutFlush, Producers, &[CleanShutdownLosesNoRecord]),
    (Bug::UnstableOffsetIsUsed, ExactlyOnce, &[NoLoss, NoDuplicate]),
    (Bug::AbortedTransactionsAreIgnored, ExactlyOnce, &[NoAbortedRecord]),
    (Bug::RetryHasNewProducerId, Producers, &[NoDuplicate]),
    (Bug::RevokedPartitionIsUsed, ExactlyOnce, &[OneConsumerPerPartition]),
    (Bug::RecordsAreInsertedTooLate, ExactlyOnce, &[ResponseIsWellFormed]),
    (Bug::FetchIgnoresSegmentBytes, LargeBatches, &[FetchedBytesFitSegment]),
    (Bug::FetchIgnoresOffsetRange, CompactedLog, &[FetchedOffsetsFitSegment]),
    (Bug::BatchAboveSegmentBytesIsAppended, LargeBatches, &[BatchFitsSegment]),
    (Bug::FetchIgnoresMaxBytes, Producers, &[FetchKeepsByteLimits]),
    (Bug::FetchIgnoresIsolationLevel, ExactlyOnce, &[ConsumerReadsCommittedLog]),
    (Bug::FetchDoesNotWait, Producers, &[FetchWaitsUntilRecordsArrive]),
    (Bug::DelayedFetchIsNotWoken, Producers, &[FetchWaitsUntilRecordsArrive]),
    (Bug::LeaderHintHasPreviousEpoch, Producers, &[LeaderHintIsAccurate]),
    (Bug::ListOffsetsIgnoresHighWatermark, Producers, &[ListedOffsetIsCorrect]),
    (Bug::ListOffsetsIgnoresIsolationLevel, ExactlyOnce, &[ListedOffsetIsCorrect]),
    (Bug::LoadSkipsGap, ShareGroups, &[RecordIsDeliveredOrArchived]),
    (Bug::LockEndsEarly, ShareGroups, &[OneMemberPerRecord]),
    (Bug::AcceptanceIsConfirmedBeforeWrite, ShareGroups, &[NoDeliveryAfterAcceptance]),
    (Bug::ShareFetchIgnoresIsolationLevel, ShareGroups, &[NoAbortedRecord]),
    (Bug::ReplicationIgnoresCompaction, Compaction, &[ReplicasServeSameValues]),
    (Bug::CaughtUpTimeIsNotStored, Compaction, &[ReplicasServeSameValues]),
];

type IsrResults = Vec<(TopicIdPartition, Result<AcceptedIsr, ErrorCode>)>;

/// The state that the injected bugs keep on one broker.
#[derive(Default)]
pub(super) struct BugState {
    /// The last recorded fetch of each follower: its broker epoch and its parameters.
    fetches: BTreeMap<(TopicIdPartition, i32), (i64, FetchParams)>,
    /// The leader epoch and the fetch offset of each partition in the last request to a leader.
    positions: BTreeMap<(i32, TopicIdPartition), (i32, i64)>,
    /// The last partition registration of each replica, with which `reopen` opens its log.
    last_changes: BTreeMap<TopicIdPartition, ReplicaChange>,
}

pub(super) fn alter_partition_results(
    request: &AlterPartitionRequest,
    results: Result<IsrResults, ErrorCode>,
    cx: &Context,
) -> Result<IsrResults, ErrorCode> {
    if !cx.has_bug(Bug::AnyErrorWithdrawsProposal) {
        return results;
    }
    let rejection = ErrorCode::IneligibleReplica;
    Ok(match results {
        Ok(results) => results.into_iter().map(|it| (it.0, it.1.or(Err(rejection)))).collect(),
        Err(_) => request.partitions.iter().map(|it| (it.partition, Err(rejection))).collect(),
    })
}

impl Broker {
    pub(super) fn inject_stale_broker_epoch(&mut self, cx: &Context) {
        if let Some(epoch) = self.lifecycle.registration().previous_epoch
            && cx.has_bug(Bug::ImageOfEarlierIncarnationIsApplied)
        {
            self.replication.set_broker_epoch(epoch);
        }
    }

    /// Executes `MetadataStep::Update`.
    pub(super) fn update_with_bugs(&mut self, change: ReplicaChange, cx: &mut Context) {
        let id = change.id;
        let new = self.loader.image().partition(id.topic_id, id.partition).unwrap().clone();
        let old = self.replica(id).unwrap();
        let (is_now_leader, was_leader) = (new.leader() == Some(self.id), old.is_leader());
        let skipped_epochs = new.leader_epoch() - old.leader_epoch() - 1;
        let has_older_epoch = new.partition_epoch() < old.partition_epoch();
        let is_same_epoch =
            new.partition_epoch() == old.partition_epoch() && old.has_pending_isr_change();
        let high_watermark = old.log().high_watermark();
        cx.coverage.reach_if(
            is_now_leader && was_leader && skipped_epochs > 0,
            RareState::LeaderSkippedAnEpoch,
        );
        cx.coverage.reach_if(has_older_epoch, RareState::MetadataOlderThanAlterPartitionResponse);
        cx.coverage.reach_if(is_same_epoch, RareState::SameEpochDuringPendingIsrChange);

        self.bugs.last_changes.insert(id, change.clone());
        self.replication.update(change, self.logs.get_mut(&id).unwrap(), cx.now).unwrap();
        match cx.bug {
            Some(Bug::FollowerTruncatesToHighWatermark)
                if !is_now_leader && skipped_epochs >= 0 =>
            {
                self.reopen(id, |storage| storage.truncate_to(high_watermark), cx);
            }
            Some(Bug::OlderRegistrationIsApplied) if has_older_epoch => self.reopen(id, |_| {}, cx),
            Some(Bug::EqualRegistrationDropsProposal) if is_same_epoch => {
                for in_flight in self.in_flight.values() {
                    if let InFlightRequest::AlterPartition(request) = in_flight {
                        let results = Ok([(id, Err(ErrorCode::IneligibleReplica))]);
                        self.replication
                            .handle_alter_partition_response(request.id, results, cx.now);
                    }
                }
            }
            Some(Bug::FollowerOffsetsKeptAfterReelection) if is_now_leader && !was_leader => {
                self.replay_follower_fetches(id, cx);
            }
            Some(Bug::FollowerOffsetsKeptAfterSkippedEpoch)
                if is_now_leader && was_leader && skipped_epochs > 0 =>
            {
                self.replay_follower_fetches(id, cx);
            }
            Some(Bug::FollowerOffsetsKeptAfterSkippedEpoch) if !is_now_leader => {
                self.bugs.fetches.retain(|key, _| key.0 != id);
            }
            _ => {}
        }
    }

    /// Applies `change` to a stored log, and reopens the log with its last partition registration.
    fn reopen(
        &mut self,
        id: TopicIdPartition,
        change: impl FnOnce(&mut Storage),
        cx: &mut Context,
    ) {
        self.check_local_replicas(cx);
        self.write_high_watermarks();
        self.replication.remove(self.logs.get_mut(&id).unwrap(), RemovalReason::NotReplica);
        change(self.disk.logs.get_mut(&id).unwrap());
        self.open(self.bugs.last_changes[&id].clone(), cx);
    }

    fn replay_follower_fetches(&mut self, id: TopicIdPartition, cx: &mut Context) {
        for ((_, follower), (epoch, params)) in
            self.bugs.fetches.clone().into_iter().filter(|it| it.0.0 == id)
        {
            self.record_follower_fetch(id, (follower, epoch), params, cx);
        }
    }

    /// Makes the leader record a follower's fetch position without checking any epoch.
    fn record_follower_fetch(
        &mut self,
        id: TopicIdPartition,
        (follower, broker_epoch): (i32, i64),
        params: FetchParams,
        cx: &mut Context,
    ) {
        let origin =
            FetchOrigin::follower(cx.scenario.replica_fetch_version, follower, broker_epoch);
        let params = FetchParams { leader_epoch: None, last_fetched_epoch: None, ..params };
        let _ = self.replication.read(self.logs.get_mut(&id).unwrap(), &origin, &params, cx.now);
    }

    /// Reads one partition for a follower's fetch, with the injected bug. Retries of a delayed
    /// fetch do not call this.
    pub(super) fn read_with_bugs(
        &mut self,
        fetch: &mut DelayedFetch,
        call: &FetchCall,
        follower: (i32, i64),
        cx: &mut Context,
    ) -> bool {
        let id = partition_id(call);
        let params = *call.params();
        let replica = self.replica(id).filter(|it| it.is_leader());
        let Some(replica) = replica.filter(|it| params.leader_epoch == Some(it.leader_epoch()))
        else {
            return self.read(fetch, call, cx);
        };
        let log = replica.log().clone();
        let (current, earlier) = log.epochs().entries().split_last().unwrap();
        let diverging = log.validate_fetch(params.fetch_offset, params.last_fetched_epoch);
        match cx.bug {
            Some(Bug::EpochIsAssignedWithFirstRecord)
                if current.start_offset == log.end_offset()
                    && params.last_fetched_epoch > earlier.last().map(|it| it.epoch) =>
            {
                fetch.exchange.fail(call, ErrorCode::OffsetOutOfRange);
                return false;
            }
            Some(Bug::FollowerJoinsIsrBelowEpochStart)
                if (log.high_watermark()..current.start_offset).contains(&params.fetch_offset)
                    && diverging == Ok(None)
                    && replica.isr().all(|member| member != follower.0) =>
            {
                // The leader proposes the follower for the ISR at the epoch's start offset, and
                // then records its real offset.
                self.record_follower_fetch(
                    id,
                    follower,
                    FetchParams { fetch_offset: current.start_offset, ..params },
                    cx,
                );
            }
            _ => {}
        }
        let has_records = self.read(fetch, call, cx);
        if matches!(diverging, Ok(Some(_))) && cx.has_bug(Bug::DivergingFetchIsRecorded) {
            let fetch_offset = params.fetch_offset.min(log.end_offset());
            self.record_follower_fetch(id, follower, FetchParams { fetch_offset, ..params }, cx);
        } else if diverging == Ok(None) {
            self.bugs.fetches.insert((id, follower.0), (follower.1, params));
        }
        has_records
    }

    pub(super) fn record_fetch_positions(&mut self, leader_id: i32, cx: &Context) {
        if cx.has_bug(Bug::LeaderEpochsAreNotChecked) {
            for it in self.replication.manager().partitions() {
                let position = (it.leader_epoch(), it.log().end_offset());
                self.bugs.positions.insert((leader_id, it.id()), position);
            }
        }
    }

    pub(super) fn inject_fetch_response_bug(
        &mut self,
        leader_id: i32,
        response: &mut FetchResponse,
        cx: &mut Context,
    ) {
        for topic in response.responses.iter_mut().filter(|_| cx.bug.is_some()).collect::<Vec<_>>()
        {
            for data in topic.partitions.iter_mut().filter(|data| data.error_code == 0) {
                let id = TopicIdPartition::new(topic.topic_id.into(), data.partition_index);
                self.inject_partition_data_bug(leader_id, id, data, cx);
            }
        }
    }

    fn inject_partition_data_bug(
        &mut self,
        leader_id: i32,
        id: TopicIdPartition,
        data: &mut PartitionData,
        cx: &mut Context,
    ) {
        let Some(replica) = self.replica(id).filter(|it| !it.is_leader()) else { return };
        let log = replica.log();
        let EpochEndOffset { epoch, end_offset, .. } = data.diverging_epoch;
        let truncation =
            (epoch != -1).then(|| log.truncation_offset(OffsetAndEpoch::new(end_offset, epoch)));
        let first = RecordBatch::read_first(data.records.as_deref().unwrap_or(&[]));
        let overlaps = first.is_ok_and(|it| it.0.header().base_offset < log.end_offset());
        match (cx.bug.unwrap(), truncation) {
            // The follower takes the high watermark now, and truncates only on the next response.
            (Bug::FollowerTakesDivergingHighWatermark, Some(_))
                if log.high_watermark() < data.high_watermark.min(log.end_offset()) =>
            {
                (data.diverging_epoch, data.log_start_offset) = (EpochEndOffset::default(), 0);
            }
            (Bug::TruncationKeepsEmptyEpoch, Some(offset)) if offset == log.end_offset() => {
                data.error_code = ErrorCode::UnknownServerError.code();
            }
            (Bug::FollowerFailsIfLogStartIsInsideBatch, Some(_)) => data.log_start_offset = 0,
            (Bug::FollowerFailsIfLogStartIsInsideBatch, None)
                if overlaps && log.start_offset() < log.end_offset() =>
            {
                data.error_code = ErrorCode::FencedLeaderEpoch.code();
            }
            (Bug::LeaderEpochsAreNotChecked, Some(offset))
                if self.bugs.positions.get(&(leader_id, id)).is_some_and(|&(epoch, end)| {
                    epoch < replica.leader_epoch() && end == log.end_offset()
                }) && offset >= log.start_offset() =>
            {
                self.reopen(id, |storage| storage.truncate_to(offset), cx);
            }
            _ => {}
        }
    }

    /// Completes ISR proposals before the controller has seen them.
    pub(super) fn inject_early_isr_changes(
        &mut self,
        request: &AlterPartitionRequest,
        cx: &Context,
    ) {
        let results = request.partitions.iter().filter_map(|proposal| {
            let replica = self.replica(proposal.partition).filter(|it| it.is_leader())?;
            let isr: Vec<_> = proposal.isr.iter().map(|member| member.broker_id).collect();
            let result = match (cx.bug?, isr.len() > replica.isr().count()) {
                (Bug::HighWatermarkIgnoresProposedMember, true) => {
                    Err(ErrorCode::IneligibleReplica)
                }
                (Bug::IsrShrinksBeforeControllerResponse, false) => {
                    let (leader_epoch, partition_epoch) =
                        (proposal.leader_epoch, proposal.partition_epoch);
                    Ok(AcceptedIsr { leader_epoch, partition_epoch, isr })
                }
                _ => return None,
            };
            Some((proposal.partition, result))
        });
        let results: Vec<_> = results.collect();
        if !results.is_empty() {
            self.replication.handle_alter_partition_response(request.id, Ok(results), cx.now);
        }
    }

    pub(super) fn inject_early_acks(&mut self, cx: &mut Context) {
        if cx.has_bug(Bug::WriteIsAcknowledgedOneOffsetEarly) {
            let almost_committed = self.delayed_writes.iter().find(|(_, write)| {
                self.replica(write.id)
                    .is_some_and(|it| it.log().high_watermark() >= write.last_offset)
            });
            if let Some((&request, _)) = almost_committed {
                self.complete_write(request, ErrorCode::None, cx);
            }
        }
    }
}
