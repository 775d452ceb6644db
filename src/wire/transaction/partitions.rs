//! `AddPartitionsToTxn`. A client's request has one transaction. A partition leader's request may
//! have several transactions, whose partitions are added or verified.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::client::{PRODUCER_FENCED_VERSION, to_wire_id};
use super::{error_code_for_version, error_from_code, str_bytes};
use crate::error_code::ErrorCode;
use crate::topic::TopicName;
use crate::transaction::{AddPartitions, ProducerKey, TopicPartitions};
use crate::transaction_version::TransactionVersion;

/// The first version that only brokers send, which batches several transactions.
pub(in crate::wire) const BATCHED_VERSION: i16 = 4;

/// The topics that clients may not add to a transaction.
const INTERNAL_TOPICS: [&str; 3] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// One transaction of an `AddPartitionsToTxn` request.
///
/// A host checks the partitions, and passes them to the coordinator of the transactional id:
///
/// ```
/// use kafka_coordination::transaction::TransactionCoordinator;
/// use kafka_coordination::wire::transaction::{AddPartitionsReply, AddedPartitions};
/// use kafka_coordination::{ErrorCode, TopicName};
///
/// /// Responds to a partition's leader that verifies the partitions of a transaction.
/// fn verify(
///     index: usize,
///     added: &AddedPartitions<'_>,
///     orders: &TopicName,
///     coordinator: &TransactionCoordinator,
///     reply: &mut AddPartitionsReply,
/// ) {
///     // Here the host's metadata has one topic with ten partitions.
///     let find = |topic: &str, partition: i32| {
///         let is_known = topic == orders.as_str() && (0..10).contains(&partition);
///         is_known.then(|| orders.clone()).ok_or(ErrorCode::UnknownTopicOrPartition)
///     };
///     let names = match added.check(find) {
///         Ok(names) => names,
///         Err(errors) => return reply.answer_each(index, errors.into_iter().map(Err)),
///     };
///     let partitions = added.partitions(&names);
///     match coordinator.verify(&added.request(&partitions)) {
///         Ok(results) => reply.answer_each(
///             index,
///             results.map(|(_, _, result)| result.map_err(|error| error.code())),
///         ),
///         Err(error) => reply.answer(index, Err(error.code())),
///     }
/// }
/// ```
#[derive(Clone, Copy, Debug)]
#[doc(alias = "AddPartitionsToTxnTransaction")]
pub struct AddedPartitions<'m> {
    transactional_id: &'m str,
    producer: ProducerKey,
    topics: &'m [AddPartitionsToTxnTopic],
    is_batched: bool,
    verify_only: bool,
}

/// The transactions of an `AddPartitionsToTxn` request of this version. Clients send versions up to
/// 3, which have one transaction. Later versions come from brokers, and need `CLUSTER_ACTION` on
/// the cluster instead of `WRITE` on the topics.
pub fn added_partitions(
    request: &AddPartitionsToTxnRequest,
    version: i16,
) -> impl ExactSizeIterator<Item = AddedPartitions<'_>> {
    let is_batched = version >= BATCHED_VERSION;
    let count = if is_batched { request.transactions.len() } else { 1 };
    (0..count).map(move |index| match request.transactions.get(index) {
        Some(it) if is_batched => AddedPartitions {
            transactional_id: &it.transactional_id,
            producer: ProducerKey::new(*it.producer_id, it.producer_epoch),
            topics: &it.topics,
            is_batched,
            verify_only: it.verify_only,
        },
        _ => AddedPartitions {
            transactional_id: &request.v3_and_below_transactional_id,
            producer: ProducerKey::new(
                *request.v3_and_below_producer_id,
                request.v3_and_below_producer_epoch,
            ),
            topics: &request.v3_and_below_topics,
            is_batched,
            verify_only: false,
        },
    })
}

