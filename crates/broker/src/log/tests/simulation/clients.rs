//! The requests of producers and administrators.

use super::history::{Batch, History};
use super::node::{Node, poll_once};
use super::replica::Replica;
use super::steps::{POLICIES, TOPICS};
use super::waits::{Response, Wait};
use super::world::{Topic, World};
use crate::config::{ConfigOverrides, TopicConfig};
use crate::partition::Partition;
use crate::self_test::client::{self, TestTopic};
use crate::storage::disk;
use kafka_coordination::broker::LogValidator;
use kafka_coordination::{ErrorCode, Timestamp, TopicId};
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

/// The low keys are frequent, and the high ones stay.
const KEYS: usize = 12;
/// The `retention.ms` of [`configs`].
pub(super) const RETENTION_MS: i64 = 1_500;

pub(super) const fn configs(policy: &str) -> [(&str, &str); 5] {
    [
        ("cleanup.policy", policy),
        ("delete.retention.ms", "300"),
        ("index.interval.bytes", "60"),
        ("min.cleanable.dirty.ratio", "0"),
        ("retention.ms", "1500"),
    ]
}

fn overrides(policy: &str) -> ConfigOverrides {
    configs(policy).map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// The leader of a topic.
struct Leader<'a> {
    name: StrBytes,
    node: &'a Node,
    partition: Arc<Partition>,
    replica: &'a mut Replica,
    deletable: i64,
    now: Timestamp,
    flushes_appends: bool,
    /// Whether it is a single node whose disk had failed before this step.
    refuses_appends: bool,
}

impl Leader<'_> {
    const fn history(&self) -> &History {
        &self.replica.current.history
    }

    /// Sends a batch with `acks=1`. Returns its offset or the error code, and the response that still
    /// waits for an fsync.
    fn send(&self, batch: &Batch) -> (Result<i64, i16>, Option<Response>) {
        let Self { node, partition, now, .. } = self;
        let base = batch.base();
        if let Some(marker) = batch.marker() {
            return match node.run(|| partition.append_marker(&marker)) {
                Ok(wait) if self.flushes_appends => {
                    let response =
                        async move { wait.wait().await.map(|()| base).map_err(ErrorCode::code) };
                    (Ok(base), Some(Box::pin(response)))
                }
                appended => (appended.map(|_| base).map_err(ErrorCode::code), None),
            };
        }
        // A request would wait for the transaction coordinator.
        if batch.header.is_transactional {
            let (validator, bytes) = (LogValidator::default(), batch.encode());
            let appended =
                node.run(|| partition.log().append_uncommitted(&validator, &bytes, *now));
            partition.hold_until_synced(&mut partition.log());
            partition.with_log(|_| ());
            return (
                appended.map(|it| it.offsets.start).map_err(|error| error.code().code()),
                None,
            );
        }
        let topic = TestTopic { id: partition.id.topic_id, name: self.name.clone() };
        let end = partition.log().end();
        let sent = node.send(11, &client::produce(&topic, 0, batch.encode().into()).with_acks(1));
        let mut response: Response = Box::pin(async {
            let response = &sent.await.responses[0].partition_responses[0];
            if response.error_code == 0 {
                Ok(response.base_offset)
            } else {
                Err(response.error_code)
            }
        });
        if let Some(result) = poll_once(&mut response) {
            return (result, None);
        }
        // The response has to confirm this offset.
        let original = self.history().window(batch.header.producer_id).next();
        let offset = if partition.log().end() > end { end } else { original.unwrap().base() };
        (Ok(offset), Some(response))
    }

    /// Notes what the client will be told, or has been told, of a batch in the log.
    fn note_stored(&mut self, batch: &Batch, response: Option<Response>) {
        let offsets = batch.base()..batch.end();
        match response {
            Some(response) => self.replica.waits.push(Wait { offsets, response }),
            None if self.flushes_appends && !batch.header.is_transactional => {
                self.replica.flushed = self.replica.flushed.max(offsets.end);
            }
            None => {}
        }
    }

    /// Whether the log has to have this batch, or still has it. Otherwise it may have forgotten its
    /// producer.
    fn has(&self, batch: &Batch) -> bool {
        let log = self.partition.log();
        !batch.may_be_forgotten(self.deletable)
            || log.local.readable().is_ok()
                && Batch::all_of(&log).iter().any(|it| it.base() == batch.base())
    }

    fn append(self, batch: Batch) {
        let sent = self.send(&batch);
        self.note_response(batch, sent);
    }

    fn note_response(
        mut self,
        batch: Batch,
        (sent, response): (Result<i64, i16>, Option<Response>),
    ) {
        let last = self.history().window(batch.header.producer_id).next();
        // The retry of a forgotten batch is written like a new one. If the disk refuses it, the next
        // batch gets the same error, since these producers do not repeat the retry as real ones do.
        let after_gap = [
            ErrorCode::OutOfOrderSequenceNumber,
            ErrorCode::NotEnoughReplicas,
            ErrorCode::KafkaStorageError,
            ErrorCode::RequestTimedOut,
        ];
        if after_gap.iter().any(|code| sent == Err(code.code()))
            && last.is_some_and(|it| !self.has(it))
        {
            return;
        }
        if self.refuses_appends {
            return assert!(sent.is_err(), "14, a failed disk takes an append");
        }
        if let Some(offset) = self.node.expect_ok(sent) {
            assert!(offset == batch.base(), "8, a new batch is taken for a retry: offset {offset}");
            let (mut history, end) = (self.history().clone(), batch.end());
            self.note_stored(&batch, response);
            history.push(batch);
            self.replica.appended(history, end);
            if self.flushes_appends {
                // A start commits the batches that it finds.
                self.replica.current.high_watermark = end;
            }
        }
    }
}

