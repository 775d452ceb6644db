//! `Produce`: appends record batches, and says what has changed to whoever waits for it.

use super::configs::text;
use super::each_once::each_partition_once;
use crate::batch::{Batch, MAX_RECORD_ERRORS, Refusal};
use crate::broker::{Broker, lock};
use crate::internal::is_internal;
use crate::server::Peer;
use crate::storage::Priority;
use crate::topics::{Topic, Topics};
use crate::transactions::{Client, Start};
use kafka_coordination::producer::{Guard, Origin};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::producer::{BatchHeader, RecordBatch};
use kafka_coordination::{ErrorCode, TopicId};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};

/// The first version that names topics by id.
const FIRST_WITH_IDS: i16 = 13;

/// What a request says for all of its batches.
#[derive(Clone, Copy, Debug)]
struct Request<'a> {
    version: i16,
    transactional_id: Option<&'a str>,
}

pub(super) fn answer(
    broker: &Broker,
    peer: &Peer,
    version: i16,
    request: ProduceRequest,
) -> ProduceResponse {
    let checked = check(&request);
    let transactional_id = request.transactional_id.as_ref().map(|id| &***id);
    let about = Request { version, transactional_id };
    let topics = broker.topics();
    let data = request.topic_data.into_iter().map(|it| ((it.name, it.topic_id), it.partition_data));
    let mut record_errors_left = MAX_RECORD_ERRORS;
    let responses = each_partition_once(data, |it| it.index).map(|((name, id), partitions)| {
        let topic = checked.clone().and_then(|()| find(&topics, version, &name, id.into()));
        let partitions = partitions.map(|(data, _)| {
            let records = data.records.unwrap_or_default();
            let response = match &topic {
                Ok(topic) => produce(broker, peer, about, topic, data.index, &records),
                Err(refusal) => refused(refusal.clone()),
            };
            let mut response = response.with_index(data.index);
            response.record_errors.truncate(record_errors_left);
            response.record_errors.shrink_to_fit();
            record_errors_left -= response.record_errors.len();
            response
        });
        TopicProduceResponse::default()
            .with_partition_responses(partitions.collect())
            .with_name(name)
            .with_topic_id(id)
    });
    ProduceResponse::default().with_responses(responses.collect())
}

/// Whether the answer that is due now gets lost, as the command line asks for.
pub(super) fn loses_response(broker: &Broker, peer: &Peer) -> bool {
    let is_lost = broker.faults.loses_response();
    if is_lost {
        broker.stats.responses_dropped.add(1);
        peer.client.responses_dropped.add(1);
    }
    is_lost
}

/// Whether any partition of the response has failed.
pub(super) fn has_error(response: &ProduceResponse) -> bool {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.any(|partition| partition.error_code != ErrorCode::None.code())
}

/// Refuses requests of which no partition can succeed.
fn check(request: &ProduceRequest) -> Result<(), Refusal> {
    if !(-1..=1).contains(&request.acks) {
        return Err(Refusal::new(ErrorCode::InvalidRequiredAcks, "acks must be 0, 1 or -1"));
    }
    let batches = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let headers = batches.filter_map(|data| {
        let (batch, _) = RecordBatch::read_first(data.records.as_ref()?).ok()?;
        Some(*batch.header())
    });
    let transactional: Vec<_> = headers.filter(|header| header.is_transactional).collect();
    if !transactional.is_empty() && request.transactional_id.is_none() {
        let text = "transactional batches need a transactional id";
        return Err(Refusal::new(ErrorCode::TransactionalIdAuthorizationFailed, text));
    }
    let with_producer = transactional.iter().filter(|header| header.producer_id >= 0);
    let mut producers = with_producer.map(|header| (header.producer_id, header.producer_epoch));
    let first = producers.next();
    if producers.any(|producer| Some(producer) != first) {
        let text = "a request's transactional batches must be of one producer";
        return Err(Refusal::new(ErrorCode::InvalidProducerIdMapping, text));
    }
    Ok(())
}