impl<'m> AddedPartitions<'m> {
    /// The transactional id, by which the host finds the coordinator.
    pub const fn transactional_id(&self) -> &'m str {
        self.transactional_id
    }

    /// Whether the request is for [`verify`](crate::transaction::TransactionCoordinator::verify).
    /// Otherwise it is for
    /// [`add_partitions`](crate::transaction::TransactionCoordinator::add_partitions).
    pub const fn verify_only(&self) -> bool {
        self.verify_only
    }

    /// Checks every partition with `find`, which returns the topic name from the host's metadata,
    /// or an error such as `UNKNOWN_TOPIC_OR_PARTITION` or `TOPIC_AUTHORIZATION_FAILED`. Returns a
    /// name for each topic. O(partitions).
    ///
    /// Up to version 3, which clients send, Kafka's internal topics get
    /// `TOPIC_AUTHORIZATION_FAILED`, even on a broker without ACLs. `find` is not called for those
    /// topics.
    ///
    /// # Errors
    /// If `find` rejects a partition, no partition is added. The error has a code for each
    /// partition, in request order, with `OPERATION_NOT_ATTEMPTED` for the valid partitions.
    pub fn check(
        &self,
        mut find: impl FnMut(&str, i32) -> Result<TopicName, ErrorCode>,
    ) -> Result<Vec<TopicName>, Vec<ErrorCode>> {
        let (mut names, mut errors, mut has_error) = (Vec::new(), Vec::new(), false);
        for topic in self.topics {
            let mut name = None;
            let is_allowed = self.is_batched || !INTERNAL_TOPICS.contains(&topic.name.as_str());
            for &partition in &topic.partitions {
                let found = if is_allowed {
                    find(&topic.name, partition)
                } else {
                    Err(ErrorCode::TopicAuthorizationFailed)
                };
                has_error |= found.is_err();
                errors.push(match found {
                    Ok(found) => {
                        name = Some(found);
                        ErrorCode::OperationNotAttempted
                    }
                    Err(error) => error,
                });
            }
            names.push(name.unwrap_or_else(|| TopicName::from(topic.name.as_str())));
        }
        if has_error { Err(errors) } else { Ok(names) }
    }

    /// The partitions by topic, with the names that [`check`](Self::check) has returned.
    pub fn partitions<'a>(&self, names: &'a [TopicName]) -> Vec<TopicPartitions<'a>>
    where
        'm: 'a,
    {
        let topics = names.iter().zip(self.topics);
        topics.map(|(topic, it)| TopicPartitions { topic, partitions: &it.partitions }).collect()
    }

    /// Builds the coordinator's request for this transaction.
    pub const fn request<'a>(&self, partitions: &'a [TopicPartitions<'a>]) -> AddPartitions<'a>
    where
        'm: 'a,
    {
        AddPartitions {
            transactional_id: self.transactional_id,
            producer: self.producer,
            partitions,
            client_version: if self.is_batched {
                TransactionVersion::V2
            } else {
                TransactionVersion::V0
            },
        }
    }
}

/// The response to `AddPartitionsToTxn`, which is sent when every transaction of the request has
/// its results.
#[derive(Clone, Debug)]
pub struct AddPartitionsReply {
    version: i16,
    /// The results of each transaction, and whether they have been set.
    results: Vec<(AddPartitionsToTxnResult, bool)>,
    /// The number of transactions that have no results yet.
    missing: usize,
}

impl AddPartitionsReply {
    /// The response to a request of this version, without results. O(partitions).
    pub fn new(request: &AddPartitionsToTxnRequest, version: i16) -> Self {
        let partition = |&partition: &i32| {
            AddPartitionsToTxnPartitionResult::default().with_partition_index(partition)
        };
        let topic = |topic: &AddPartitionsToTxnTopic| {
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name.clone())
                .with_results_by_partition(topic.partitions.iter().map(partition).collect())
        };
        let results = added_partitions(request, version).map(|added| {
            let result = AddPartitionsToTxnResult::default()
                .with_transactional_id(to_wire_id(added.transactional_id))
                .with_topic_results(added.topics.iter().map(topic).collect());
            (result, false)
        });
        let results: Vec<_> = results.collect();
        Self { version, missing: results.len(), results }
    }

    /// Sets the same result for all partitions of the transaction at `index` in the request.
    /// Later calls for that transaction are ignored.
    #[doc(alias = "set_result")]
    pub fn answer(&mut self, index: usize, result: Result<(), ErrorCode>) {
        self.answer_each(index, core::iter::repeat(result));
    }

    /// Sets the results of the transaction at `index`, one per partition in request order.
    /// Later calls for that transaction are ignored.
    #[doc(alias = "set_partition_results")]
    pub fn answer_each(
        &mut self,
        index: usize,
        results: impl IntoIterator<Item = Result<(), ErrorCode>>,
    ) {
        let Some((transaction, has_results @ false)) = self.results.get_mut(index) else { return };
        *has_results = true;
        self.missing -= 1;
        let partitions = { transaction.topic_results.iter_mut() }
            .flat_map(|topic| &mut topic.results_by_partition);
        for (partition, result) in partitions.zip(results) {
            let error = result.err().unwrap_or(ErrorCode::None);
            partition.partition_error_code =
                error_code_for_version(error, self.version, PRODUCER_FENCED_VERSION);
        }
    }

    /// Whether every transaction has its results, so that the response can be sent.
    pub const fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// Returns the response.
    pub fn finish(self) -> AddPartitionsToTxnResponse {
        let results = self.results.into_iter().map(|(result, _)| result);
        let response = AddPartitionsToTxnResponse::default();
        if self.version >= BATCHED_VERSION {
            response.with_results_by_transaction(results.collect())
        } else {
            let topics = results.flat_map(|result| result.topic_results);
            response.with_results_by_topic_v3_and_below(topics.collect())
        }
    }
}

