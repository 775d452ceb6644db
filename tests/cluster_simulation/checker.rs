//! The invariants of a cluster, which are checked against the [`CommittedLog`] of each partition.

use crate::broker::Broker;
use crate::committed_log::CommittedLog;
use crate::controller::{Controller, Partition};
use crate::network::Member;
use crate::scenario::{ORDERS_TOPIC, Workload, topic_name};
use crate::share_ledger::ShareLedger;
use crate::storage::Storage;
use kafka_coordination::TopicIdPartition;
use kafka_coordination::partition;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invariant {
    /// PR-12: no two different records are committed at the same offset.
    OneRecordPerCommittedOffset,
    /// PR-13: a write that is acknowledged with `acks=all` is in the committed log at its offsets.
    AcknowledgedWriteIsCommitted,
    /// PR-14: each member of the controller's ISR and ELR has the whole committed log. A broker
    /// that has lost data is exempt until it re-registers.
    IsrAndElrHaveCommittedLog,
    /// PR-15: below its own high watermark, each replica equals the committed log.
    ReplicaMatchesCommittedLog,
    /// PR-16: unless the leader is under min ISR, its maximal ISR includes the controller's ISR and
    /// ELR.
    MaximalIsrCoversIsrAndElr,
    /// PR-17: an ISR member has the leader's records up to the log end offset that the leader has
    /// recorded for that member.
    FollowerOffsetIsAccurate,
    /// PR-18: after the faults, all replicas are in the ISR with equal records, each high watermark
    /// is the log end offset, and there is no pending ISR change, delayed operation or failed
    /// partition.
    ReplicasConverge,
    /// A replica that reaches the end of the committed log gives a `read_committed` consumer the
    /// same value of each key as that log.
    ReplicasServeSameValues,
    /// A replica that ends where the committed log ends has the open transactions of that log.
    ReplicasHaveSameOpenTransactions,
    /// A replica has each committed, live record that Kafka's would have. An operator can elect any
    /// replica at any time, so this holds after each change of a follower's log.
    ReplicaKeepsLiveRecords,
    /// CM-12: a broker acts on no metadata image that is older than its own registration.
    NoStaleMetadataImage,
    /// CM-13: a broker hosts a coordinator exactly for the partitions that it leads in its metadata
    /// image, and in that leader epoch.
    CoordinatorsMatchLeadership,
    /// CM-14: a broker claims a clean shutdown only if it has lost no record.
    CleanShutdownLosesNoRecord,
    /// A coordinator sends no response or marker that depends on a loaded but uncommitted record.
    LoadedRecordsAreCommitted,
    /// An idempotent producer's batch is committed once, and each input is in the output once.
    NoDuplicate,
    /// No acknowledged transaction or offset is lost, and no input is skipped.
    NoLoss,
    /// The records that a producer has reported as delivered are in the order of their sending.
    RecordsKeepTheirOrder,
    /// A `read_committed` consumer gets no record of a transaction that was not committed.
    NoAbortedRecord,
    /// No partition has two consumers.
    OneConsumerPerPartition,
    /// A share group finishes each committed record, and only by its acknowledgement or its last
    /// delivery.
    RecordIsDeliveredOrArchived,
    /// A leader gives a record to no member of a share group while one holds it.
    OneMemberPerRecord,
    /// Once a leader has confirmed the acceptance of a record, neither it nor a later leader
    /// delivers the record again, apart from the cases that [`ShareLedger`] explains.
    NoDeliveryAfterAcceptance,
    /// A consumer gets the batches of the committed log, in order, and at least one if there is any
    /// that it may read.
    ConsumerReadsCommittedLog,
    /// `ListOffsets` returns what was true of the committed log at some time during the request.
    ListedOffsetIsCorrect,
    /// A response can be decoded, has no trailing bytes, and has the partitions of its request.
    ResponseIsWellFormed,
    /// The current leader in a response was the leader of that epoch, at that endpoint (KIP-951).
    LeaderHintIsAccurate,
    /// Only the first batch of a response exceeds a limit of the request, and it is complete.
    FetchKeepsByteLimits,
    /// A fetch without records or errors waits for `max_wait_ms`, and new records end the wait.
    FetchWaitsUntilRecordsArrive,
    /// A follower gets no batch that is larger than `segment.bytes`.
    BatchFitsSegment,
    /// A follower gets no more than `segment.bytes` of a partition at once.
    FetchedBytesFitSegment,
    /// A follower gets no offsets of a partition at once that are more than `i32::MAX` apart.
    FetchedOffsetsFitSegment,
    /// After the faults, all clients finish their work.
    ClientsFinish,
    /// The crate reports no call that its host has left out.
    HostMakesAllCalls,
    /// No follower warns that its leader rejects it, which no injected fault explains.
    NoRejectedFollower,
    /// Neither the crate nor the simulation panics.
    NoPanic,
}

