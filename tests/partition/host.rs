//! The test host: the replica manager of broker 1, with one partition whose replicas are 1, 2 and
//! 3.

use kafka_coordination::partition::{
    AcceptedIsr, Acks, AlterPartitionRequest, BrokerState, Effect, FetchRead, FetchedBatch,
    FetchedPartition, FollowerFetch, LogOperation, LogState, Partition, PartitionKey, Registration,
    ReplicaManager, ReplicationConfig,
};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicId, TopicIdPartition};

pub(crate) const ID: TopicIdPartition = TopicIdPartition::new(TopicId::from_u128(7), 0);
pub(crate) const ACKS_ALL: Acks = Acks::All { request: RequestId(1), timeout_ms: 60_000 };

pub(crate) struct Host {
    pub(crate) manager: ReplicaManager,
    pub(crate) key: PartitionKey,
    pub(crate) now: Monotonic,
    responses: Vec<ErrorCode>,
    alter_partition: Option<AlterPartitionRequest>,
}

impl Host {
    pub(crate) fn new(min_isr: u32) -> Self {
        Self::with(ReplicationConfig::default(), LogState::default(), min_isr)
    }

    pub(crate) fn with(config: ReplicationConfig, log: LogState, min_isr: u32) -> Self {
        let now = Monotonic::default();
        let mut manager = ReplicaManager::new(config, 1, now).unwrap();
        manager.set_broker_epoch(100);
        let key = manager.open(ID, "orders".into(), log, min_isr).unwrap();
        let mut host = Self { manager, key, now, responses: Vec::new(), alter_partition: None };
        (1..=3).for_each(|id| host.set_fenced(id, false));
        host
    }

    pub(crate) fn set_fenced(&mut self, id: i32, is_fenced: bool) {
        let epoch = i64::from(id) * 100;
        let state = BrokerState { epoch, is_fenced, is_shutting_down: false, rack: None };
        self.manager.update_broker(id, Some(state), self.now);
    }

    /// Applies a partition registration. `epochs` is the leader epoch and the partition epoch.
    pub(crate) fn apply_registration(&mut self, leader: i32, epochs: (i32, i32), isr: &[i32]) {
        let registration = registration(leader, epochs, isr);
        let _ = self.manager.apply_registration(self.key, &registration, self.now).unwrap();
    }

    pub(crate) fn append(&mut self, records: i64, acks: Acks) {
        let append = self.manager.begin_append(self.key, acks, None).unwrap();
        let last_offset = append.base_offset() + records - 1;
        self.manager.appended(append, last_offset, self.now).unwrap();
    }

    /// Serves a fetch of this follower from `offset`.
    pub(crate) fn fetch(&mut self, replica_id: i32, offset: i64) -> FetchRead {
        self.manager.follower_fetch(self.key, &fetch(replica_id, offset), self.now).unwrap()
    }

    /// Runs one fetch of this broker from its leader, and executes the resulting log operation.
    pub(crate) fn fetch_from_leader(
        &mut self,
        response: FetchedPartition,
        batches: &[FetchedBatch],
    ) -> Option<LogOperation> {
        let leader = self.partition().leader_id().unwrap();
        let (manager, batches) = (&mut self.manager, batches.iter().copied());
        let (fetch, _) = manager.begin_fetch(leader, self.now).unwrap();
        let update = manager.handle_fetch_response(&fetch, self.key, &response, batches, self.now);
        let operation = update.map(|update| {
            let operation = update.operation();
            manager.log_updated(update).unwrap();
            operation
        });
        manager.finish_fetch(fetch, ErrorCode::None, self.now);
        operation
    }

    pub(crate) fn advance(&mut self, ms: i64) {
        self.now = self.now.saturating_add(ms);
        self.manager.handle_timeout(self.now);
    }

    /// Returns the `AlterPartition` request that was sent since the last call.
    pub(crate) fn take_alter_partition(&mut self) -> Option<AlterPartitionRequest> {
        self.poll();
        self.alter_partition.take()
    }

    /// Delivers the controller's response to the pending `AlterPartition` request: the new
    /// partition epoch, or an error.
    pub(crate) fn respond_to_alter_partition(&mut self, result: Result<i32, ErrorCode>) {
        let request = self.take_alter_partition().unwrap();
        let proposal = &request.partitions[0];
        let result = result.map(|partition_epoch| AcceptedIsr {
            leader_epoch: proposal.leader_epoch,
            partition_epoch,
            isr: proposal.isr.iter().map(|member| member.broker_id).collect(),
        });
        self.manager.handle_alter_partition_response(request.id, [(ID, result)], self.now);
    }

    /// Accepts the pending `AlterPartition` request as the controller would, and returns the
    /// request, if there is one.
    pub(crate) fn accept_alter_partition(&mut self) -> Option<AlterPartitionRequest> {
        self.poll();
        let request = self.alter_partition.clone()?;
        self.respond_to_alter_partition(Ok(self.partition().partition_epoch() + 1));
        Some(request)
    }

    /// Returns the error codes of the delayed operations that have completed since the last call.
    pub(crate) fn responses(&mut self) -> Vec<ErrorCode> {
        self.poll();
        std::mem::take(&mut self.responses)
    }

    pub(crate) fn partition(&self) -> &Partition {
        self.manager.partition(self.key).unwrap()
    }

    fn poll(&mut self) {
        while let Some(effect) = self.manager.poll_effect() {
            match effect {
                Effect::ProduceResponse { error, .. }
                | Effect::DeleteRecordsResponse { error, .. } => self.responses.push(error),
                Effect::AlterPartition(request) => self.alter_partition = Some(request),
                _ => {}
            }
        }
    }
}

pub(crate) fn registration(leader: i32, epochs: (i32, i32), isr: &[i32]) -> Registration<'_> {
    let (leader_epoch, partition_epoch) = epochs;
    let leader_id = Some(leader);
    Registration { leader_id, leader_epoch, partition_epoch, replicas: &[1, 2, 3], isr }
}

pub(crate) fn fetch(replica_id: i32, fetch_offset: i64) -> FollowerFetch {
    FollowerFetch {
        replica_id,
        broker_epoch: i64::from(replica_id) * 100,
        fetch_offset,
        log_start_offset: 0,
        current_leader_epoch: None,
        last_fetched_epoch: None,
    }
}

/// The partition data of a leader's successful `Fetch` response.
pub(crate) const fn response(log_start_offset: i64, high_watermark: i64) -> FetchedPartition {
    let error = ErrorCode::None;
    FetchedPartition { error, high_watermark, log_start_offset, diverging_epoch: None }
}

pub(crate) const fn batch(base_offset: i64, last_offset: i64, leader_epoch: i32) -> FetchedBatch {
    FetchedBatch { base_offset, last_offset, leader_epoch, is_valid: true }
}
