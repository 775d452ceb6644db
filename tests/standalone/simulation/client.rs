//! The calls that all clients share. Each enters its request and its response into the ledger.

use super::ledger::{Ledger, LogId, NO_TRANSACTION, TopicIndex, TopicState, Transaction};
use super::link::{Link, RETRY_BACKOFF_MS};
use super::policy::{Policy, Settings};
use super::records::{COMPRESSION, Record, encode};
use crate::client::{PRODUCE, error, metadata, produce, text};
use crate::coordinator_client::{
    OFFSET_COMMIT, Producer, TRANSACTIONS, init_producer_id, offset_commit,
};
use crate::dice::Dice;
use crate::topic_client::{
    ALTER_CONFIGS, CREATE_TOPICS, DELETE_RECORDS, DELETE_TOPICS, create_topics, delete_records,
    delete_topics, set_configs,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::Compression;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::produce_request::PartitionProduceData;
use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};

/// The first version of `Produce` and of `Fetch` with topic ids.
pub(super) const BY_TOPIC_ID: i16 = 13;
/// For transactions of version 1: the version of `Produce`, and that of `AddPartitionsToTxn` and `EndTxn`.
const PRODUCE_VERSION_1: i16 = 10;
const TRANSACTIONS_VERSION_1: i16 = 3;
/// How many batches of a producer a partition remembers.
const WINDOW: usize = 5;
/// Some writes take longer.
pub(super) const PRODUCE_TIMEOUT_MS: i32 = 300;

/// After a lost response, a request may find its own effect, and get the error `repeated`.
#[track_caller]
pub(super) fn assert_done(code: i16, repeated: ErrorCode) {
    assert!(code == 0 || error(code) == repeated, "{}", error(code));
}

/// A transactional producer gets these after the timeout of its transaction, and no others.
#[track_caller]
pub(super) fn assert_timed_out(code: ErrorCode) {
    use ErrorCode as E;
    assert!(
        matches!(code, E::InvalidProducerEpoch | E::InvalidTxnState | E::ProducerFenced),
        "{code}"
    );
}

fn as_pairs<'a>(configs: &'a [(&str, String)]) -> Vec<(&'a str, &'a str)> {
    configs.iter().map(|(name, value)| (*name, value.as_str())).collect()
}

/// A producer with one request in flight.
pub(super) struct Writer {
    pub(super) producer: Producer,
    /// Whether it adds its partitions to a transaction itself, and keeps its epoch at the end.
    pub(super) has_version_1: bool,
    sequences: BTreeMap<LogId, i32>,
    /// The last batches of each log that a broker must recognize, with their base offsets.
    window: BTreeMap<LogId, VecDeque<(Bytes, i64)>>,
    transaction: Transaction,
}

#[derive(Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) link: &'a Link,
    pub(super) dice: &'a Dice,
    pub(super) ledger: &'a RefCell<Ledger>,
}

