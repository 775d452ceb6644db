//! The clients of the topic `orders`: two producers, and a consumer of each partition.

use super::beside;
use super::faults::{FENCED, Faults};
use crate::tests::client::{Client, Records};
use crate::tests::idempotent_producer::Library;
use crate::tests::producer::{Producer, Reports};
use crate::tests::world::World;
use futures_util::future::{join_all, select_all};
use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;

const PARTITIONS: [i32; 2] = [0, 1];
/// Takeovers may keep the brokers from serving for minutes.
const DELIVERY_TIMEOUT_SECONDS: i64 = 3_000;

/// What the clients have seen.
#[derive(Debug, Default, PartialEq)]
pub(super) struct History {
    reports: Vec<Reports>,
    consumed: [Records; 2],
}

pub(super) struct Orders<'a> {
    world: Rc<World>,
    faults: &'a Faults,
    history: RefCell<History>,
}

impl<'a> Orders<'a> {
    pub(super) fn new(world: &Rc<World>, faults: &'a Faults) -> Self {
        Self { world: Rc::clone(world), faults, history: RefCell::default() }
    }

    pub(super) fn into_history(self) -> History {
        self.history.into_inner()
    }

    /// Runs the producers to their end. `size` is each one's work.
    pub(super) async fn run(&self, size: usize) {
        let consumers = select_all(PARTITIONS.map(|it| Box::pin(self.consume(it))));
        let producers = join_all([1, -1].map(|acks| self.produce(acks, size)));
        beside(async { consumers.await.0 }, producers).await;
    }

    /// It works in bursts, each shortly before a fault.
    async fn produce(&self, acks: i16, size: usize) {
        let library = self.world.choose(&[Library::Librdkafka, Library::Java]);
        let mut producer = Producer::new(&self.world, library, acks).await;
        for step in 0..size {
            if step > 0 {
                self.faults.await_next().await;
            }
            producer.write(6, DELIVERY_TIMEOUT_SECONDS).await;
        }
        self.history.borrow_mut().reports.push(producer.reports);
    }

    async fn consume(&self, partition: i32) -> Infallible {
        let mut client = Client::new(&self.world);
        let mut offset = 0;
        loop {
            let min_bytes = self.world.choose(&[1, 400]);
            if let Some(fetched) = client.fetch(partition, &mut offset, min_bytes, 5_000).await {
                let index = partition.unsigned_abs() as usize;
                self.history.borrow_mut().consumed[index].extend(fetched.records);
            }
            self.world.pause(self.world.choose(&[100, 3_000])).await;
        }
    }

    /// Compares what a broker without faults has with what the clients have seen.
    pub(super) async fn check(&self, client: &mut Client) {
        let logs = [client.read_all(0).await, client.read_all(1).await];
        assert!(logs[0].iter().all(|it| it.1 != FENCED), "a fenced broker has stored a record");
        let history = self.history.borrow();
        for (log, consumed) in logs.iter().zip(&history.consumed) {
            assert!(log.starts_with(consumed), "{consumed:?}: {log:?}");
        }
        for reports in &history.reports {
            assert_eq!(reports.check(&logs), Ok(()));
        }
    }
}
