//! Producers, their batches, and the broker's reaction to a batch.

use super::connection::Pending;
use super::{
    Client, Connection, Partition, TIMEOUT_MS, Target, explanation, other_partitions, topic_name,
};
use crate::context::Context;
use crate::error::{Error, Result, entry, name_of, of_response, success};
use bytes::{BufMut, Bytes, BytesMut};
use flate2::write::GzEncoder;
use kafka_protocol::ResponseError::{self, DuplicateSequenceNumber};
use kafka_protocol::indexmap::IndexMap;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, TransactionalId};
use kafka_protocol::records::{
    self, Compression, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use std::fmt::{self, Display};
use std::io::Write;
use std::ops::Range;
use std::time::{Duration, SystemTime};

/// The start of the values of [`Batch::plain`].
pub(super) const PLAIN_VALUE: &str = "plain";
/// The `acks` of an ordinary producer.
const ALL_REPLICAS: i16 = -1;

#[derive(Clone, Copy)]
pub(crate) struct Producer {
    /// The start of the values of its records, by which a failure shows whose they are.
    name: char,
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    age: Duration,
}

impl Producer {
    pub(crate) fn new(context: &Context, name: char) -> Result<Self> {
        let (id, epoch) = Client::new(context, Target::Bootstrap).retry(new_id)?;
        Ok(Self::with_id(name, id, epoch))
    }

    pub(super) fn with_id(name: char, id: i64, epoch: i16) -> Self {
        Self { name, id, epoch, age: Duration::ZERO }
    }

    /// Asks for this many ids on one connection.
    pub(crate) fn ids(context: &Context, count: usize) -> Result<Vec<i64>> {
        let mut client = Client::new(context, Target::Bootstrap);
        (0..count).map(|_| Ok(client.retry(new_id)?.0)).collect()
    }

    /// An idempotent producer raises its own epoch, without a request (KIP-360).
    pub(crate) fn with_next_epoch(self, name: char) -> Self {
        Self { name, epoch: self.epoch.saturating_add(1), ..self }
    }

    pub(crate) fn with_records_aged(self, age: Duration) -> Self {
        Self { age, ..self }
    }

    /// Its first batches, which have two records each.
    pub(crate) fn batches<const N: usize>(self) -> [Batch; N] {
        std::array::from_fn(|index| self.batch_at(2 * i32::try_from(index).unwrap_or_default()))
    }

    pub(crate) fn batch_at(self, sequence: i32) -> Batch {
        let values =
            [sequence, sequence.wrapping_add(1) & i32::MAX].map(|it| format!("{}{it}", self.name));
        Batch::new(values.into(), Some((self, sequence)))
    }
}

fn new_id(connection: &mut Connection<'_>) -> Result<(i64, i16)> {
    let pending = connection.ask_for_id()?;
    connection.id_and_epoch(&pending)
}

/// What makes a batch invalid.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Flaw {
    Checksum,
    /// Only a broker may write a control batch.
    Control,
    /// Its two records take a thousand offsets.
    Offsets,
}

pub(crate) struct Batch {
    pub(super) values: Vec<String>,
    /// The producer, and the first sequence number.
    origin: Option<(Producer, i32)>,
    timestamp: i64,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) is_compressed: bool,
    /// Changes each record, whose offset is its position in the batch.
    pub(crate) edit: fn(&mut records::Record),
    pub(super) transactional_id: Option<TransactionalId>,
    /// The newest version of `Produce` that may carry it.
    pub(super) newest_version: i16,
}

