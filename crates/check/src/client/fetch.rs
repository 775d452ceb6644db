//! Fetches, with and without a session.

use super::connection::{MAX_RESPONSE_BYTES, Pending};
use super::{Connection, Log, Partition, TIMEOUT_MS, other_partitions, topic_name};
use crate::error::{Error, Result, require, success};
use bytes::{Buf, Bytes};
use flate2::read::MultiGzDecoder;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest};
use kafka_protocol::records::{self, Compression, RecordBatchDecoder, TimestampType};
use std::cell::Cell;
use std::io::Read;
use std::ops::RangeInclusive;
use std::time::Duration;
use uuid::Uuid;

const FIRST_WITH_SESSIONS: i16 = 7;
const FIRST_WITH_TOPIC_IDS: i16 = 13;
/// The session epoch of a request that opens a session, and of one that wants none.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
/// The key of a marker that aborts: the version 0, and the type 0.
const ABORT_KEY: [u8; 4] = [0; 4];
/// The errors of a partition after which both Java's consumer and librdkafka fetch again. Only Java's
/// knows `INCONSISTENT_TOPIC_ID` (103), but Kafka sends it.
const RETRIED: [i16; 9] = [3, 6, 9, 56, 74, 75, 78, 100, 103];

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum IsolationLevel {
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

#[derive(Clone)]
pub(crate) struct Fetch {
    /// Each partition with its fetch offset.
    pub(crate) listed: Vec<(Partition, i64)>,
    pub(crate) forgotten: Option<Partition>,
    pub(crate) max_wait: Duration,
    pub(crate) max_bytes: i32,
    pub(crate) partition_max_bytes: i32,
    pub(crate) level: IsolationLevel,
    /// The epoch of the leader according to `Metadata`, or -1.
    pub(crate) leader_epoch: i32,
}

impl Default for Fetch {
    fn default() -> Self {
        Self {
            listed: Vec::new(),
            forgotten: None,
            max_wait: Duration::from_millis(500),
            max_bytes: 50 << 20,
            partition_max_bytes: 1 << 20,
            level: IsolationLevel::ReadUncommitted,
            leader_epoch: -1,
        }
    }
}

impl Fetch {
    /// The times with which `ListOffsets` asks for the two ends of a log.
    pub(crate) const EARLIEST: i64 = -2;
    pub(crate) const LATEST: i64 = -1;

    pub(crate) fn of<const N: usize>(listed: [(&Partition, i64); N]) -> Self {
        Self { listed: listed.map(|(it, offset)| (it.clone(), offset)).into(), ..Self::default() }
    }

    /// This fetch at an isolation level.
    pub(crate) fn at(&self, level: IsolationLevel) -> Self {
        Self { level, ..self.clone() }
    }

    /// The limits are below the size of [`Log::append_large`].
    pub(crate) fn with_small_limits(self) -> Self {
        Self { max_bytes: 1 << 10, partition_max_bytes: 1 << 10, ..self }
    }

    fn request(&self, session_id: i32, session_epoch: i32) -> FetchRequest {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for (Partition { topic, index }, offset) in &self.listed {
            let partition = FetchPartition::default()
                .with_partition(*index)
                .with_current_leader_epoch(self.leader_epoch)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(self.partition_max_bytes);
            match topics.last_mut().filter(|it| it.topic.0 == *topic.name) {
                Some(listed) => listed.partitions.push(partition),
                None => topics.push(
                    FetchTopic::default()
                        .with_topic(topic_name(&topic.name))
                        .with_topic_id(topic.id)
                        .with_partitions(vec![partition]),
                ),
            }
        }
        let forgotten = self.forgotten.iter().map(|Partition { topic, index }| {
            ForgottenTopic::default()
                .with_topic(topic_name(&topic.name))
                .with_topic_id(topic.id)
                .with_partitions(vec![*index])
        });
        FetchRequest::default()
            .with_max_wait_ms(self.max_wait.as_millis().try_into().unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(self.max_bytes)
            .with_isolation_level(self.level as i8)
            .with_session_id(session_id)
            .with_session_epoch(session_epoch)
            .with_topics(topics)
            .with_forgotten_topics_data(forgotten.collect())
    }

    fn versions(&self) -> RangeInclusive<i16> {
        let first = self.listed.first();
        first.map_or(0..=i16::MAX, |(it, _)| it.topic.versions(FIRST_WITH_TOPIC_IDS))
    }
}

#[derive(Clone)]
pub(crate) struct Record {
    pub(crate) offset: i64,
    pub(crate) value: String,
    /// The id of its producer, if it is part of a transaction.
    pub(super) transaction: Option<i64>,
    /// The key, if it is a control record. Applications do not get those.
    pub(super) control_key: Option<Bytes>,
    /// The last offset of its batch, behind which a consumer goes on.
    pub(super) batch_last: i64,
    pub(crate) fields: records::Record,
}

/// What a response has of one partition.
pub(crate) struct Part {
    partition: Partition,
    pub(crate) error_code: i16,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start_offset: i64,
    pub(crate) preferred_read_replica: i32,
    pub(super) aborted_transactions: Vec<AbortedTransaction>,
    pub(super) records: Vec<Record>,
    pub(super) control_records: Vec<Record>,
}

impl Part {
    /// Fails if clients cannot use its markers, or its list of aborted transactions, at this level.
    pub(super) fn require_usable(&self, level: IsolationLevel) -> Result {
        let has_list = !self.aborted_transactions.is_empty();
        let mut keys = self.control_records.iter().flat_map(|it| &it.control_key);
        let ends_in_abort = |record: &Record| {
            let mut later = self.control_records.iter().filter(|it| it.offset > record.offset);
            let end = later.find(|it| record.transaction == Some(it.fields.producer_id));
            end.is_some_and(|it| it.control_key.as_deref() == Some(&ABORT_KEY))
        };
        if level == IsolationLevel::ReadUncommitted {
            // librdkafka logs an error for it, or cannot parse the response.
            return require(!has_list, "a list of aborted transactions with read_uncommitted");
        }
        // Most checks of transactions meet this fault, so it is reported once.
        if !has_list && self.records.iter().any(ends_in_abort) {
            let came = "aborted records with read_committed, and no list of aborted transactions";
            return Err(Error::Undecodable(came.into()));
        }
        require(keys.all(|it| it.len() == 4), "a marker whose key is not four bytes")
    }

    /// An aborted transaction lasts from its first offset to its producer's next marker that aborts.
    pub(super) fn is_aborted(&self, record: &Record) -> bool {
        self.aborted_transactions.iter().any(|aborted| {
            let offsets = aborted.first_offset..=record.offset;
            let is_end = |marker: &Record| {
                marker.fields.producer_id == aborted.producer_id.0
                    && marker.control_key.as_deref() == Some(&ABORT_KEY)
                    && offsets.contains(&marker.offset)
            };
            record.transaction == Some(aborted.producer_id.0)
                && !offsets.is_empty()
                && !self.control_records.iter().any(is_end)
        })
    }
}

pub(crate) struct Fetched {
    pub(crate) error_code: i16,
    session_id: i32,
    parts: Vec<Part>,
    has_null: bool,
}

impl Fetched {
    pub(crate) fn part(&self, partition: &Partition) -> Option<&Part> {
        self.parts.iter().find(|it| it.partition == *partition)
    }

    pub(crate) fn records(&self, partition: &Partition) -> &[Record] {
        self.part(partition).map_or(&[], |it| &it.records)
    }

    pub(crate) fn has(&self, partition: &Partition, offset: i64) -> bool {
        self.records(partition).iter().any(|it| it.offset == offset)
    }

    /// Fails for null records without an error. Kafka up to 3.9 has them only beside some errors.
    pub(crate) fn without_null(self) -> Result<Self> {
        let came = "null for the records of a fetch, which librdkafka cannot parse";
        if self.has_null { Err(Error::Undecodable(came.into())) } else { Ok(self) }
    }

    /// Fails if the response or one of its partitions has an error.
    pub(crate) fn successful(self) -> Result<Self> {
        success("Fetch", self.error_code)?;
        for &Part { error_code, .. } in &self.parts {
            success("Fetch", error_code).map_err(|error| match error {
                Error::Retriable(came) if !RETRIED.contains(&error_code) => {
                    Error::Unexpected(format!("{came}, on which Java's consumer throws"))
                }
                other => other,
            })?;
        }
        Ok(self)
    }
}

impl Connection<'_> {
    /// Fetches without a session.
    pub(crate) fn fetch(&mut self, fetch: &Fetch) -> Result<Fetched> {
        let pending = self.send_fetch(fetch)?;
        self.fetched(&pending, &fetch.listed)
    }

    pub(crate) fn send_fetch(&mut self, fetch: &Fetch) -> Result<Pending<FetchRequest>> {
        self.send(self.version::<FetchRequest>(fetch.versions())?, &fetch.request(0, FINAL_EPOCH))
    }

    /// The response may only have partitions that the request, or its session, has listed.
    pub(crate) fn fetched(
        &mut self,
        pending: &Pending<FetchRequest>,
        listed: &[(Partition, i64)],
    ) -> Result<Fetched> {
        let response = self.receive(pending)?;
        let (mut parts, mut has_null) = (Vec::new(), false);
        let room = Cell::new(MAX_RESPONSE_BYTES);
        for topic in response.responses {
            for partition in topic.partitions {
                let mut named =
                    listed.iter().filter(|it| it.0.topic.is(&topic.topic, topic.topic_id));
                let asked = named.find(|it| it.0.index == partition.partition_index);
                has_null |= partition.records.is_none() && partition.error_code == 0;
                let decoded =
                    decode_records(partition.records.unwrap_or_default(), &room)?.into_iter();
                let (control_records, records) = decoded.partition(|it| it.control_key.is_some());
                parts.push(Part {
                    partition: asked.ok_or_else(|| other_partitions("Fetch"))?.0.clone(),
                    error_code: partition.error_code,
                    high_watermark: partition.high_watermark,
                    last_stable_offset: partition.last_stable_offset,
                    log_start_offset: partition.log_start_offset,
                    preferred_read_replica: partition.preferred_read_replica.0,
                    aborted_transactions: partition.aborted_transactions.unwrap_or_default(),
                    records,
                    control_records,
                });
            }
        }
        Ok(Fetched {
            error_code: response.error_code,
            session_id: response.session_id,
            parts,
            has_null,
        })
    }

    /// Sends `ListOffsets` for the partitions of the fetch, whose positions count as times.
    pub(crate) fn list_offsets(
        &mut self,
        times: &Fetch,
    ) -> Result<Vec<ListOffsetsPartitionResponse>> {
        let topics = times.request(0, FINAL_EPOCH).topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                ListOffsetsPartition::default()
                    .with_partition_index(it.partition)
                    .with_current_leader_epoch(it.current_leader_epoch)
                    .with_timestamp(it.fetch_offset)
            });
            ListOffsetsTopic::default().with_partitions(partitions.collect()).with_name(topic.topic)
        });
        let version = self.any_version::<ListOffsetsRequest>()?;
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level(if version >= 2 { times.level as i8 } else { 0 })
            .with_timeout_ms(TIMEOUT_MS)
            .with_topics(topics.collect());
        let topics = self.call(version, &request)?.topics;
        let found = times.listed.iter().map(|(Partition { topic, index }, _)| {
            let named = topics.iter().filter(|it| topic.is(&it.name, Uuid::nil()));
            let found = named.flat_map(|it| &it.partitions).find(|it| it.partition_index == *index);
            let found = found.ok_or_else(|| other_partitions("ListOffsets"))?;
            success("ListOffsets", found.error_code).map(|()| found.clone())
        });
        found.collect()
    }
}