impl World {
    fn leader(&mut self, index: usize) -> Option<Leader<'_>> {
        let topic = self.topics[index].as_mut().filter(|it| it.orphaned.is_none())?;
        let (node, replica) = (&self.nodes[topic.leader], &mut topic.replicas[topic.leader]);
        let (name, now) = (TOPICS[index].into(), Timestamp::from_millis(self.now));
        Some(Leader {
            name,
            node,
            partition: node.partition(index)?,
            replica,
            deletable: topic.deletable,
            now,
            flushes_appends: self.plan.flushes_appends,
            refuses_appends: !node.args.is_clustered() && node.run(disk::has_failed),
        })
    }

    pub(super) fn produce(&mut self, topic: usize, producer: i64) {
        let count = self.dice.pick(&[1, 1, 2, 3]);
        let record = |_| {
            let key = self.dice.below(KEYS).min(self.dice.below(KEYS));
            (key.try_into().unwrap(), self.dice.percent(75).then(|| self.unique()))
        };
        let records: Vec<_> = (0..count).map(record).collect();
        let Some(leader) = self.leader(topic) else { return };
        let batch =
            leader.history().next_batch(&leader.partition.log(), producer, &records, leader.now);
        leader.append(batch);
    }

    pub(super) fn end_transaction(&mut self, topic: usize, producer: i64, commits: bool) {
        let Some(leader) = self.leader(topic) else { return };
        let marker =
            leader.history().next_marker(&leader.partition.log(), producer, commits, leader.now);
        leader.append(marker);
    }

    pub(super) fn retry(&mut self, topic: usize, producer: i64) {
        let Some(mut leader) = self.leader(topic) else { return };
        let Some(last) = leader.history().window(producer).next().cloned() else { return };
        let retry = leader.history().next_retry(&leader.partition.log(), &last, leader.now);
        let (had_last, sent) = (leader.has(&last), leader.send(&retry));
        let is_doubtful =
            leader.refuses_appends && sent.0 == Err(ErrorCode::RequestTimedOut.code());
        if sent.0 == Ok(last.base()) {
            leader.note_stored(&last, sent.1);
        } else if !is_doubtful {
            assert!(!had_last, "8, a retry is no duplicate: {:?}", sent.0);
            leader.note_response(retry, sent);
        }
    }

    pub(super) fn allocate_producer_ids(&mut self) {
        let node = &self.nodes[0];
        let Some(broker) = &node.broker else { return };
        let journal = &broker.metadata_source.local().unwrap().journal;
        if let Some(block) = node.expect_ok(node.run(|| journal.allocate_producer_ids()).ok_or(()))
        {
            assert!(
                block.first() >= self.next_producer_id,
                "8, producer ids are issued twice: {block:?}"
            );
            self.next_producer_id = block.end();
        }
    }

    pub(super) fn delete_records(&mut self, topic: usize, percent: i64) {
        let is_cluster = self.is_cluster();
        let Some(Leader { name, node, partition, replica, .. }) = self.leader(topic) else {
            return;
        };
        let (start, end) = partition.with_log(|it| (it.start_offset(), it.high_watermark()));
        let offset = start + (end - start) * percent / 100;
        let partitions = vec![DeleteRecordsPartition::default().with_offset(offset)];
        let topic =
            DeleteRecordsTopic::default().with_name(name.into()).with_partitions(partitions);
        let response = node.call(2, &DeleteRecordsRequest::default().with_topics(vec![topic]));
        replica.deletion_requested = replica.deletion_requested.max(offset);
        match response.topics[0].partitions[0].error_code {
            code if !partition.log().may_delete_records() => {
                assert_eq!(code, ErrorCode::PolicyViolation.code());
            }
            0 if !is_cluster => replica.deleted = offset,
            // The request does not wait for the follower, which stores the offset later.
            code if is_cluster && [0, ErrorCode::RequestTimedOut.code()].contains(&code) => {}
            code => _ = node.expect_flushed(Err::<(), _>(code)),
        }
    }

    pub(super) fn set_policy(&mut self, index: usize, policy: &str) {
        let Some(topic) = &mut self.topics[index] else { return };
        topic.was_compacted |= policy.contains("compact");
        for replica in &mut topic.replicas {
            replica.has_stored_time &= policy.contains("compact");
        }
        if self.is_cluster() {
            return self.commit_policy(index, policy);
        }
        let node = &self.nodes[0];
        let Some(local) = node.broker.as_ref().and_then(|it| it.metadata_source.local()) else {
            return;
        };
        let config = TopicConfig::new(local.defaults(), overrides(policy)).unwrap();
        node.expect_ok(node.run(|| local.alter_topic_config(TOPICS[index], |_| Ok(config))));
    }

    pub(super) fn recreate(&mut self, index: usize) {
        let (id, policy) = (TopicId::from_u128(100 + u128::from(self.unique())), POLICIES[index]);
        let topic = Topic { id, was_compacted: policy.contains("compact"), ..Topic::default() };
        if self.is_cluster() {
            return self.commit_topic(index, topic);
        }
        let (node, name) = (&self.nodes[0], TOPICS[index]);
        let Some(local) = node.broker.as_ref().and_then(|it| it.metadata_source.local()) else {
            return;
        };
        let created = node.run(|| {
            local.topics().by_name(name).map(|old| local.delete_topic(old.id)).transpose()?;
            local.create_topic_with_id(id, name, 1, overrides(policy))
        });
        self.topics[index] = node.expect_ok(created).map(|()| topic);
    }
}