impl Batch {
    pub(super) fn new(values: Vec<String>, origin: Option<(Producer, i32)>) -> Self {
        let age = origin.map_or(Duration::ZERO, |(producer, _)| producer.age);
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age);
        let timestamp = time.as_millis().try_into().unwrap_or_default();
        Self {
            values,
            origin,
            timestamp,
            flaw: None,
            is_compressed: false,
            edit: |_| {},
            transactional_id: None,
            newest_version: i16::MAX,
        }
    }

    /// A batch of one record, without a producer id.
    pub(crate) fn plain(number: u8) -> Self {
        Self::plain_of(number..number + 1)
    }

    /// A batch without a producer id, with a record for each number.
    pub(crate) fn plain_of(numbers: Range<u8>) -> Self {
        Self::new(numbers.map(|it| format!("{PLAIN_VALUE}{it}")).collect(), None)
    }

    pub(crate) fn invalid(flaw: Flaw) -> Self {
        Self { flaw: Some(flaw), ..Self::new(vec!["invalid0".into(), "invalid1".into()], None) }
    }

    /// The request that carries it, as a failure names it.
    pub(super) fn request_name(&self) -> String {
        let Some((Producer { epoch, .. }, sequence)) = self.origin else { return "Produce".into() };
        format!("Produce with the epoch {epoch} and the sequence number {sequence}")
    }

    pub(crate) fn records(&self) -> Vec<records::Record> {
        let (producer_id, producer_epoch, sequence) =
            self.origin.map_or((-1, -1, -1), |(it, sequence)| (it.id, it.epoch, sequence));
        let step = if self.flaw == Some(Flaw::Offsets) { 999 } else { 1 };
        let records =
            self.values.iter().zip((0..).step_by(step)).map(|(value, delta)| records::Record {
                transactional: self.transactional_id.is_some(),
                control: self.flaw == Some(Flaw::Control),
                delete_horizon: false,
                partition_leader_epoch: -1,
                producer_id,
                producer_epoch,
                timestamp_type: TimestampType::Creation,
                offset: delta.into(),
                sequence: sequence.wrapping_add(delta),
                timestamp: self.timestamp,
                // A broker may compact its topics by default, and then refuses a record without a key.
                key: Some(value.clone().into()),
                value: Some(value.clone().into()),
                headers: IndexMap::new(),
            });
        let mut records: Vec<_> = records.collect();
        records.iter_mut().for_each(self.edit);
        records
    }

    fn encode(&self) -> Result<Bytes> {
        let compression = if self.is_compressed { Compression::Gzip } else { Compression::None };
        let gzip = self.is_compressed.then_some(|plain: &mut BytesMut, bytes: &mut BytesMut, _| {
            let mut encoder = GzEncoder::new(bytes.writer(), flate2::Compression::default());
            encoder.write_all(plain)?;
            Ok(encoder.try_finish()?)
        });
        let options = RecordEncodeOptions { version: 2, compression };
        let mut bytes = BytesMut::new();
        RecordBatchEncoder::encode_with_custom_compression(
            &mut bytes,
            &self.records(),
            &options,
            gzip,
        )
        .map_err(|error| Error::Undecodable(format!("a batch that cannot be encoded: {error}")))?;
        // The checksum follows the offset, the length, the leader epoch and the magic byte.
        if let Some(checksum) =
            bytes.get_mut(8 + 4 + 4 + 1).filter(|_| self.flaw == Some(Flaw::Checksum))
        {
            *checksum ^= 1;
        }
        Ok(bytes.freeze())
    }
}

/// The broker's reaction to one batch.
#[derive(Clone)]
pub(crate) enum Produced {
    /// The base offset is -1 for a duplicate whose offset the broker does not tell.
    Acknowledged {
        offset: i64,
        log_append_time: i64,
        log_start_offset: i64,
    },
    /// `DUPLICATE_SEQUENCE_NUMBER`, which clients take for a success without an offset.
    Duplicate,
    Refused {
        error: ResponseError,
        explanation: String,
        log_start_offset: i64,
    },
    Closed,
}

impl Produced {
    fn of(entry: &PartitionProduceResponse) -> Self {
        match ResponseError::try_from_code(entry.error_code) {
            None => Self::Acknowledged {
                offset: entry.base_offset,
                log_append_time: entry.log_append_time_ms,
                log_start_offset: entry.log_start_offset,
            },
            Some(DuplicateSequenceNumber) => Self::Duplicate,
            Some(error) => Self::Refused {
                error,
                explanation: explanation(entry.error_message.as_deref()),
                log_start_offset: entry.log_start_offset,
            },
        }
    }

    pub(crate) fn is_acknowledged(&self) -> bool {
        matches!(self, Self::Acknowledged { .. } | Self::Duplicate)
    }

    /// Whether a client sends the batch again.
    pub(crate) fn is_retriable(&self) -> bool {
        matches!(self.offset(), Err(Error::Retriable(_)))
    }

    pub(crate) fn offset(&self) -> Result<i64> {
        self.offset_after("Produce")
    }

    pub(super) fn offset_after(&self, request: &str) -> Result<i64> {
        match self {
            Self::Acknowledged { offset, .. } => Ok(*offset),
            Self::Duplicate => Ok(-1),
            Self::Refused { error, explanation, .. } => {
                Err(of_response(&format!("{request}{explanation}"), *error))
            }
            Self::Closed => Err(Error::Retriable(format!("{self} after {request}"))),
        }
    }
}

