//! How a broker reads the partitions that `FetchCache::visit` returns: the checks before the read,
//! the read, and the byte limit of the whole response.

use super::broker_state::{BrokerState, PARTITIONS_PER_TOPIC};
use super::log::{Log, ReplicationThrottle};
use crate::model::driver::PartitionToRead;
use crate::model::read_result::ReadResult;
use kafka_coordination::ErrorCode;

/// The properties of the fetcher that the result of a read depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchOrigin {
    Follower { broker: i32, broker_epoch: u64 },
    Consumer { read_committed: bool, rack: Option<u8>, principal: u8 },
}

/// The host's reasons to visit an unchanged partition again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RevisitReasons {
    /// Data was withheld because of a limit or the remote tier.
    pub(crate) is_withheld: bool,
    /// Data was withheld because the follower is throttled.
    pub(crate) is_throttled: bool,
    /// The follower is not in sync.
    pub(crate) is_out_of_sync: bool,
}

/// The result for one partition, which was read or rejected before the read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PartitionOutcome {
    pub(crate) visited: PartitionToRead,
    pub(crate) read_result: ReadResult,
    pub(crate) revisit: RevisitReasons,
    /// The number of records that the read returns.
    pub(crate) records: i64,
    /// The log end offset if a follower read the partition, for recording its progress.
    pub(crate) leader_log_end: Option<i64>,
}

/// One read of all visited partitions: Kafka's `readFromLog`.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadPass {
    /// In the order of the response.
    pub(crate) outcomes: Vec<PartitionOutcome>,
    /// The number of partitions that were rejected before the read.
    pub(crate) rejected: usize,
    bytes: i64,
    /// Whether an error, a diverging epoch or a preferred replica rules out a delayed fetch.
    completes_at_once: bool,
    is_remote_pending: bool,
}

impl ReadPass {
    /// Reads the visited partitions in order, up to `max_bytes` in total.
    pub(crate) fn new(
        broker_state: &BrokerState,
        origin: FetchOrigin,
        visited: Vec<PartitionToRead>,
        max_bytes: i64,
    ) -> Self {
        let mut pass = Self::default();
        let mut rejected = Vec::new();
        let mut budget = ResponseBudget { limit: max_bytes, min_one_message: true };
        for visited in visited {
            if let Some(error) = precheck_error(broker_state, origin, &visited) {
                rejected.push(PartitionOutcome {
                    visited,
                    read_result: ReadResult::failed(error),
                    revisit: RevisitReasons::default(),
                    records: 0,
                    leader_log_end: None,
                });
            } else {
                let outcome = pass.read(broker_state, origin, visited, &mut budget);
                pass.outcomes.push(outcome);
            }
        }
        if matches!(origin, FetchOrigin::Consumer { .. }) {
            rejected.sort_by_key(|it| it.read_result.error != ErrorCode::UnknownTopicId);
        }
        pass.rejected = rejected.len();
        pass.outcomes.extend(rejected);
        pass
    }

    fn read(
        &mut self,
        broker_state: &BrokerState,
        origin: FetchOrigin,
        visited: PartitionToRead,
        budget: &mut ResponseBudget,
    ) -> PartitionOutcome {
        let mut outcome = PartitionOutcome {
            read_result: ReadResult::failed(ErrorCode::None),
            revisit: RevisitReasons::default(),
            records: 0,
            leader_log_end: None,
            visited,
        };
        let log = match leader_log(broker_state, origin, &outcome.visited) {
            Ok(log) => log,
            Err(error) => {
                self.completes_at_once = true;
                outcome.read_result.error = error;
                return outcome;
            }
        };
        outcome.read_result = ReadResult::ok(log.high_watermark, log.start_offset);
        let params = outcome.visited.params;
        if let FetchOrigin::Follower { broker, .. } = origin {
            outcome.revisit.is_out_of_sync = !log.isr.contains(&broker);
        }
        let rack = match origin {
            FetchOrigin::Consumer { rack, .. } => rack,
            FetchOrigin::Follower { .. } => None,
        };
        if rack.is_some() && log.preferred_replica_rack == rack {
            self.completes_at_once = true;
            outcome.read_result.has_preferred_replica = true;
            return outcome;
        }
        let epoch_end_offset = match params.last_fetched_epoch {
            Some(epoch) if epoch < log.leader_epoch => log.epoch_start_offset,
            _ => log.end_offset,
        };
        if params.last_fetched_epoch.is_some() && params.fetch_offset > epoch_end_offset {
            self.completes_at_once = true;
            outcome.read_result.has_diverging_epoch = true;
            return outcome;
        }
        if params.fetch_offset < log.start_offset || params.fetch_offset > log.end_offset {
            self.completes_at_once = true;
            outcome.read_result = ReadResult::failed(ErrorCode::OffsetOutOfRange);
            return outcome;
        }
        if let FetchOrigin::Follower { .. } = origin {
            if params.fetch_offset < log.remote_end_offset {
                self.completes_at_once = true;
                outcome.read_result.error = ErrorCode::OffsetMovedToTieredStorage;
                return outcome;
            }
            outcome.leader_log_end = Some(log.end_offset);
        }
        self.read_records(log, origin, &mut outcome, budget);
        outcome
    }

