//! One pass over the partitions of a fetch, within the byte limits of its request.

use crate::partition::Replicas;
use crate::topics::Topics;
use bytes::Bytes;
use kafka_coordination::broker::{AbortedTransaction, FetchOrigin, FetchResult};
use kafka_coordination::fetch::{FetchParams, FetchPartition, PartitionRead, Slot};
use kafka_coordination::wire::fetch::replica_id;
use kafka_coordination::wire::partition::fetch_origin;
use kafka_coordination::{ErrorCode, TopicId, TopicName};
use kafka_protocol::messages::FetchRequest;

/// Kafka's `fetch.max.bytes`.
const FETCH_MAX_BYTES: usize = 55 << 20;
/// An upper bound on the size of the fixed fields of a response, or of a partition with its topic.
const FIXED_FIELDS_BYTES: usize = 80;
/// The first version with the current leader in partition errors (KIP-951).
const FIRST_VERSION_WITH_LEADER: i16 = 16;

/// A partition to read. It borrows nothing from the cache, which is not locked while the broker
/// reads.
#[derive(Clone, Debug)]
pub(super) struct PartitionToRead {
    slot: Slot,
    pub(super) topic_id: TopicId,
    /// `None` while the metadata lacks the topic id.
    pub(super) topic: Option<TopicName>,
    pub(super) partition: i32,
    params: FetchParams,
}

impl From<FetchPartition<'_>> for PartitionToRead {
    fn from(partition: FetchPartition<'_>) -> Self {
        let FetchPartition { slot, topic_id, topic, partition, params, .. } = partition;
        Self { slot, topic_id, topic: topic.cloned(), partition, params }
    }
}

/// The read result of a partition. Its records are in buffers that are shared with the log.
#[derive(Debug)]
pub(super) struct ReadResult {
    pub(super) topic_id: TopicId,
    pub(super) topic: Option<TopicName>,
    pub(super) partition: i32,
    pub(super) result: FetchResult<Vec<Bytes>>,
}

/// The results of one pass: `reads` for the session cache, and `results` in the same order for the
/// response.
#[derive(Debug, Default)]
pub(super) struct ReadPass {
    pub(super) reads: Vec<PartitionRead>,
    pub(super) results: Vec<ReadResult>,
    bytes: usize,
    min_bytes: usize,
    /// The number of partitions that are missing from the metadata. They do not shorten the wait.
    pub(super) missing_partitions: usize,
    /// Whether a partition's result completes the fetch regardless of `min_bytes`.
    completes_fetch: bool,
}

/// Reads the partitions of one `Fetch` request.
#[derive(Debug)]
pub(super) struct FetchReader {
    pub(super) origin: FetchOrigin,
    version: i16,
    is_follower: bool,
    max_bytes: usize,
    min_bytes: usize,
}

fn at_least_zero(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

impl FetchReader {
    pub(super) fn new(request: &FetchRequest, version: i16) -> Self {
        Self {
            origin: fetch_origin(request, version),
            version,
            is_follower: replica_id(request, version) >= 0,
            max_bytes: at_least_zero(request.max_bytes).min(FETCH_MAX_BYTES),
            min_bytes: at_least_zero(request.min_bytes),
        }
    }

    /// Reads the partitions in order. The first batch may exceed the limits. Missing partitions
    /// come last in the results: first those with an unknown topic id, then the others.
    /// `broker_limit` is the broker's limit on the record bytes of the response.
    pub(super) fn read(
        &mut self,
        replicas: &Replicas,
        topics: &Topics,
        to_read: &[PartitionToRead],
        broker_limit: usize,
    ) -> ReadPass {
        let max_bytes = self.max_bytes.min(broker_limit);
        let mut pass = ReadPass { min_bytes: self.min_bytes.min(max_bytes), ..ReadPass::default() };
        let mut missing = Vec::new();
        for to_read in to_read {
            let bytes_left = max_bytes.saturating_sub(pass.bytes);
            match self.read_one(topics, to_read, bytes_left, pass.bytes == 0) {
                Some(result) => {
                    pass.completes_fetch |= result.completes_fetch();
                    pass.push(to_read, result);
                }
                None => missing.push(to_read),
            }
        }
        pass.missing_partitions = missing.len();
        missing.sort_by_key(|to_read| to_read.topic.is_some());
        for to_read in missing {
            let error = match to_read.topic {
                None => ErrorCode::UnknownTopicId,
                Some(_) => ErrorCode::UnknownTopicOrPartition,
            };
            pass.push(to_read, FetchResult::failed(error));
        }
        if self.is_follower {
            replicas.update(|replication, now| replication.finish_read(&mut self.origin, now));
        }
        pass
    }

    /// Reads one partition. Returns `None` if it is not in the metadata.
    fn read_one(
        &self,
        topics: &Topics,
        to_read: &PartitionToRead,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Option<FetchResult<Vec<Bytes>>> {
        let topic = topics.by_name(to_read.topic.as_ref()?)?;
        let partition = match topic.partition(to_read.partition) {
            Err(ErrorCode::UnknownTopicOrPartition) => return None,
            _ if !to_read.topic_id.is_zero() && to_read.topic_id != topic.id => {
                return Some(FetchResult::failed(ErrorCode::InconsistentTopicId));
            }
            Err(error) => {
                let mut result = FetchResult::failed(error);
                let leader = topics.leader(topic.id, to_read.partition);
                result.current_leader =
                    leader.filter(|_| self.version >= FIRST_VERSION_WITH_LEADER);
                return Some(result);
            }
            Ok(partition) => partition,
        };
        Some(partition.fetch(&self.origin, &to_read.params, max_bytes, min_one_batch))
    }
}

impl ReadPass {
    fn push(&mut self, to_read: &PartitionToRead, result: FetchResult<Vec<Bytes>>) {
        self.bytes += result.size_bytes as usize;
        self.reads.push(result.session_read(to_read.slot));
        let PartitionToRead { topic_id, topic, partition, .. } = to_read.clone();
        self.results.push(ReadResult { topic_id, topic, partition, result });
    }

    /// An upper bound on the size of a response with these results.
    pub(super) fn max_response_bytes(&self) -> usize {
        let partition_bytes = |read_result: &ReadResult| {
            let aborted = read_result.result.aborted_transactions.as_ref().map_or(0, Vec::len);
            let name = read_result.topic.as_ref().map_or(0, |name| name.len());
            FIXED_FIELDS_BYTES + name + aborted * size_of::<AbortedTransaction>()
        };
        FIXED_FIELDS_BYTES + self.bytes + self.results.iter().map(partition_bytes).sum::<usize>()
    }

    /// Whether to respond now. `partitions` is the partition count of the whole session, not of
    /// this pass: an idle session has nothing to read, and must wait. The cache lists partitions
    /// with errors in every pass, so the pass includes all missing partitions.
    pub(super) fn should_respond(&self, partitions: usize) -> bool {
        self.missing_partitions >= partitions
            || self.completes_fetch
            || self.bytes >= self.min_bytes
    }
}