impl Display for Produced {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acknowledged { offset, .. } => write!(formatter, "success at offset {offset}"),
            Self::Duplicate => formatter.write_str(&name_of(DuplicateSequenceNumber)),
            Self::Refused { error, explanation, .. } => {
                write!(formatter, "{}{explanation}", name_of(*error))
            }
            Self::Closed => formatter.write_str("a closed connection"),
        }
    }
}

/// The batches of a request in flight.
#[must_use]
pub(crate) struct InFlight {
    /// There is none if the connection was closed.
    pending: Option<Pending<ProduceRequest>>,
    partitions: Vec<Partition>,
}

impl Connection<'_> {
    pub(crate) fn ask_for_id(&mut self) -> Result<Pending<InitProducerIdRequest>> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(i32::MAX);
        self.send(self.any_version::<InitProducerIdRequest>()?, &request)
    }

    pub(crate) fn id_and_epoch(
        &mut self,
        pending: &Pending<InitProducerIdRequest>,
    ) -> Result<(i64, i16)> {
        let response = self.receive(pending)?;
        success("InitProducerId", response.error_code)?;
        let (id, epoch) = (response.producer_id.0, response.producer_epoch);
        if id < 0 || epoch < 0 {
            return Err(Error::Unexpected(format!("the producer id {id} with epoch {epoch}")));
        }
        Ok((id, epoch))
    }

    pub(crate) fn send_batch(&mut self, to: &Partition, batch: &Batch) -> Result<InFlight> {
        self.send_batches(&[(to, batch)], ALL_REPLICAS)
    }

    /// Sends one request, with a batch for each partition.
    pub(crate) fn send_batches(
        &mut self,
        batches: &[(&Partition, &Batch)],
        acks: i16,
    ) -> Result<InFlight> {
        let mut request = ProduceRequest::default().with_acks(acks).with_timeout_ms(TIMEOUT_MS);
        let mut newest = i16::MAX;
        for (Partition { topic, index }, batch) in batches {
            newest = newest.min(batch.newest_version).min(*topic.versions(13).end());
            request.transactional_id.clone_from(&batch.transactional_id);
            let data = PartitionProduceData::default()
                .with_index(*index)
                .with_records(Some(batch.encode()?));
            match request.topic_data.last_mut().filter(|it| it.name.0 == *topic.name) {
                Some(listed) => listed.partition_data.push(data),
                None => request.topic_data.push(
                    TopicProduceData::default()
                        .with_name(topic_name(&topic.name))
                        .with_topic_id(topic.id)
                        .with_partition_data(vec![data]),
                ),
            }
        }
        let version = self.version::<ProduceRequest>(0..=newest)?;
        let partitions = batches.iter().map(|&(it, _)| it.clone()).collect();
        Ok(InFlight { pending: unless_closed(self.send(version, &request))?, partitions })
    }

    pub(crate) fn produced(&mut self, batch: InFlight) -> Result<Produced> {
        entry("Produce", self.all_produced(batch)?)
    }

    /// The reaction to each batch of a request, in their order.
    pub(crate) fn all_produced(&mut self, request: InFlight) -> Result<Vec<Produced>> {
        let response = request.pending.map(|it| unless_closed(self.receive(&it))).transpose()?;
        let Some(response) = response.flatten() else {
            return Ok(vec![Produced::Closed; request.partitions.len()]);
        };
        let reaction = |Partition { topic, index }: &Partition| {
            let named = response.responses.iter().filter(|it| topic.is(&it.name, it.topic_id));
            let mut entries = named.flat_map(|it| &it.partition_responses);
            entries.find(|it| it.index == *index).map(Produced::of)
        };
        let reactions = request.partitions.iter().map(reaction).collect::<Option<_>>();
        reactions.ok_or_else(|| other_partitions("Produce"))
    }

    /// Sends the batch once.
    pub(crate) fn produce(&mut self, to: &Partition, batch: &Batch) -> Result<Produced> {
        let in_flight = self.send_batch(to, batch)?;
        self.produced(in_flight)
    }
}

/// A connection has no other retriable error than being closed.
fn unless_closed<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Retriable(_)) => Ok(None),
        result => result.map(Some),
    }
}