impl Invariant {
    const fn holds_with_unclean_elections(self) -> bool {
        matches!(
            self,
            Self::ReplicasConverge
                | Self::ClientsFinish
                | Self::ResponseIsWellFormed
                | Self::LeaderHintIsAccurate
                | Self::FetchKeepsByteLimits
                | Self::FetchWaitsUntilRecordsArrive
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    pub(crate) invariant: Invariant,
    pub(crate) detail: String,
}

pub(crate) struct Checker {
    pub(crate) violation: Option<Violation>,
    /// The broker that has lost data, and has not registered since.
    pub(crate) broker_with_data_loss: Option<i32>,
    /// The partitions that each consumer uses now.
    pub(crate) owned: BTreeMap<String, Vec<TopicIdPartition>>,
    pub(crate) shares: ShareLedger,
    /// The member id of the consumer that was assigned a partition, by partition and member epoch.
    assignments: BTreeMap<(TopicIdPartition, i32), String>,
    committed: BTreeMap<TopicIdPartition, CommittedLog>,
    has_unclean_elections: bool,
    has_ended: bool,
}

impl Checker {
    pub(crate) fn new(workload: Workload) -> Self {
        Self {
            violation: None,
            broker_with_data_loss: None,
            owned: BTreeMap::new(),
            shares: ShareLedger::default(),
            assignments: BTreeMap::new(),
            committed: BTreeMap::new(),
            has_unclean_elections: workload == Workload::UncleanElections,
            has_ended: false,
        }
    }

    /// Records a violation, which ends the run, unless unclean elections permit it.
    pub(crate) fn fail(&mut self, invariant: Invariant, detail: String) {
        let is_permitted = self.has_unclean_elections && !invariant.holds_with_unclean_elections();
        if !is_permitted && !self.has_ended {
            (self.violation, self.has_ended) = (Some(Violation { invariant, detail }), true);
        }
    }

    /// Ends a run that has reached a state for which the crate promises nothing.
    pub(crate) const fn end_without_violation(&mut self) {
        self.has_ended = true;
    }

    pub(crate) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(crate) fn log(&self, id: TopicIdPartition) -> &CommittedLog {
        &self.committed[&id]
    }

    pub(crate) fn log_mut(&mut self, id: TopicIdPartition) -> &mut CommittedLog {
        self.committed.entry(id).or_default()
    }

    /// The logs that a request for `id` may reach. By name, those are the logs of all topics that
    /// have ever had the name.
    pub(crate) fn logs_of(
        &self,
        id: TopicIdPartition,
        is_by_name: bool,
    ) -> impl Iterator<Item = &CommittedLog> {
        let name = |id: TopicIdPartition| (topic_name(id.topic_id), id.partition);
        let logs = self.committed.iter();
        logs.filter(move |it| *it.0 == id || is_by_name && name(*it.0) == name(id)).map(|it| it.1)
    }

    /// Checks that a response for `id` is true of one of the [logs](Self::logs_of) that its request
    /// may have reached.
    pub(crate) fn check_log(
        &mut self,
        invariant: Invariant,
        id: TopicIdPartition,
        is_by_name: bool,
        check: impl Fn(&CommittedLog) -> Result<(), String>,
    ) {
        if let Err(detail) = check(self.log(id))
            && self.logs_of(id, is_by_name).all(|log| check(log).is_err())
        {
            self.fail(invariant, format!("{id:?}: {detail}"));
        }
    }

    /// Passes an event of a share partition to the ledger.
    pub(crate) fn check_shares(
        &mut self,
        id: TopicIdPartition,
        check: impl FnOnce(&mut ShareLedger, &CommittedLog) -> Result<(), Violation>,
    ) {
        if let Err(Violation { invariant, detail }) = check(&mut self.shares, &self.committed[&id])
        {
            self.fail(invariant, detail);
        }
    }

    /// Checks the `current_leader` of a response: a leader id and its epoch, or -1 for the epoch.
    /// Kafka looks it up by name, even if the request has a topic id.
    pub(crate) fn check_leader_hint(&mut self, id: TopicIdPartition, (leader, epoch): (i32, i32)) {
        if epoch == -1 {
            return;
        }
        self.check_log(Invariant::LeaderHintIsAccurate, id, true, |log| {
            let is_accurate = log.leaders.get(epoch as usize) == Some(&leader);
            if is_accurate { Ok(()) } else { Err(format!("broker {leader} in epoch {epoch}")) }
        });
    }

    /// Extends the committed log up to a leader's high watermark, and checks that the replica
    /// equals the committed log below its high watermark (PR-12, PR-15).
    pub(crate) fn check_replica(
        &mut self,
        broker: i32,
        replica: &partition::Partition,
        disk: &mut Storage,
    ) {
        let (id, high_watermark) = (replica.id(), replica.log().high_watermark());
        let log = self.committed.entry(id).or_default();
        if replica.is_leader() {
            let start_offset = replica.log().start_offset();
            log.start_offset = log.start_offset.max(start_offset);
            log.latest_leader = log.latest_leader.max((replica.leader_epoch(), start_offset));
        }
        if self.has_unclean_elections || log.matching_prefix_end(disk) >= high_watermark {
            return;
        }
        let offset = disk.verified_offset;
        if !replica.is_leader() || offset != log.end_offset() {
            let invariant = if replica.is_leader() {
                Invariant::OneRecordPerCommittedOffset
            } else {
                Invariant::ReplicaMatchesCommittedLog
            };
            let detail =
                format!("{id:?} on broker {broker} differs at {offset} < {high_watermark}");
            return self.fail(invariant, detail);
        }
        // The producers of the orders know which of their records may be there twice.
        if let Some(first) = log.extend(disk, high_watermark)
            && id.topic_id != ORDERS_TOPIC
        {
            self.fail(Invariant::NoDuplicate, format!("{id:?} has the batch at {first} twice"));
        }
    }

    /// Checks that the ISR and ELR members have the committed log (PR-14), and that each leader's
    /// maximal ISR and follower offsets are safe (PR-16, PR-17).
    pub(crate) fn check_replicas(&mut self, controller: &Controller, brokers: &mut [Broker]) {
        if self.has_unclean_elections {
            return;
        }
        for (&id, partition) in &controller.partitions {
            let log = self.committed.entry(id).or_default();
            let lacking_records = partition.electable_replicas().find(|broker| {
                let member = &mut brokers[*broker as usize];
                let end_offset = member.replica(id).map_or(i64::MAX, |it| it.log().end_offset());
                let disk = member.disk.logs.get_mut(&id);
                let offset = disk.map_or(0, |disk| log.matching_prefix_end(disk)).min(end_offset);
                offset < log.end_offset() && Some(*broker) != self.broker_with_data_loss
            });
            if let Some(broker) = lacking_records {
                self.fail(
                    Invariant::IsrAndElrHaveCommittedLog,
                    format!("broker {broker} lacks records of {id:?}"),
                );
            }
            if let Some(leader) = partition.leader.map(|leader| &brokers[leader as usize])
                && let Some(replica) = leader.replica(id)
                && replica.leader_epoch() == partition.leader_epoch
            {
                self.check_leader(replica, partition, controller, brokers);
            }
        }
    }

    fn check_leader(
        &mut self,
        replica: &partition::Partition,
        partition: &Partition,
        controller: &Controller,
        brokers: &[Broker],
    ) {
        let id = replica.id();
        let disk = |broker: i32| brokers[broker as usize].disk.logs.get(&id);
        let leader = partition.leader.unwrap();
        let is_in_maximal_isr = |broker: i32| {
            let mut followers = replica.followers().iter();
            broker == leader || followers.any(|it| it.id() == broker && it.is_in_maximal_isr())
        };
        if !replica.is_under_min_isr()
            && let Some(broker) =
                partition.electable_replicas().find(|broker| !is_in_maximal_isr(*broker))
        {
            self.fail(
                Invariant::MaximalIsrCoversIsrAndElr,
                format!("{id:?} does not wait for broker {broker}"),
            );
        }
        for follower in replica.followers() {
            let (broker, last) = (follower.id(), follower.log_end_offset() - 1);
            if partition.isr.contains(&broker)
                && Some(broker) != self.broker_with_data_loss
                && Some(follower.broker_epoch()) == controller.broker_epoch(broker)
                && last >= self.log(id).start_offset.max(self.log(id).compacted_offset)
                && !disk(broker)
                    .is_some_and(|it| it.batch_at(last) == disk(leader).unwrap().batch_at(last))
            {
                self.fail(
                    Invariant::FollowerOffsetIsAccurate,
                    format!("broker {broker} lacks offset {last} of {id:?}"),
                );
            }
        }
    }

    /// Checks that a coordinator assigns no partition that another of its members still uses, and
    /// that no two coordinators assign a partition differently in the same member epoch.
    pub(crate) fn check_assignment(
        &mut self,
        member: &Member,
        partitions: &[TopicIdPartition],
        mut is_member: impl FnMut(&str) -> bool,
    ) {
        for id in partitions {
            let first =
                self.assignments.entry((*id, member.epoch)).or_insert_with(|| member.id.clone());
            let mut other_owner = Some(first.clone()).filter(|first| *first != member.id);
            if !self.owned.get(&member.id).is_none_or(|owned| owned.contains(id)) {
                let mut others = self.owned.iter().filter(|(_, owned)| owned.contains(id));
                // The other member was last assigned the partition in an earlier epoch, so this
                // coordinator is not stale.
                let is_earlier = |other: &str| {
                    let mut later = self.assignments.range((*id, member.epoch)..=(*id, i32::MAX));
                    later.all(|(_, assignee)| assignee != other)
                };
                let other = others.find(|(other, _)| is_earlier(other) && is_member(other));
                other_owner = other_owner.or_else(|| other.map(|(other, _)| other.clone()));
            }
            if let Some(other_owner) = other_owner {
                self.fail(
                    Invariant::OneConsumerPerPartition,
                    format!("{id:?}: {member:?} and {other_owner}"),
                );
            }
        }
    }
}

/// Returns the reason why the replicas have not converged yet (PR-18), if any.
pub(crate) fn convergence_failure(
    controller: &Controller,
    brokers: &[Broker],
    checker: &Checker,
) -> Option<String> {
    controller.partitions.iter().find_map(|(&id, partition)| {
        let replicas = partition.replicas.iter().map(|broker| {
            let broker = &brokers[*broker as usize];
            broker.replica(id).zip(broker.disk.logs.get(&id))
        });
        let Some(replicas) = replicas.collect::<Option<Vec<_>>>() else {
            return Some(format!("{id:?} is not open everywhere: {partition:?}"));
        };
        let start_offset = checker.log(id).start_offset.max(checker.log(id).compacted_offset);
        // A follower's log start offset may be higher, if it came from an earlier leader.
        let leader = replicas.iter().find(|it| it.0.is_leader());
        let leader_start_offset = leader.map_or(0, |it| it.0.log().start_offset());
        let batches =
            |disk: &Storage| disk.batches_from(start_offset).iter().map(|it| it.0).collect();
        let (first, first_batches): (_, Vec<_>) = (replicas[0].0, batches(replicas[0].1));
        let has_converged = partition.isr.len() == replicas.len()
            && replicas.iter().all(|(replica, disk)| {
                replica.leader_epoch() == partition.leader_epoch
                    && !replica.is_failed()
                    && !replica.has_pending_isr_change()
                    && replica.log().start_offset() >= leader_start_offset
                    && replica.log().end_offset() == first.log().end_offset()
                    && replica.log().high_watermark() == first.log().end_offset()
                    && batches(disk) == first_batches
            });
        let replicas: Vec<_> = replicas.iter().map(|it| it.0).collect();
        (!has_converged).then(|| format!("{partition:?} has the replicas {replicas:?}"))
    })
}
