//! Producers, their batches, and what a partition has stored of them.

use super::connection::Pending;
use super::fetch::Record;
use super::{Client, Connection, Fetch, Partition, TIMEOUT_MS, Target, Topic, topic_name};
use crate::context::Context;
use crate::error::{Error, Result, entry, name_of, of_response, require, success};
use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError::{self, DuplicateSequenceNumber};
use kafka_protocol::indexmap::IndexMap;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DeleteRecordsRequest, InitProducerIdRequest, ProduceRequest};
use kafka_protocol::records::{
    self, Compression, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use std::fmt::{self, Display};
use std::time::{Duration, SystemTime};

/// The start of the values that a `Log` writes for itself, and leaves out of its records.
const OWN_VALUE: &str = "mark";
/// The start of the other values without a producer id.
const PLAIN_VALUE: &str = "plain";
/// No check writes nearly as many records, so a log that has more never ends.
const MAX_RECORDS: usize = 1000;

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
        Client::new(context, Target::Bootstrap).retry(|connection| {
            let request = InitProducerIdRequest::default()
                .with_transactional_id(None)
                .with_transaction_timeout_ms(i32::MAX);
            let version = connection.highest::<InitProducerIdRequest>()?;
            let response = connection.call(version, &request)?;
            success("InitProducerId", response.error_code)?;
            let (id, epoch) = (response.producer_id.0, response.producer_epoch);
            if id < 0 || epoch < 0 {
                return Err(Error::Unexpected(format!("the producer id {id} with epoch {epoch}")));
            }
            Ok(Self { name, id, epoch, age: Duration::ZERO })
        })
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

pub(crate) struct Batch {
    values: Vec<String>,
    /// The producer, and the first sequence number.
    origin: Option<(Producer, i32)>,
    timestamp: i64,
    has_wrong_checksum: bool,
}

impl Batch {
    fn new(values: Vec<String>, origin: Option<(Producer, i32)>) -> Self {
        let age = origin.map_or(Duration::ZERO, |(producer, _)| producer.age);
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age);
        let timestamp = time.as_millis().try_into().unwrap_or_default();
        Self { values, origin, timestamp, has_wrong_checksum: false }
    }

    /// A batch of one record, without a producer id.
    pub(crate) fn plain(number: u8) -> Self {
        Self::new(vec![format!("{PLAIN_VALUE}{number}")], None)
    }

    pub(crate) fn with_wrong_checksum(self) -> Self {
        Self { has_wrong_checksum: true, ..self }
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.origin.is_some()
    }

    fn encode(&self) -> Result<Bytes> {
        let (producer_id, producer_epoch, sequence) =
            self.origin.map_or((-1, -1, -1), |(it, sequence)| (it.id, it.epoch, sequence));
        let records = self.values.iter().zip(0..).map(|(value, delta)| records::Record {
            transactional: false,
            control: false,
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
            |error| Error::Unrelated(format!("a batch that cannot be encoded: {error}")),
        )?;
        // The checksum follows the offset, the length, the leader epoch and the magic byte.
        if let Some(checksum) = bytes.get_mut(8 + 4 + 4 + 1).filter(|_| self.has_wrong_checksum) {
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
    pub(crate) fn send_batch(&mut self, to: &Partition, batch: &Batch) -> Result<InFlight> {
        let version = self.version::<ProduceRequest>(to.topic.versions(13))?;
        let data = PartitionProduceData::default()
            .with_index(to.index)
            .with_records(Some(batch.encode()?));
        let topic = TopicProduceData::default()
            .with_name(topic_name(&to.topic.name))
            .with_topic_id(to.topic.id)
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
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

/// A partition that takes writes.
pub(crate) struct Log<'a> {
    pub(crate) partition: Partition,
    /// The offset of a record that the log has from its start. An empty log can hide mistakes.
    pub(crate) start: i64,
    /// The offset after the last batch that `store` has seen acknowledged.
    pub(crate) end: i64,
    client: Client<'a>,
}

impl<'a> Log<'a> {
    pub(crate) fn new(context: &'a Context) -> Result<Self> {
        Self::of(context, Topic::new(context)?.partition(0))
    }

    /// Two logs with one leader.
    pub(crate) fn pair(context: &'a Context) -> Result<[Self; 2]> {
        let [first, second] = Partition::pair(context)?;
        Ok([Self::of(context, first)?, Self::of(context, second)?])
    }

    pub(crate) fn of(context: &'a Context, partition: Partition) -> Result<Self> {
        let client = Client::new(context, Target::Leader(partition.clone()));
        let mut log = Self { partition, start: 0, end: 0, client };
        log.start = log.append()?;
        Ok(log)
    }

    pub(crate) fn context(&self) -> &'a Context {
        self.client.context
    }

    /// Opens another connection to the leader.
    pub(crate) fn connect(&self) -> Result<Connection<'a>> {
        self.context().retry(|| self.client.connect())
    }

    /// Follows a restart, after which the topic may have another id. Checks of groups look at that.
    pub(crate) fn find_again(&mut self) -> Result {
        self.partition.topic = self.partition.topic.find_again(self.context())?;
        Ok(())
    }

    /// Sends the batch until the broker acknowledges it. Returns its offset.
    pub(crate) fn store(&mut self, batch: &Batch) -> Result<i64> {
        let offset = self.client.retry(|it| it.produce(&self.partition, batch)?.offset())?;
        let count = i64::try_from(batch.values.len()).unwrap_or_default();
        self.end = self.end.max(offset.saturating_add(count));
        Ok(offset)
    }

    pub(crate) fn store_all(&mut self, batches: &[Batch]) -> Result<Vec<i64>> {
        batches.iter().map(|batch| self.store(batch)).collect()
    }

    /// Stores a record that `read` leaves out. Returns its offset.
    pub(crate) fn append(&mut self) -> Result<i64> {
        self.store(&Batch::new(vec![OWN_VALUE.to_owned()], None))
    }

    /// Reads all that checks have written. A record of its own shows where that ends.
    pub(crate) fn read(&mut self) -> Result<Stored> {
        let last = format!("{OWN_VALUE}-{}", self.context().new_name());
        self.store(&Batch::new(vec![last.clone()], None))?;
        let mut records: Vec<Record> = Vec::new();
        self.context().until("no end of the partition's records", || {
            loop {
                let offset = records.last().map_or(self.start, |it| it.offset.saturating_add(1));
                let fetch = Fetch::of([(&self.partition, offset)]);
                let fetched = self.client.retry(|it| it.fetch(&fetch)?.successful())?;
                let count = records.len();
                // A response begins with a whole batch, which may have earlier records.
                let new = fetched.records(&self.partition).iter().filter(|it| it.offset >= offset);
                records.extend(new.cloned());
                if records.len() > MAX_RECORDS {
                    return Err(Error::Unexpected(format!(
                        "over {MAX_RECORDS} records from Fetch"
                    )));
                }
                let is_complete = records.iter().any(|it| it.value == last);
                if is_complete || records.len() == count {
                    return Ok(is_complete);
                }
            }
        })?;
        records.retain(|it| !it.value.starts_with(OWN_VALUE));
        // Any broker may store the retry of a batch without a producer id twice.
        records.dedup_by(|next, it| next.value == it.value && it.value.starts_with(PLAIN_VALUE));
        Ok(Stored(records))
    }

    /// Deletes all records, as retention would.
    pub(crate) fn delete_records(&mut self) -> Result {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(self.partition.index)
            .with_offset(self.end);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(&self.partition.topic.name))
            .with_partitions(vec![partition]);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
        self.start = self.end;
        self.client.retry(|connection| {
            let version = connection.highest::<DeleteRecordsRequest>()?;
            let topics = connection.call(version, &request)?.topics.into_iter();
            let partition = entry("DeleteRecords", topics.flat_map(|it| it.partitions))?;
            success("DeleteRecords", partition.error_code)
        })
    }
}

/// The records of a log. A broker may build new batches of them, so only values and offsets count.
pub(crate) struct Stored(Vec<Record>);

impl Stored {
    /// The offset of the batch's first record, if that is stored.
    pub(crate) fn offset_of(&self, batch: &Batch) -> Option<i64> {
        self.0.iter().find(|it| batch.values.first() == Some(&it.value)).map(|it| it.offset)
    }

    /// Fails the check unless the log has exactly these batches, in this order.
    pub(crate) fn require<'a>(&self, batches: impl IntoIterator<Item = &'a Batch>) -> Result {
        let stored: Vec<&str> = self.0.iter().map(|it| &*it.value).collect();
        let values = batches.into_iter().flat_map(|batch| &batch.values);
        let wanted: Vec<&str> = values.map(String::as_str).collect();
        let came = format!("a log with [{}] in place of [{}]", stored.join(" "), wanted.join(" "));
        require(stored == wanted, came)
    }

    /// The same for a condition that the subject of a check builds on.
    pub(crate) fn as_set_up(&self, batches: &[Batch]) -> Result {
        self.require(batches).map_err(|came| Error::Unexpected(came.to_string()))
    }

    /// Fails the check if the log has the later batch, and not the earlier one before it.
    pub(crate) fn require_order(&self, earlier: &Batch, later: &Batch) -> Result {
        let Some(offset) = self.offset_of(later) else { return Ok(()) };
        let came = format!("the second batch at offset {offset}, without the first before it");
        require(self.offset_of(earlier).is_some_and(|it| it < offset), came)
    }
}
