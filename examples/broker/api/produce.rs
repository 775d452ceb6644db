//! `Produce`: each batch is validated and appended. If it starts a transaction in its partition,
//! the transaction coordinator first verifies or adds the partition (KIP-890). With `acks=all` the
//! response then waits for the high watermark of each partition.

use super::ResponseFaults;
use super::configs::str_bytes;
use super::dedup::dedup_partitions;
use crate::api_error::ApiError;
use crate::coordinator::Coordinators;
use crate::internal::is_internal;
use crate::net::server::ConnectionState;
use crate::partition::{AppendResult, Partition, Replicas, ReplicationWait};
use crate::records::Codec;
use crate::stats::{ClientStats, Stats};
use crate::storage::Priority;
use crate::tasks::block_if_large;
use crate::topics::{MetadataCache, Topic, Topics};
use bytes::Bytes;
use kafka_coordination::broker::{Admission, Admitted, LogError, ValidBatch};
use kafka_coordination::producer::{RecordBatch, TimestampType};
use kafka_coordination::{ErrorCode, Timestamp, TopicId};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The first version with the current leader in the response (KIP-951), and the first with topic
/// ids.
const FIRST_VERSION_WITH_LEADER: i16 = 10;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// The maximum number of record errors in one response.
pub(crate) const MAX_RECORD_ERRORS: usize = 10_000;

/// The parts of the broker that serve a `Produce` request.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProduceHandler<'a> {
    pub(super) replicas: &'a Replicas,
    pub(super) coordinators: &'a Coordinators,
    pub(super) stats: &'a Stats,
    pub(super) decompression_permits: &'a Semaphore,
    pub(super) codec: Codec,
    pub(super) has_data_dir: bool,
}

/// The response to a request whose batches are appended, but may not be replicated yet.
#[derive(Debug)]
pub(super) struct DelayedProduce {
    response: ProduceResponse,
    /// The writes that await replication, each with its position in the response.
    replication_waits: Vec<(ResponsePosition, ReplicationWait)>,
}

/// The indexes of a topic and of its partition in the response.
type ResponsePosition = (usize, usize);

/// The records for one partition of a request.
struct PartitionRecords<'a> {
    position: ResponsePosition,
    topic: &'a Topic,
    index: i32,
    records: Bytes,
}

/// A batch that waits for the transaction coordinator to verify or add its partition (KIP-890).
/// `Admission` is the state of that verification.
struct PendingVerification<'a> {
    entry: &'a PartitionRecords<'a>,
    partition: &'a Partition,
    /// `None` if the batch was re-encoded. The re-encoded copy is not kept, since its memory is
    /// accounted for only while a decompression permit is held.
    batch: Option<ValidBatch<'a>>,
    admission: Admission,
}

/// Appends the batches of one request.
struct Appender<'a> {
    handler: ProduceHandler<'a>,
    client: &'a ClientStats,
    version: i16,
    /// The request's `timeout_ms` with `acks=all`, otherwise `None`.
    timeout_ms: Option<i32>,
    record_errors_left: usize,
    delayed_produce: DelayedProduce,
}