fn find<'a>(
    topics: &'a Topics,
    version: i16,
    name: &str,
    id: TopicId,
) -> Result<&'a Topic, Refusal> {
    let (topic, unknown) = if version >= FIRST_WITH_IDS {
        let topic = topics.by_id(id);
        (topic, Refusal::new(ErrorCode::UnknownTopicId, "no topic has this id"))
    } else {
        let topic = topics.by_name(name);
        (topic, Refusal::new(ErrorCode::UnknownTopicOrPartition, "no topic has this name"))
    };
    topic.map(AsRef::as_ref).ok_or(unknown)
}

/// Appends the records of one partition.
fn produce(
    broker: &Broker,
    peer: &Peer,
    request: Request<'_>,
    topic: &Topic,
    partition: i32,
    records: &[u8],
) -> PartitionProduceResponse {
    let Some(log) = topic.log(partition) else {
        let text = "the topic has no such partition";
        return refused(Refusal::new(ErrorCode::UnknownTopicOrPartition, text));
    };
    if is_internal(&topic.name) {
        let text = "clients do not write to the log of a coordinator";
        return refused(Refusal::new(ErrorCode::InvalidTopicException, text));
    }
    // What Kafka's log refuses comes with the log start offset. By it a producer tells lost records
    // from deleted ones.
    let refused_by_log = |refusal: Refusal| {
        let has_start = has_log_start(refusal.code, records);
        refused(refusal).with_log_start_offset(if has_start { lock(log).start() } else { -1 })
    };
    let batch = Batch::parse(records, request.version);
    let batch = match batch.and_then(|it| topic.settings.intake.admit(it, broker.timestamp())) {
        Ok(batch) => batch,
        Err(refusal) => return refused_by_log(refusal),
    };
    let (count, append_time) = (batch.record_count(), batch.append_time());
    let guard = match verify(broker, request, topic, partition, &batch.header) {
        Ok(guard) => guard,
        Err(refusal) => return refused(refusal),
    };
    let appended = lock(log).append(batch, Origin::Client, guard, broker.timestamp());
    let appended = match appended {
        Ok(appended) => appended,
        Err(refusal) => {
            if refusal.code == ErrorCode::KafkaStorageError && broker.args.data_dir.is_some() {
                // Obsolete records of the coordinators may be what fills the disk.
                broker.reclaimer.run(broker, Some(Priority::Normal));
            }
            return refused_by_log(refusal);
        }
    };
    if appended.is_duplicate {
        broker.stats.duplicates.add(1);
        peer.client.duplicates.add(1);
    } else {
        broker.stats.records_appended.add(count);
        peer.client.records_appended.add(count);
        broker.appended(topic, partition, appended);
    }
    PartitionProduceResponse::default()
        .with_base_offset(appended.base_offset)
        .with_log_append_time_ms(append_time.map_or(-1, |_| appended.max_timestamp.as_millis()))
        .with_log_start_offset(appended.start)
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
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnsupportedCompressionType
        )
}

/// The guard for a batch that may start a transaction here.
fn verify(
    broker: &Broker,
    request: Request<'_>,
    topic: &Topic,
    partition: i32,
    header: &BatchHeader,
) -> Result<Option<Guard>, Refusal> {
    let is_of_transaction = header.is_transactional && header.producer_id >= 0;
    let transactional_id = request.transactional_id.filter(|_| is_of_transaction);
    let Some(transactional_id) = transactional_id else { return Ok(None) };
    let start = Start {
        client: Client::producing(request.version),
        transactional_id,
        producer: ProducerKey::new(header.producer_id, header.producer_epoch),
        sequence: header.base_sequence,
    };
    broker.transactions.verify(broker, start, topic, partition)
}

fn refused(refusal: Refusal) -> PartitionProduceResponse {
    let record_errors = refusal.record_errors.into_iter().map(|error| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(error.index)
            .with_batch_index_error_message(Some(text(error.message)))
    });
    PartitionProduceResponse::default()
        .with_error_code(refusal.code.code())
        .with_error_message(Some(text(refusal.text)))
        .with_record_errors(record_errors.collect())
        .with_base_offset(-1)
}