/// Builds the `AddPartitionsToTxn` request, of version 4 or 5, with which a partition's leader adds
/// partitions to transactions, or only verifies that they were added. Each transaction is paired
/// with its `verifyOnly` flag.
///
/// A request lists each transactional id once, so entries with the same transactional id are
/// merged. If the entries differ in producer or `verifyOnly`, only one is sent: the entry with the
/// higher epoch of the same producer id, or else the later entry. The results apply only to that
/// entry. As Kafka does, fail a dropped entry with `INVALID_PRODUCER_EPOCH` if its epoch is lower,
/// and otherwise as if there were no response.
pub fn add_partitions_request<'a>(
    transactions: impl IntoIterator<Item = (AddPartitions<'a>, bool)>,
) -> AddPartitionsToTxnRequest {
    let mut merged: Vec<(AddPartitions<'a>, bool, Vec<TopicPartitions<'a>>)> = Vec::new();
    let mut indexes = BTreeMap::new();
    for (add, verify_only) in transactions {
        let index = *indexes.entry(add.transactional_id).or_insert(merged.len());
        match merged.get_mut(index) {
            None => merged.push((add, verify_only, add.partitions.to_vec())),
            Some((existing, existing_verify_only, topics))
                if existing.producer == add.producer && *existing_verify_only == verify_only =>
            {
                topics.extend(add.partitions);
            }
            Some((existing, ..))
                if existing.producer.id == add.producer.id
                    && existing.producer.epoch > add.producer.epoch => {}
            Some(existing) => *existing = (add, verify_only, add.partitions.to_vec()),
        }
    }
    let transactions = merged.into_iter().map(|(add, verify_only, topics)| {
        AddPartitionsToTxnTransaction::default()
            .with_transactional_id(to_wire_id(add.transactional_id))
            .with_producer_id(add.producer.id.into())
            .with_producer_epoch(add.producer.epoch)
            .with_verify_only(verify_only)
            .with_topics(merge_topics(&topics))
    });
    AddPartitionsToTxnRequest::default().with_transactions(transactions.collect())
}

/// Merges duplicate topics and partitions, in the order of their first occurrence.
fn merge_topics(topics: &[TopicPartitions<'_>]) -> Vec<AddPartitionsToTxnTopic> {
    let mut merged = Vec::new();
    let (mut indexes, mut seen) = (BTreeMap::new(), BTreeSet::new());
    for &TopicPartitions { topic, partitions } in topics {
        let index = *indexes.entry(topic).or_insert_with(|| {
            merged.push(AddPartitionsToTxnTopic::default().with_name(str_bytes(topic).into()));
            merged.len() - 1
        });
        if let Some(merged) = merged.get_mut(index) {
            merged.partitions.extend(partitions.iter().filter(|&&it| seen.insert((index, it))));
        }
    }
    merged
}

/// The results in a response to [`add_partitions_request`]: transactional id, topic, partition and
/// error code.
///
/// These are the coordinator's error codes, which must not reach the producer unchanged: translate
/// them with [`TransactionSupport`](crate::producer::TransactionSupport).
///
/// # Errors
/// The response's top-level error.
pub fn add_partitions_results(
    response: &AddPartitionsToTxnResponse,
) -> Result<impl Iterator<Item = (&str, &str, i32, ErrorCode)>, ErrorCode> {
    match error_from_code(response.error_code) {
        ErrorCode::None => {}
        error => return Err(error),
    }
    Ok(response.results_by_transaction.iter().flat_map(|transaction| {
        transaction.topic_results.iter().flat_map(move |topic| {
            topic.results_by_partition.iter().map(move |it| {
                let error = error_from_code(it.partition_error_code);
                (
                    transaction.transactional_id.as_str(),
                    topic.name.as_str(),
                    it.partition_index,
                    error,
                )
            })
        })
    }))
}