/// `room` is the number of bytes that the batches of this response may still inflate to.
fn decode_records(mut bytes: Bytes, room: &Cell<usize>) -> Result<Vec<Record>> {
    let undecodable =
        |error| Error::Undecodable(format!("a batch that cannot be decoded: {error}"));
    let inflate = |stored: &mut Bytes, compression| {
        if compression == Compression::None {
            return Ok(stored.clone());
        }
        let mut plain = Vec::new();
        MultiGzDecoder::new(&**stored).take(room.get() as u64).read_to_end(&mut plain)?;
        room.set(room.get() - plain.len());
        Ok(plain.into())
    };
    let mut records = Vec::new();
    // A batch begins with its offset and its length. Kafka may end a response with a part of one.
    while let Some(length) = bytes.get(8..12).map(|mut it| it.get_u32())
        && let Some(size) = usize::try_from(length).ok().and_then(|it| it.checked_add(12))
        && size <= bytes.len()
    {
        let mut batch = bytes.split_to(size);
        let headers = RecordBatchDecoder::decode_batch_info(&mut batch.clone());
        let is_readable = |it| matches!(it, Compression::None | Compression::Gzip);
        if !headers.map_err(undecodable)?.iter().all(|it| is_readable(it.compression)) {
            return Err(Error::Skipped("the broker compresses what it stores".into()));
        }
        // The decoder leaves out these two fields of the header, which clients use.
        let field = |at: usize, size| batch.get(at..at + size).map_or(0, |mut it| it.get_int(size));
        let (batch_last, append_time) = (field(0, 8).saturating_add(field(23, 4)), field(35, 8));
        let decoded = RecordBatchDecoder::decode_with_custom_compression(&mut batch, Some(inflate));
        let decoded = decoded.map_err(undecodable)?.records;
        records.extend(decoded.into_iter().map(|record| Record {
            offset: record.offset,
            value:
                String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned(),
            transaction: record.transactional.then_some(record.producer_id),
            control_key: record.control.then(|| record.key.clone().unwrap_or_default()),
            batch_last,
            fields: match record.timestamp_type {
                TimestampType::Creation => record,
                TimestampType::LogAppend => records::Record { timestamp: append_time, ..record },
            },
        }));
    }
    Ok(records)
}