    fn read_records(
        &mut self,
        log: &Log,
        origin: FetchOrigin,
        outcome: &mut PartitionOutcome,
        budget: &mut ResponseBudget,
    ) {
        let params = outcome.visited.params;
        let fetch_upper_bound = match origin {
            FetchOrigin::Follower { .. } => log.end_offset,
            FetchOrigin::Consumer { read_committed: true, .. } => log.last_stable_offset,
            FetchOrigin::Consumer { .. } => log.high_watermark,
        };
        if params.fetch_offset >= fetch_upper_bound {
            return;
        }
        let limit = budget.limit.min(i64::from(params.max_bytes));
        if params.fetch_offset < log.remote_end_offset && !log.is_remote_ready {
            self.is_remote_pending = true;
            outcome.revisit.is_withheld = true;
            // A pending remote read counts with its maximum size.
            budget.spend(limit.max(0));
            return;
        }
        let is_throttled = match log.throttled {
            ReplicationThrottle::NoFollower => false,
            ReplicationThrottle::OutOfSync => outcome.revisit.is_out_of_sync,
            ReplicationThrottle::AllFollowers => matches!(origin, FetchOrigin::Follower { .. }),
        };
        if is_throttled {
            outcome.revisit.is_throttled = true;
            return;
        }
        let (bytes, records) =
            Log::batches(params.fetch_offset, fetch_upper_bound, limit, budget.min_one_message);
        budget.spend(bytes);
        self.bytes += bytes;
        outcome.read_result.records = bytes as u32;
        outcome.records = records;
        outcome.revisit.is_withheld = bytes == 0;
    }

    /// Whether the fetch completes now, given the number of its partitions.
    pub(crate) const fn can_complete(
        &self,
        partitions: usize,
        min_bytes: i64,
        may_be_delayed: bool,
    ) -> bool {
        let nothing_to_read = partitions == self.rejected;
        !self.is_remote_pending
            && (!may_be_delayed
                || nothing_to_read
                || self.bytes >= min_bytes
                || self.completes_at_once)
    }
}

struct ResponseBudget {
    limit: i64,
    min_one_message: bool,
}

impl ResponseBudget {
    fn spend(&mut self, bytes: i64) {
        if bytes > 0 {
            self.min_one_message = false;
            self.limit = (self.limit - bytes).max(0);
        }
    }
}

/// Returns the error of a partition that fails authorization or is not in the metadata.
fn precheck_error(
    broker_state: &BrokerState,
    origin: FetchOrigin,
    visited: &PartitionToRead,
) -> Option<ErrorCode> {
    let name = &visited.key.name;
    match origin {
        FetchOrigin::Follower { .. } if !broker_state.followers_are_authorised => {
            return Some(ErrorCode::TopicAuthorizationFailed);
        }
        _ if !visited.is_resolved => return Some(ErrorCode::UnknownTopicId),
        FetchOrigin::Consumer { principal, .. }
            if broker_state.denied_topics.contains(&(principal, name.clone())) =>
        {
            return Some(ErrorCode::TopicAuthorizationFailed);
        }
        _ => {}
    }
    let is_known = broker_state.topics.contains_key(name)
        && (0..PARTITIONS_PER_TOPIC).contains(&visited.key.partition);
    (!is_known).then_some(ErrorCode::UnknownTopicOrPartition)
}

/// Returns the leader's log for the read, or the error.
fn leader_log<'a>(
    broker_state: &'a BrokerState,
    origin: FetchOrigin,
    visited: &PartitionToRead,
) -> Result<&'a Log, ErrorCode> {
    let key = &visited.key;
    let log = broker_state.logs.get(&(key.name.clone(), key.partition));
    let log = log.ok_or(ErrorCode::NotLeaderOrFollower)?;
    if !key.id.is_zero() && key.id != log.topic_id {
        return Err(ErrorCode::InconsistentTopicId);
    }
    if log.is_offline {
        return Err(ErrorCode::KafkaStorageError);
    }
    match visited.params.leader_epoch {
        Some(epoch) if epoch < log.leader_epoch => return Err(ErrorCode::FencedLeaderEpoch),
        Some(epoch) if epoch > log.leader_epoch => return Err(ErrorCode::UnknownLeaderEpoch),
        _ => {}
    }
    if !log.is_leader {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if let FetchOrigin::Follower { broker, broker_epoch } = origin {
        if broker_state.broker_epochs.get(&broker) != Some(&broker_epoch) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if !log.replicas.contains(&broker) {
            return Err(match visited.params.leader_epoch {
                Some(_) => ErrorCode::UnknownLeaderEpoch,
                None => ErrorCode::NotLeaderOrFollower,
            });
        }
    }
    Ok(log)
}
