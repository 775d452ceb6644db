//! Producers, their batches, and the broker's reaction to a batch.

use super::connection::Pending;
use super::{Client, Connection, Partition, TIMEOUT_MS, Target, topic_name};
use crate::context::Context;
use crate::error::{Error, Result, entry, name_of, of_response, success};
use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError::{self, DuplicateSequenceNumber};
use kafka_protocol::indexmap::IndexMap;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, TransactionalId};
use kafka_protocol::records::{
    self, Compression, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use std::fmt::{self, Display};
use std::time::{Duration, SystemTime};

/// The start of the values of [`Batch::plain`].
pub(super) const PLAIN_VALUE: &str = "plain";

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
        let values = [sequence, sequence + 1].map(|it| format!("{}{it}", self.name));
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
    flaw: Option<Flaw>,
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
            transactional_id: None,
            newest_version: i16::MAX,
        }
    }

    /// A batch of one record, without a producer id.
    pub(crate) fn plain(number: u8) -> Self {
        Self::new(vec![format!("{PLAIN_VALUE}{number}")], None)
    }

    pub(crate) fn invalid(flaw: Flaw) -> Self {
        Self { flaw: Some(flaw), ..Self::new(vec!["invalid0".into(), "invalid1".into()], None) }
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.origin.is_some()
    }

    fn encode(&self) -> Result<Bytes> {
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
                sequence: sequence + delta,
                timestamp: self.timestamp,
                // A broker may compact its topics by default, and then refuses a record without a key.
                key: Some(value.clone().into()),
                value: Some(value.clone().into()),
                headers: IndexMap::new(),
            });
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        let mut bytes = BytesMut::new();
        RecordBatchEncoder::encode(&mut bytes, &records.collect::<Vec<_>>(), &options).map_err(
            |error| Error::Undecodable(format!("a batch that cannot be encoded: {error}")),
        )?;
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
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Produced {
    /// The base offset. It is -1 for a duplicate whose offset the broker does not tell.
    Acknowledged(i64),
    Refused(ResponseError),
    Closed,
}

impl Produced {
    pub(crate) fn is_acknowledged(self) -> bool {
        matches!(self, Self::Acknowledged(_))
    }

    /// Whether a client sends the batch again.
    pub(crate) fn is_retriable(self) -> bool {
        match self {
            Self::Acknowledged(_) => false,
            Self::Refused(error) => error.is_retriable(),
            Self::Closed => true,
        }
    }

    pub(crate) fn offset(self) -> Result<i64> {
        match self {
            Self::Acknowledged(offset) => Ok(offset),
            Self::Refused(error) => Err(of_response("Produce", error)),
            Self::Closed => Err(Error::Retriable(format!("{self} after Produce"))),
        }
    }
}

impl Display for Produced {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acknowledged(offset) => write!(formatter, "success at offset {offset}"),
            Self::Refused(error) => formatter.write_str(&name_of(*error)),
            Self::Closed => formatter.write_str("a closed connection"),
        }
    }
}

/// A batch in flight. It has no request if the connection was closed.
#[must_use]
pub(crate) struct InFlight(Option<Pending<ProduceRequest>>);

impl Connection<'_> {
    pub(crate) fn ask_for_id(&mut self) -> Result<Pending<InitProducerIdRequest>> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(i32::MAX);
        self.send(self.highest::<InitProducerIdRequest>()?, &request)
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
        let newest = batch.newest_version.min(*to.topic.versions(13).end());
        let version = self.version::<ProduceRequest>(0..=newest)?;
        let data = PartitionProduceData::default()
            .with_index(to.index)
            .with_records(Some(batch.encode()?));
        let topic = TopicProduceData::default()
            .with_name(topic_name(&to.topic.name))
            .with_topic_id(to.topic.id)
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(batch.transactional_id.clone())
            .with_acks(-1)
            .with_timeout_ms(TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        unless_closed(self.send(version, &request)).map(InFlight)
    }

    pub(crate) fn produced(&mut self, batch: InFlight) -> Result<Produced> {
        let response = batch.0.map(|pending| unless_closed(self.receive(&pending))).transpose()?;
        let Some(response) = response.flatten() else { return Ok(Produced::Closed) };
        let partitions = response.responses.into_iter().flat_map(|it| it.partition_responses);
        let partition = entry("Produce", partitions)?;
        Ok(match ResponseError::try_from_code(partition.error_code) {
            None => Produced::Acknowledged(partition.base_offset),
            Some(DuplicateSequenceNumber) => Produced::Acknowledged(-1),
            Some(error) => Produced::Refused(error),
        })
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
