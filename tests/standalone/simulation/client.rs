//! The calls that all clients share. Each enters its request and its response into the ledger.

use super::ledger::{
    DELETE_RETENTION_MS, Ledger, LogId, NO_TRANSACTION, Policy, Record, TopicIndex, TopicState,
    Transaction,
};
use super::link::{Link, RETRY_BACKOFF_MS};
use crate::client::{PRODUCE, error, metadata, produce, produced, text};
use crate::coordinator_client::{
    OFFSET_COMMIT, Producer, TRANSACTIONS, init_producer_id, offset_commit,
};
use crate::dice::Dice;
use crate::topic_client::{
    CREATE_TOPICS, DELETE_RECORDS, DELETE_TOPICS, create_topics, delete_records, delete_topics,
};
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::{ErrorCode, Timestamp};
use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;

/// The first version of `Produce` and of `Fetch` with topic ids.
pub(super) const BY_TOPIC_ID: i16 = 13;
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

/// The records must have the same timestamp.
pub(super) fn encode(producer: Producer, sequence: i32, records: &[Record]) -> Bytes {
    let time = Timestamp::from_millis(records[0].timestamp);
    let header =
        BatchHeader { base_timestamp: time, max_timestamp: time, ..producer.header(sequence) };
    let fields =
        records.iter().map(|it| (it.key.as_bytes(), it.value.as_deref().map(str::as_bytes)));
    encode_records(header, fields).unwrap().into()
}

/// A producer with one batch in flight.
pub(super) struct Writer {
    pub(super) producer: Producer,
    sequences: BTreeMap<LogId, i32>,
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
        let key = format!("key {}", ledger.next_number()).into();
        Record { key, timestamp: ledger.time, value: Some(value.into()) }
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
        let configs = match it.policy {
            Policy::Keep => vec![],
            Policy::RetentionMs(ms) => vec![("retention.ms", ms.to_string())],
            Policy::RetentionBytes(bytes) => vec![("retention.bytes", bytes.to_string())],
            Policy::Compact => vec![
                ("cleanup.policy", "compact".into()),
                ("delete.retention.ms", DELETE_RETENTION_MS.to_string()),
                ("segment.ms", "300".into()),
                ("min.cleanable.dirty.ratio", "0.1".into()),
            ],
        };
        let configs: Vec<_> = configs.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let request = create_topics(it.name, it.partitions, &configs);
        let response = self.link.call(CREATE_TOPICS, request).await;
        assert_done(response.topics[0].error_code, ErrorCode::TopicAlreadyExists);
        self.ledger().topics[topic].state = TopicState::Live;
        let request = metadata(it.name).with_allow_auto_topic_creation(false);
        let response = self.link.call(12, request).await;
        assert_eq!(error(response.topics[0].error_code), ErrorCode::None);
        let cluster_id = response.cluster_id.unwrap();
        self.ledger().topic_described(topic, response.topics[0].topic_id, &cluster_id);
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
        Writer { producer, sequences: BTreeMap::new(), transaction }
    }

    /// Sends one batch, by the topic's id if that is known. Returns the offset after it.
    pub(super) async fn write(
        &self,
        writer: &mut Writer,
        id: LogId,
        records: &[Record],
    ) -> Result<i64, ErrorCode> {
        let sequence = writer.sequences.entry(id).or_default();
        let batch = encode(writer.producer, *sequence, records);
        *sequence += i32::try_from(records.len()).unwrap();
        let mut request = produce(self.name(id.0), id.1, batch)
            .with_timeout_ms(PRODUCE_TIMEOUT_MS)
            .with_transactional_id(writer.producer.transactional_id.map(text));
        let topic_id = self.ledger().topics[id.0].id;
        request.topic_data[0].topic_id = topic_id.unwrap_or_default();
        let version = topic_id.map_or(PRODUCE, |_| BY_TOPIC_ID);
        for record in records {
            self.ledger().sent(id, record.clone(), writer.transaction);
        }
        let mut offset = loop {
            let result = produced(&self.link.call(version, request.clone()).await);
            let is_deleted = self.ledger().topics[id.0].state == TopicState::Deleted;
            match result {
                Err(code) if code.is_retriable() && !is_deleted => {
                    self.link.sleep(RETRY_BACKOFF_MS).await;
                }
                result => break result?,
            }
        };
        for record in records {
            self.ledger().located(id, offset, record);
            offset += 1;
        }
        Ok(offset)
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
        let response = self.link.retry(TRANSACTIONS, request, |it| it.error_code).await?;
        let mut ledger = self.ledger();
        ledger.ended(writer.transaction, commits);
        ledger.producer_issued(response.producer_id.0, response.producer_epoch);
        writer.producer.epoch = response.producer_epoch;
        writer.sequences.clear();
        writer.transaction = ledger.begin();
        Ok(())
    }
}