/// Appends the batches of a request. `cost` estimates the work, in bytes. The decompression permit
/// is released while the request waits for the transaction coordinator.
pub(super) async fn append(
    handler: ProduceHandler<'_>,
    topics: Arc<Topics>,
    conn: &ConnectionState,
    version: i16,
    request: ProduceRequest,
    cost: usize,
    permit: Option<SemaphorePermit<'_>>,
) -> DelayedProduce {
    let request_check = check_request(&request);
    let data = request.topic_data.into_iter().map(|it| ((it.name, it.topic_id), it.partition_data));
    let (mut response, mut entries) = (ProduceResponse::default(), Vec::new());
    for ((name, id), partitions) in dedup_partitions(data, |it| it.index) {
        let topic =
            request_check.clone().and_then(|()| find_topic(&topics, version, &name, id.into()));
        let partitions = partitions.enumerate().map(|(position, (data, _))| match &topic {
            Ok(topic) => {
                let (position, records) = ((response.responses.len(), position), data.records);
                let records = records.unwrap_or_default();
                entries.push(PartitionRecords { position, topic, index: data.index, records });
                PartitionProduceResponse::default()
            }
            Err(error) => error_response(error.clone()).with_index(data.index),
        });
        let partitions =
            TopicProduceResponse::default().with_partition_responses(partitions.collect());
        response.responses.push(partitions.with_name(name).with_topic_id(id));
    }

    let mut appender = Appender {
        handler,
        client: &conn.client,
        version,
        timeout_ms: (request.acks == -1).then_some(request.timeout_ms),
        record_errors_left: MAX_RECORD_ERRORS,
        delayed_produce: DelayedProduce { response, replication_waits: Vec::new() },
    };
    let transactional_id = request.transactional_id.as_ref().map_or("", |id| id.as_str());
    let unverified: Vec<_> = block_if_large(cost, || {
        entries.iter().filter_map(|it| appender.append_or_defer(it)).collect()
    });
    drop(permit);
    if !unverified.is_empty() {
        let admissions: Vec<_> = unverified.iter().map(|it| &it.admission).collect();
        let codes = handler.coordinators.verify_partitions(transactional_id, &admissions).await;
        let has_reencoded = unverified.iter().any(|it| it.batch.is_none());
        let _permit =
            if has_reencoded { handler.decompression_permits.acquire().await.ok() } else { None };
        block_if_large(cost, || {
            unverified
                .into_iter()
                .zip(codes)
                .for_each(|it| appender.finish_verification(it.0, it.1));
        });
    }
    appender.delayed_produce
}

impl<'a> Appender<'a> {
    /// Appends or rejects a batch, depending on the error code from `AddPartitionsToTxn`.
    fn finish_verification(&mut self, unverified: PendingVerification<'a>, code: ErrorCode) {
        let PendingVerification { entry, partition, batch, admission } = unverified;
        let admitted = match partition.with_log(|log| log.admit(admission, code)) {
            Ok(admitted) => admitted,
            Err(error) => return self.reject(entry, &error, -1),
        };
        if let Some(batch) =
            batch.or_else(|| self.validate(entry, partition, self.handler.replicas.timestamp()))
        {
            self.append(entry, partition, &batch, Some(admitted));
        }
    }