/// A fetch session on a connection of its own. After a retriable error a client opens a new one.
pub(crate) struct Session<'a> {
    connection: Connection<'a>,
    version: i16,
    id: i32,
    /// The epoch of the next request.
    pub(crate) epoch: i32,
    /// All that its requests have listed.
    listed: Vec<(Partition, i64)>,
}

impl<'a> Session<'a> {
    /// Opens a session at the leader of `log`. Returns the first response too.
    pub(crate) fn open(log: &Log<'a>, fetch: &Fetch) -> Result<(Self, Fetched)> {
        let connection = log.connect()?;
        let version =
            connection.version::<FetchRequest>(FIRST_WITH_SESSIONS..=*fetch.versions().end())?;
        let mut session =
            Self { connection, version, id: 0, epoch: INITIAL_EPOCH, listed: Vec::new() };
        let fetched = session.reopen(fetch)?;
        Ok((session, fetched))
    }

    /// Replaces the session by a full fetch, as a client does after an error.
    pub(crate) fn reopen(&mut self, fetch: &Fetch) -> Result<Fetched> {
        self.epoch = INITIAL_EPOCH;
        let fetched = self.try_fetch(fetch)?.successful()?;
        self.id = fetched.session_id;
        if self.id == 0 {
            return Err(Error::Skipped(
                "the broker opens no session. See docs/modules/fetch.md, step 6".into(),
            ));
        }
        Ok(fetched)
    }

    /// An incremental fetch, which must have no error.
    pub(crate) fn fetch(&mut self, fetch: &Fetch) -> Result<Fetched> {
        let fetched = self.try_fetch(fetch)?.successful()?;
        // With the id 0 a broker ends a session.
        if fetched.session_id != self.id {
            let came = format!("the session id {} in place of {}", fetched.session_id, self.id);
            return Err(Error::Retriable(came));
        }
        Ok(fetched)
    }

    /// An incremental fetch, whose response may have errors.
    pub(crate) fn try_fetch(&mut self, fetch: &Fetch) -> Result<Fetched> {
        let pending = self.connection.send(self.version, &fetch.request(self.id, self.epoch))?;
        self.epoch += 1;
        self.listed.extend_from_slice(&fetch.listed);
        self.connection.fetched(&pending, &self.listed)
    }

    /// Closes the session on the broker. Later requests still name it.
    pub(crate) fn close(&mut self) -> Result {
        self.connection.call(self.version, &Fetch::default().request(self.id, FINAL_EPOCH))?;
        Ok(())
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        // A broker whose cache is full of abandoned sessions would refuse those of later runs.
        _ = self.connection.context.briefly(|| self.close());
    }
}
