//! The clients of the topic `orders`: producers, transactions, offset commits, a consumer of each
//! partition, and the deletion of what it has consumed.

use super::beside;
use super::faults::{FENCED, Faults};
use crate::tests::client::{
    BY_NAME, Client, Producer, Records, TOPIC, name, produce_request, succeeded,
};
use crate::tests::idempotent_producer::Library;
use crate::tests::producer::{self, DeliveryTimeout, Reports};
use crate::tests::released;
use crate::tests::world::World;
use futures_util::future::{join_all, select_all};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{
    EndTxnRequest, TxnOffsetCommitRequest, txn_offset_commit_request as transactional,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::rc::Rc;

const PARTITIONS: [i32; 2] = [0, 1];
pub(super) const LIBRARIES: [Library; 2] = [Library::Librdkafka, Library::Java];
const TRANSACTIONAL_IDS: [&str; 2] = ["first", "second"];

/// What the clients have seen.
#[derive(Debug, Default, PartialEq)]
pub(super) struct History {
    producers: BTreeSet<Producer>,
    /// Of the producers without transactions.
    reports: Vec<Reports>,
    /// Whether each transaction has committed, by id and number. `None` if its client does not know.
    pub(super) transactions: BTreeMap<(&'static str, i64), Option<bool>>,
    /// Each acknowledged commit has a group of its own.
    offsets: BTreeMap<String, i64>,
    partitions: [Partition; 2],
}

#[derive(Debug, Default, PartialEq)]
struct Partition {
    consumed: Records,
    /// The offset of the consumer's next fetch.
    position: i64,
    /// What the last `DeleteRecords` has confirmed.
    start_offset: i64,
}

impl Partition {
    fn consumed_from(&self, offset: i64) -> &[(i64, String)] {
        &self.consumed[self.consumed.partition_point(|it| it.0 < offset)..]
    }
}

const fn index(partition: i32) -> usize {
    partition.unsigned_abs() as usize
}

fn issued(history: &RefCell<History>, producer: Producer) -> Producer {
    assert!(history.borrow_mut().producers.insert(producer), "{producer:?} was issued twice");
    producer
}

/// Writes a record to each partition and the transaction's number as an offset. Returns the next
/// epoch, or `None` after an error.
async fn transact(
    client: &mut Client,
    history: &RefCell<History>,
    producer: Producer,
    (id, number): (&'static str, i64),
) -> Option<Producer> {
    let note = |is_committed| history.borrow_mut().transactions.insert((id, number), is_committed);
    // An earlier InitProducerId of this client can arrive late, and fence it.
    let check = |code: i16| {
        let fenced =
            [ErrorCode::ProducerFenced, ErrorCode::InvalidProducerEpoch].map(ErrorCode::code);
        (!fenced.contains(&code) && succeeded(code)).then_some(())
    };
    note(Some(false));
    let request = produce_request((producer, 0), Some(id), PARTITIONS, &format!("{id} {number}"));
    let response = client.call(BY_NAME, &request, Some).await;
    response.responses[0].partition_responses.iter().try_for_each(|it| check(it.error_code))?;

    let partition =
        transactional::TxnOffsetCommitRequestPartition::default().with_committed_offset(number);
    let topic = transactional::TxnOffsetCommitRequestTopic::default().with_name(name(TOPIC));
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(name(id))
        .with_group_id(name(id))
        .with_producer_id(producer.0.into())
        .with_producer_epoch(producer.1)
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    check(client.call(5, &request, Some).await.topics[0].partitions[0].error_code)?;

    let commit = client.world.chance(0.6);
    note((!commit).then_some(false));
    let request = EndTxnRequest::default()
        .with_transactional_id(name(id))
        .with_producer_id(producer.0.into())
        .with_producer_epoch(producer.1)
        .with_committed(commit);
    let response = client.call(5, &request, Some).await;
    check(response.error_code)?;
    note(Some(commit));
    Some((response.producer_id.0, response.producer_epoch))
}

pub(super) struct Orders<'a> {
    world: Rc<World>,
    faults: &'a Faults,
    /// Whether the topic is that of the released store.
    is_upgrade: bool,
    history: RefCell<History>,
}

impl<'a> Orders<'a> {
    pub(super) fn new(world: &Rc<World>, faults: &'a Faults, is_upgrade: bool) -> Self {
        Self { world: Rc::clone(world), faults, is_upgrade, history: RefCell::default() }
    }

    pub(super) fn into_history(self) -> History {
        self.history.into_inner()
    }

    /// Runs the clients to their end. `size` is each one's work.
    pub(super) async fn run(&self, size: i64) {
        let consumers = select_all(PARTITIONS.map(|it| Box::pin(self.consume(it))));
        beside(async { consumers.await.0 }, async {
            tokio::join!(
                biased;
                join_all([1, -1].map(|acks| self.produce(acks, size))),
                join_all(TRANSACTIONAL_IDS.map(|id| self.run_transactions(id, size))),
                self.commit_offsets(size),
                self.delete_consumed(size / 2),
                self.end_released_transaction(),
            );
        })
        .await;
    }

    /// A client does its work in bursts of this many steps.
    async fn rest_before(&self, step: i64, burst: i64) {
        if step > 0 && step % burst == 0 {
            self.faults.await_next().await;
        }
    }

    /// Takeovers may keep the brokers from serving for minutes.
    async fn produce(&self, acks: i16, size: i64) {
        let library = self.world.choose(&LIBRARIES);
        let mut producer = producer::Producer::new(&self.world, library, acks).await;
        issued(&self.history, (producer.reports.id, 0));
        for step in (0..size).step_by(4) {
            self.rest_before(step, 4).await;
            let batches = usize::try_from(3 * (size - step).min(4)).unwrap();
            producer.write(batches, DeliveryTimeout::Seconds(3_000)).await;
        }
        self.history.borrow_mut().reports.push(producer.reports);
    }

    async fn run_transactions(&self, id: &'static str, count: i64) {
        let mut client = Client::new(&self.world);
        let mut next = None;
        for number in 0..count {
            self.rest_before(number, 3).await;
            let producer = match next {
                Some(producer) => producer,
                None => client.init_producer(Some(id)).await,
            };
            let producer = issued(&self.history, producer);
            next = transact(&mut client, &self.history, producer, (id, number)).await;
        }
    }

    async fn commit_offsets(&self, count: i64) {
        let mut client = Client::new(&self.world);
        for offset in 0..count {
            self.rest_before(offset, 2).await;
            let group = format!("group-{offset}");
            client.commit_offset(&group, offset, "").await;
            self.history.borrow_mut().offsets.insert(group, offset);
            self.world.pause(100).await;
        }
    }

    async fn consume(&self, partition: i32) -> Infallible {
        let mut client = Client::new(&self.world);
        let mut offset = 0;
        loop {
            let min_bytes = self.world.choose(&[1, 400]);
            if let Some(fetched) = client.fetch(partition, &mut offset, min_bytes, 5_000).await {
                let seen = &mut self.history.borrow_mut().partitions[index(partition)];
                seen.consumed.extend(fetched.records);
                seen.position = offset;
            }
            self.world.pause(self.world.choose(&[100, 3_000])).await;
        }
    }

    /// Deletes records that the consumer has, while another client reads them again.
    async fn delete_consumed(&self, count: i64) {
        let mut admin = Client::new(&self.world);
        let mut reader = Client::new(&self.world);
        for _ in 0..count {
            self.faults.await_next().await;
            let partition = self.world.choose(&PARTITIONS);
            let Partition { position, start_offset, .. } =
                self.history.borrow().partitions[index(partition)];
            let Ok(consumed @ 1..) = usize::try_from(position - start_offset) else { continue };
            let offset = start_offset + i64::try_from(self.world.below(consumed)).unwrap();
            let mut end = start_offset;
            let (fetched, confirmed) = tokio::join!(
                biased;
                reader.try_fetch(partition, &mut end, 0, 0),
                admin.delete_records(partition, offset),
            );
            assert_eq!(confirmed, offset);
            let seen = &mut self.history.borrow_mut().partitions[index(partition)];
            seen.start_offset = offset;
            match fetched {
                Ok(fetched) => {
                    let is_in_both = |it: &&(i64, String)| it.0 < end.min(seen.position);
                    let consumed = seen.consumed_from(start_offset).iter().filter(is_in_both);
                    assert!(consumed.eq(fetched.records.iter().filter(is_in_both)), "{fetched:?}");
                }
                Err(ErrorCode::OffsetOutOfRange) => assert!(offset > start_offset),
                Err(code) => assert!(!succeeded(code.code())),
            }
        }
    }

    /// Otherwise it stays open until the check, and keeps the consumer of its partition waiting.
    async fn end_released_transaction(&self) {
        if self.is_upgrade && self.world.chance(0.7) {
            released::commit_open_transaction(&mut Client::new(&self.world)).await;
        }
    }

    /// All committed records that a partition has had. The consumer has those that are deleted.
    async fn read_log(&self, client: &mut Client, partition: i32) -> Records {
        let start_offset = client.start_offset(partition).await;
        let stored = client.read_from(partition, start_offset).await;
        let seen = &self.history.borrow().partitions[index(partition)];
        assert_eq!(start_offset, seen.start_offset, "the log start offset of {partition}");
        assert!(stored.starts_with(seen.consumed_from(start_offset)), "{seen:?}: {stored:?}");
        let deleted = seen.consumed.iter().filter(|it| it.0 < start_offset).cloned();
        deleted.chain(stored).collect()
    }

    /// Compares what a broker without faults has with what the clients have seen.
    pub(super) async fn check(&self, client: &mut Client) {
        if self.is_upgrade {
            released::check_state(client).await;
        }
        let mut last_committed = Vec::new();
        for id in TRANSACTIONAL_IDS {
            issued(&self.history, client.init_producer(Some(id)).await);
            last_committed.push(client.committed_offset(id).await);
        }
        issued(&self.history, client.init_producer(None).await);
        let offsets = self.history.borrow().offsets.clone();
        for (group, offset) in offsets {
            assert_eq!(client.committed_offset(&group).await, offset, "{group}");
        }
        let logs = [self.read_log(client, 0).await, self.read_log(client, 1).await];
        assert!(logs[0].iter().all(|it| it.1 != FENCED), "a fenced broker has stored a record");
        assert!(!self.is_upgrade || logs[0].starts_with(&released::records()), "{logs:?}");

        let history = self.history.borrow();
        for reports in &history.reports {
            assert_eq!(reports.check(&logs), Ok(()));
        }
        let mut last_visible = BTreeMap::new();
        for (&(id, number), is_committed) in &history.transactions {
            let value = format!("{id} {number}");
            let counts = logs.each_ref().map(|log| log.iter().filter(|it| it.1 == value).count());
            let is_visible = is_committed.unwrap_or(counts[0] > 0);
            assert_eq!(
                counts,
                [usize::from(is_visible); 2],
                "{value}, committed: {is_committed:?}"
            );
            last_visible.extend(is_visible.then_some((id, number)));
        }
        assert_eq!(
            last_committed,
            TRANSACTIONAL_IDS.map(|id| last_visible.get(id).copied().unwrap_or(-1))
        );
    }
}