    /// Returns the batch as it will be stored, or sets the partition's error and returns `None`.
    fn validate(
        &mut self,
        entry: &'a PartitionRecords<'a>,
        partition: &Partition,
        now: Timestamp,
    ) -> Option<ValidBatch<'a>> {
        let (validator, mut codec) = (&entry.topic.config.validator, self.handler.codec);
        let batch = validator.validate_with(&entry.records, self.version, now, &mut codec);
        batch.map_err(|error| self.reject_with_log_start(entry, partition, &error)).ok()
    }

    /// Appends or rejects a batch, or returns it if it needs an `AddPartitionsToTxn` call first.
    fn append_or_defer(
        &mut self,
        entry: &'a PartitionRecords<'a>,
    ) -> Option<PendingVerification<'a>> {
        let partition = match entry.topic.partition(entry.index) {
            Err(code @ ErrorCode::UnknownTopicOrPartition) => Err(code.into()),
            _ if is_internal(&entry.topic.name) => {
                let message = "clients do not write to the log of a coordinator";
                Err(ApiError::new(ErrorCode::InvalidTopicException, message))
            }
            partition => partition.map_err(ApiError::from),
        };
        let partition = partition.map_err(|it| self.respond(entry, error_response(it))).ok()?;
        let now = self.handler.replicas.timestamp();
        let batch = self.validate(entry, partition, now)?;
        if batch.header().is_transactional {
            let admission = partition.with_log(|log| log.admission(&batch, now));
            let admission = admission.map_err(|error| self.reject(entry, &error, -1)).ok()?;
            if let Some(admission) = admission {
                let batch = Some(batch).filter(|it| !it.is_reencoded());
                return Some(PendingVerification { entry, partition, batch, admission });
            }
        }
        self.append(entry, partition, &batch, None);
        None
    }

    fn append(
        &mut self,
        entry: &PartitionRecords<'_>,
        partition: &Partition,
        batch: &ValidBatch<'_>,
        admitted: Option<Admitted>,
    ) {
        let AppendResult { appended, log_start_offset, replication_wait } =
            match partition.append(batch, admitted, self.timeout_ms) {
                Ok(written) => written,
                Err(error) => return self.reject_with_log_start(entry, partition, &error),
            };
        let (header, stats) = (batch.header(), self.handler.stats);
        if appended.is_duplicate {
            stats.duplicates.add(1);
            self.client.duplicates.add(1);
        } else {
            let count = usize::try_from(header.count).unwrap_or(0);
            stats.records_appended.add(count);
            self.client.records_appended.add(count);
        }
        if replication_wait.is_pending() {
            self.delayed_produce.replication_waits.push((entry.position, replication_wait));
        }
        let has_append_time = header.timestamp_type == TimestampType::LogAppendTime;
        let append_time = if has_append_time { appended.max_timestamp.as_millis() } else { -1 };
        let response = PartitionProduceResponse::default()
            .with_base_offset(appended.offsets.start)
            .with_log_append_time_ms(append_time)
            .with_log_start_offset(log_start_offset);
        self.respond(entry, response);
    }

    /// Sets the partition's error, and the log start offset if Kafka's response would include it. A
    /// producer uses that offset to distinguish lost records from deleted records.
    fn reject_with_log_start(
        &mut self,
        entry: &PartitionRecords<'_>,
        partition: &Partition,
        error: &LogError,
    ) {
        if error.code() == ErrorCode::KafkaStorageError && self.handler.has_data_dir {
            // The disk may be full of obsolete records of the internal topics, so compact those
            // topics.
            self.handler.replicas.reclaim(Some(Priority::Normal));
        }
        let has_start = has_log_start(error.code(), &entry.records);
        self.reject(
            entry,
            error,
            if has_start { partition.log().state.start_offset() } else { -1 },
        );
    }

    fn reject(&mut self, entry: &PartitionRecords<'_>, error: &LogError, log_start_offset: i64) {
        let mut response = error_response(ApiError::of(error.code(), error));
        if let LogError::Records { errors, .. } = error {
            let errors = errors.iter().take(self.record_errors_left).map(|error| {
                BatchIndexAndErrorMessage::default()
                    .with_batch_index(error.index)
                    .with_batch_index_error_message(Some(str_bytes(error.reason)))
            });
            response.record_errors = errors.collect();
            self.record_errors_left -= response.record_errors.len();
        }
        self.respond(entry, response.with_log_start_offset(log_start_offset));
    }

    fn respond(&mut self, entry: &PartitionRecords<'_>, response: PartitionProduceResponse) {
        if let Some(slot) = partition_at(&mut self.delayed_produce.response, entry.position) {
            *slot = response.with_index(entry.index);
        }
    }
}

impl DelayedProduce {
    pub(super) const fn awaits_replication(&self) -> bool {
        !self.replication_waits.is_empty()
    }

    /// Waits until each append is committed or has failed, and returns the response.
    pub(super) async fn into_response(
        self,
        cache: &MetadataCache,
        version: i16,
    ) -> ProduceResponse {
        let Self { mut response, replication_waits } = self;
        for (position, replication_wait) in replication_waits {
            if let Err(error) = replication_wait.wait().await
                && let Some(partition) = partition_at(&mut response, position)
            {
                partition.error_code = error.code();
            }
        }
        if version >= FIRST_VERSION_WITH_LEADER && has_error(&response) {
            add_current_leaders(&mut response, &cache.topics(), &cache.node.listener);
        }
        response
    }
}

fn partition_at(
    response: &mut ProduceResponse,
    (topic, partition): ResponsePosition,
) -> Option<&mut PartitionProduceResponse> {
    response.responses.get_mut(topic)?.partition_responses.get_mut(partition)
}