impl Client<'_> {
    pub(super) fn ledger(&self) -> RefMut<'_, Ledger> {
        self.ledger.borrow_mut()
    }

    pub(super) fn name(&self, topic: TopicIndex) -> &'static str {
        self.ledger().topics[topic].name
    }

    pub(super) async fn pause(&self, longest_ms: u32) {
        self.link.sleep(self.dice.below(longest_ms).into()).await;
    }

    /// Waits until a client has begun to create a topic of this name.
    pub(super) async fn topic(&self, name: &str) -> TopicIndex {
        loop {
            if let Some(topic) = self.ledger().topic(name) {
                return topic;
            }
            self.link.sleep(0).await;
        }
    }

    /// A record with a key of its own, and the present time.
    pub(super) fn record(&self, value: &str) -> Record {
        let mut ledger = self.ledger();
        let key = Some(format!("key {}", ledger.next_number()).into());
        Record { key, timestamp: ledger.time, value: Some(value.into()), header: None }
    }

    pub(super) async fn create(
        &self,
        name: &'static str,
        partitions: i32,
        policy: Policy,
    ) -> TopicIndex {
        let topic = self.ledger().add_topic(name, partitions, policy);
        self.send_create(topic).await;
        topic
    }

    /// Creates a topic that the ledger has.
    pub(super) async fn send_create(&self, topic: TopicIndex) {
        let it = self.ledger().topics[topic].clone();
        let mut configs = it.policy.configs();
        configs
            .extend(it.has_append_time.then(|| ("message.timestamp.type", "LogAppendTime".into())));
        let request = create_topics(it.name, it.partitions, &as_pairs(&configs));
        let response = self.link.call(CREATE_TOPICS, request).await;
        assert_done(response.topics[0].error_code, ErrorCode::TopicAlreadyExists);
        self.ledger().topics[topic].state = TopicState::Live;
        let request = metadata(it.name).with_allow_auto_topic_creation(false);
        let response = self.link.call(12, request).await;
        assert_eq!(error(response.topics[0].error_code), ErrorCode::None);
        let cluster_id = response.cluster_id.unwrap();
        self.ledger().topic_described(topic, response.topics[0].topic_id, &cluster_id);
    }

    pub(super) async fn alter(&self, topic: TopicIndex, settings: Settings) {
        self.ledger().alter_requested(topic, settings.limits());
        let request = set_configs(self.name(topic), &as_pairs(&settings.configs()));
        self.link.retry(ALTER_CONFIGS, request, |it| it.responses[0].error_code).await.unwrap();
        self.ledger().topics[topic].limits = settings.limits();
    }

    pub(super) async fn delete(&self, topic: TopicIndex) {
        self.ledger().topics[topic].state = TopicState::Deleting;
        let response = self.link.call(DELETE_TOPICS, delete_topics(self.name(topic))).await;
        assert_done(response.responses[0].error_code, ErrorCode::UnknownTopicOrPartition);
        self.ledger().topics[topic].state = TopicState::Deleted;
    }

    /// The offset must not be above one that this client has received.
    pub(super) async fn delete_records(&self, id: LogId, offset: i64) {
        let deletable = self.ledger().log(id).deletable_offset.max(offset);
        self.ledger().log(id).deletable_offset = deletable;
        let request = delete_records(self.name(id.0), id.1, offset);
        let response = self.link.call(DELETE_RECORDS, request).await;
        let result = &response.topics[0].partitions[0];
        assert_eq!(error(result.error_code), ErrorCode::None);
        assert!(result.low_watermark >= offset);
        self.ledger().start_offset_reported(id, result.low_watermark);
    }

    pub(super) async fn start_writer(&self, transactional_id: Option<&'static str>) -> Writer {
        self.ledger().transactional_ids.extend(transactional_id);
        let request = init_producer_id(transactional_id);
        let response = self.link.retry(TRANSACTIONS, request, |it| it.error_code).await.unwrap();
        let producer = Producer {
            transactional_id,
            id: response.producer_id.0,
            epoch: response.producer_epoch,
        };
        self.ledger().producer_issued(producer.id, producer.epoch);
        let transaction = transactional_id.map_or(NO_TRANSACTION, |_| self.ledger().begin());
        Writer {
            producer,
            has_version_1: false,
            sequences: BTreeMap::new(),
            window: BTreeMap::new(),
            transaction,
        }
    }

    /// Sends one batch. Returns the offset after it.
    pub(super) async fn write(
        &self,
        writer: &mut Writer,
        id: LogId,
        records: &[Record],
    ) -> Result<i64, ErrorCode> {
        Ok(self.write_all(writer, id.0, &[(id.1, records.into())]).await?[0])
    }

    /// Sends one request with a batch for each of these partitions. Returns the offset after each.
    pub(super) async fn write_all(
        &self,
        writer: &mut Writer,
        topic: TopicIndex,
        batches: &[(i32, Vec<Record>)],
    ) -> Result<Vec<i64>, ErrorCode> {
        // Other topics stay as they are, since their sizes matter.
        let compresses = self.ledger().topics[topic].policy.may_compact() && self.dice.one_in(6);
        let compression = if compresses { COMPRESSION } else { Compression::None };
        let mut encoded = Vec::new();
        for (partition, records) in batches {
            let id = (topic, *partition);
            if writer.has_version_1 {
                self.add_partition(writer, id).await?;
            }
            let sequence = writer.sequences.entry(id).or_default();
            encoded.push((id.1, encode(writer.producer, *sequence, compression, records)));
            *sequence += i32::try_from(records.len()).unwrap();
            for record in records {
                self.ledger().sent(id, record.clone(), writer.transaction);
            }
        }
        let mut offsets = self.produce(writer, topic, &encoded).await?;
        for (((partition, batch), (_, records)), offset) in
            encoded.into_iter().zip(batches).zip(&mut offsets)
        {
            let window = writer.window.entry((topic, partition)).or_default();
            window.push_front((batch, *offset));
            window.truncate(WINDOW);
            for record in records {
                self.ledger().located((topic, partition), *offset, record);
                *offset += 1;
            }
        }
        Ok(offsets)
    }

    /// Sends one of the last batches again, long after its response. Compaction may have emptied it.
    pub(super) async fn write_again(&self, writer: &Writer, id: LogId) {
        let window = &writer.window[&id];
        let compacted = window.iter().find(|it| self.ledger().log(id).removed.contains(&it.1));
        self.ledger().reached.extend(compacted.map(|_| "retry of a compacted batch"));
        let (batch, offset) =
            compacted.unwrap_or_else(|| &window[self.dice.index(window.len())]).clone();
        assert_eq!(self.produce(writer, id.0, &[(id.1, batch)]).await, Ok(vec![offset]));
    }

    /// Sends a request until all its batches are stored, by the topic's id if that is known. Returns their base
    /// offsets.
    async fn produce(
        &self,
        writer: &Writer,
        topic: TopicIndex,
        batches: &[(i32, Bytes)],
    ) -> Result<Vec<i64>, ErrorCode> {
        let mut request = produce(self.name(topic), 0, Bytes::new())
            .with_timeout_ms(PRODUCE_TIMEOUT_MS)
            .with_transactional_id(writer.producer.transactional_id.map(text));
        let data = batches.iter().map(|(partition, batch)| {
            PartitionProduceData::default().with_index(*partition).with_records(Some(batch.clone()))
        });
        request.topic_data[0].partition_data = data.collect();
        let version = match self.ledger().topics[topic].id {
            _ if writer.has_version_1 => PRODUCE_VERSION_1,
            Some(id) => {
                request.topic_data[0].topic_id = id;
                BY_TOPIC_ID
            }
            None => PRODUCE,
        };
        loop {
            let response = self.link.call(version, request.clone()).await;
            let results = batches.iter().map(|(partition, _)| {
                let mut all = response.responses[0].partition_responses.iter();
                let data = all.find(|it| it.index == *partition).unwrap();
                if data.error_code == 0 {
                    Ok(data.base_offset)
                } else {
                    Err(error(data.error_code))
                }
            });
            let is_deleted = self.ledger().topics[topic].state == TopicState::Deleted;
            match results.collect::<Result<_, _>>() {
                Err(code) if code.is_retriable() && !is_deleted => {
                    self.link.sleep(RETRY_BACKOFF_MS).await;
                }
                result => return result,
            }
        }
    }

    async fn add_partition(&self, writer: &Writer, id: LogId) -> Result<(), ErrorCode> {
        let mut request = writer.producer.add_partitions(&[self.name(id.0)]);
        request.v3_and_below_topics[0].partitions = vec![id.1];
        let response = self.link.retry(TRANSACTIONS_VERSION_1, request, |it| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        response.await.map(drop)
    }

    fn commit_sent(&self, group: &'static str, id: LogId, offset: i64, transaction: Transaction) {
        self.ledger().log(id).commits.entry(group).or_default().push((offset, transaction));
    }

    /// Commits an offset with this many bytes of metadata.
    pub(super) async fn commit(&self, group: &'static str, id: LogId, offset: i64, bytes: usize) {
        let transaction = self.ledger().begin();
        self.commit_sent(group, id, offset, transaction);
        self.ledger().commit_requested(transaction);
        let mut request = offset_commit(group, self.name(id.0), id.1, offset);
        request.topics[0].partitions[0].committed_metadata = Some(text(&"m".repeat(bytes)));
        let response =
            self.link.retry(OFFSET_COMMIT, request, |it| it.topics[0].partitions[0].error_code);
        response.await.unwrap();
        self.ledger().ended(transaction, true);
    }

    /// Adds an offset to the transaction. The group has the name of the transactional id.
    pub(super) async fn add_offset(
        &self,
        writer: &Writer,
        id: LogId,
        offset: i64,
    ) -> Result<(), ErrorCode> {
        let group = writer.producer.transactional_id.unwrap();
        self.commit_sent(group, id, offset, writer.transaction);
        let request = writer.producer.commit_offset(group, self.name(id.0), id.1, offset);
        let response =
            self.link.retry(TRANSACTIONS, request, |it| it.topics[0].partitions[0].error_code);
        response.await.map(drop)
    }

    /// Ends the transaction, and begins the next.
    pub(super) async fn end(&self, writer: &mut Writer, commits: bool) -> Result<(), ErrorCode> {
        if commits {
            self.ledger().commit_requested(writer.transaction);
        }
        let request = writer.producer.end(commits);
        let version = if writer.has_version_1 { TRANSACTIONS_VERSION_1 } else { TRANSACTIONS };
        let response = self.link.retry(version, request, |it| it.error_code).await?;
        let mut ledger = self.ledger();
        ledger.ended(writer.transaction, commits);
        if !writer.has_version_1 {
            ledger.producer_issued(response.producer_id.0, response.producer_epoch);
            writer.producer.epoch = response.producer_epoch;
            writer.sequences.clear();
            writer.window.clear();
        }
        writer.transaction = ledger.begin();
        Ok(())
    }
}