/// Adds the current leader to each partition that this broker does not lead.
fn add_current_leaders(response: &mut ProduceResponse, topics: &Topics, listener: &str) {
    let mut leaders = BTreeSet::new();
    for topic in &mut response.responses {
        let id = topics.by_name(&topic.name).map_or_else(|| topic.topic_id.into(), |it| it.id);
        for partition in &mut topic.partition_responses {
            if partition.error_code == ErrorCode::NotLeaderOrFollower.code()
                && let Some((leader_id, leader_epoch)) = topics.leader(id, partition.index)
            {
                let leader = LeaderIdAndEpoch::default().with_leader_id(leader_id.into());
                partition.current_leader = leader.with_leader_epoch(leader_epoch);
                leaders.insert(leader_id);
            }
        }
    }
    let nodes = leaders.into_iter().filter_map(|id| topics.broker_endpoint(listener, id));
    response.node_endpoints.extend(nodes.map(|node| {
        NodeEndpoint::default()
            .with_node_id(node.id.into())
            .with_host(str_bytes(node.host.to_owned()))
            .with_port(node.port.into())
            .with_rack(node.rack.map(|rack| str_bytes(rack.to_owned())))
    }));
}

/// Whether to drop the current response for `--drop-responses`. Counts the drop.
pub(super) fn should_drop_response(
    faults: &ResponseFaults,
    stats: &Stats,
    conn: &ConnectionState,
) -> bool {
    let is_dropped = faults.should_drop_response();
    if is_dropped {
        stats.responses_dropped.add(1);
        conn.client.responses_dropped.add(1);
    }
    is_dropped
}

/// Whether any partition of the response has failed.
pub(super) fn has_error(response: &ProduceResponse) -> bool {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.any(|partition| partition.error_code != ErrorCode::None.code())
}

/// Performs the checks that fail all partitions of a request.
fn check_request(request: &ProduceRequest) -> Result<(), ApiError> {
    if !(-1..=1).contains(&request.acks) {
        return Err(ApiError::new(ErrorCode::InvalidRequiredAcks, "acks must be 0, 1 or -1"));
    }
    let batches = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let headers = batches.filter_map(|data| {
        let (batch, _) = RecordBatch::read_first(data.records.as_ref()?).ok()?;
        Some(*batch.header())
    });
    let transactional: Vec<_> = headers.filter(|header| header.is_transactional).collect();
    if !transactional.is_empty() && request.transactional_id.is_none() {
        let message = "transactional batches need a transactional id";
        return Err(ApiError::new(ErrorCode::TransactionalIdAuthorizationFailed, message));
    }
    let with_producer = transactional.iter().filter(|header| header.producer_id >= 0);
    let mut producers = with_producer.map(|header| (header.producer_id, header.producer_epoch));
    let first = producers.next();
    if producers.any(|producer| Some(producer) != first) {
        let message = "a request's transactional batches must be of one producer";
        return Err(ApiError::new(ErrorCode::InvalidProducerIdMapping, message));
    }
    Ok(())
}

fn find_topic<'a>(
    topics: &'a Topics,
    version: i16,
    name: &str,
    id: TopicId,
) -> Result<&'a Topic, ApiError> {
    let (topic, unknown) = if version >= FIRST_VERSION_WITH_TOPIC_IDS {
        let topic = topics.by_id(id);
        (topic, ApiError::new(ErrorCode::UnknownTopicId, "no topic has this id"))
    } else {
        let topic = topics.by_name(name);
        (topic, ApiError::new(ErrorCode::UnknownTopicOrPartition, "no topic has this name"))
    };
    topic.map(AsRef::as_ref).ok_or(unknown)
}

/// Whether Kafka's response with this error has the log start offset.
fn has_log_start(error: ErrorCode, records: &[u8]) -> bool {
    let is_one_batch = RecordBatch::read_first(records).is_ok_and(|(_, rest)| rest.is_empty());
    is_one_batch
        && !matches!(
            error,
            ErrorCode::CorruptMessage
                | ErrorCode::KafkaStorageError
                | ErrorCode::MessageTooLarge
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::RecordListTooLarge
                | ErrorCode::UnsupportedCompressionType
        )
}

fn error_response(error: ApiError) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(Some(str_bytes(error.message)))
        .with_base_offset(-1)
}
