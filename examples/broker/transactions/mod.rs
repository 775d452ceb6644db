//! Transactions: the crate's [`TransactionCoordinator`] decides, and this broker does what it asks for.
//!
//! There is one broker, so it coordinates all transactional ids, with one partition of `__transaction_state`, and it leads
//! every partition that a transaction has. Its logs take a write at once. So all effects of a request are carried out, and
//! its answer is known, before the next request has its turn: one lock is held for that long.
//!
//! - [`coordinator`] loads the coordinator from its log and carries out its effects,
//! - [`markers`] writes the ends of transactions to the logs of partitions,
//! - [`verify`] has the coordinator agree before a transaction starts in a partition,
//! - [`journal`] takes over what version 0.1.0 has stored.

mod coordinator;
mod journal;
mod markers;
mod verify;

use crate::broker::{Broker, lock};
use crate::groups::until;
use crate::internal::TRANSACTIONS;
use crate::memory::Limits;
use crate::storage::{Priority, Store};
use coordinator::Coordinator;
use kafka_coordination::transaction::{
    AddPartitions, EndTransaction, InitProducerId, ProducerKey, TransactionAnswer,
    TransactionConfig, TransactionCoordinator, TransactionEnv, TransactionError, TransactionState,
};
use kafka_coordination::{ErrorCode, Monotonic, RequestId};
pub(crate) use markers::write_marker;
use std::io;
use std::sync::Mutex;
use tokio::sync::Notify;
pub(crate) use verify::{Client, Start};

/// The most transactional ids, which clients choose.
const MAX_IDS: usize = 100_000;

/// One request has its turn at a time, so that all can have the same name.
const REQUEST: RequestId = RequestId(0);

/// The transactions of the broker.
#[derive(Debug)]
pub(crate) struct Transactions {
    config: TransactionConfig,
    /// There is none before the first client looks for it.
    coordinator: Mutex<Option<Coordinator>>,
    /// Rung when the next deadline has changed.
    alarm: Notify,
}

impl Transactions {
    pub(crate) fn new(limits: &Limits, hash_seed: u64) -> Self {
        let config = TransactionConfig::default()
            .with_ids_max(MAX_IDS)
            .with_bytes_max(limits.transactions)
            .with_hash_seed(hash_seed);
        Self { config, coordinator: Mutex::default(), alarm: Notify::new() }
    }

    /// Goes on with what the process before this one has stored. Transactions whose end was decided end now.
    pub(crate) fn resume(&self, broker: &Broker, store: Option<&Store>) -> io::Result<()> {
        store.map_or(Ok(()), |store| journal::take_over(broker, store))?;
        if broker.topics().by_name(TRANSACTIONS).is_none() {
            return Ok(());
        }
        self.load(broker)
    }

    /// Starts the coordinator, unless it runs. The first time this creates its log.
    pub(crate) fn start(&self, broker: &Broker) -> Result<(), ErrorCode> {
        self.load(broker).map_err(|_| ErrorCode::CoordinatorNotAvailable)
    }

    fn load(&self, broker: &Broker) -> io::Result<()> {
        let mut coordinator = lock(&self.coordinator);
        if coordinator.is_none() {
            *coordinator = Some(Coordinator::load(broker, self.config.clone())?);
            self.alarm.notify_one();
        }
        Ok(())
    }

    /// Ends the coordinator, whose log was deleted.
    pub(crate) fn stop(&self) {
        *lock(&self.coordinator) = None;
    }

    /// Lets the coordinator decide something, and carries out what follows.
    fn call(
        &self,
        broker: &Broker,
        priority: Priority,
        call: impl FnOnce(&mut TransactionCoordinator, &mut TransactionEnv<'_>),
    ) -> Result<Option<TransactionAnswer>, ErrorCode> {
        let mut coordinator = lock(&self.coordinator);
        let coordinator = coordinator.as_mut().ok_or(ErrorCode::NotCoordinator)?;
        let before = coordinator.machine().next_deadline();
        let answer = coordinator.call(broker, priority, call);
        if coordinator.machine().next_deadline() != before {
            self.alarm.notify_one();
        }
        Ok(answer)
    }

    /// Asks the coordinator for what changes nothing.
    pub(crate) fn ask<T>(
        &self,
        ask: impl FnOnce(&TransactionCoordinator) -> Result<T, TransactionError>,
    ) -> Result<T, ErrorCode> {
        let coordinator = lock(&self.coordinator);
        let coordinator = coordinator.as_ref().ok_or(ErrorCode::NotCoordinator)?;
        ask(coordinator.machine()).map_err(|error| error.code())
    }

    /// Gives a transactional id its producer, which fences those before it.
    pub(crate) fn init_producer(
        &self,
        broker: &Broker,
        init: &InitProducerId<'_>,
    ) -> Result<ProducerKey, ErrorCode> {
        self.config.check(init).map_err(|error| error.code())?;
        // A new producer aborts the open transaction of its predecessor.
        let state = self.ask(|it| Ok(it.describe(init.transactional_id)?.values.state));
        let ends = state == Ok(TransactionState::Ongoing);
        let priority = if ends { Priority::Release } else { Priority::Normal };
        match self.call(broker, priority, |it, env| it.init_producer_id(REQUEST, init, env))? {
            Some(TransactionAnswer::InitProducerId(answer)) => answer.map_err(|it| it.code()),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    /// Adds partitions to the transaction of a producer, which begins with them.
    pub(crate) fn add_partitions(
        &self,
        broker: &Broker,
        add: &AddPartitions<'_>,
    ) -> Result<(), ErrorCode> {
        match self.call(broker, Priority::Normal, |it, env| it.add_partitions(REQUEST, add, env))? {
            Some(TransactionAnswer::AddPartitions(answer)) => answer.map_err(|it| it.code()),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    /// Ends the transaction of a producer. The answer names the producer that the client is from now on.
    pub(crate) fn end(
        &self,
        broker: &Broker,
        end: &EndTransaction<'_>,
    ) -> Result<Option<ProducerKey>, ErrorCode> {
        match self
            .call(broker, Priority::Release, |it, env| it.end_transaction(REQUEST, end, env))?
        {
            Some(TransactionAnswer::EndTransaction(answer)) => answer.map_err(|it| it.code()),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        lock(&self.coordinator).as_ref().and_then(|it| it.machine().next_deadline())
    }
}

/// Tells the coordinator, for ever, when its deadlines have come.
pub(crate) async fn keep_time(broker: &Broker) {
    let transactions = &broker.transactions;
    loop {
        let next = transactions.next_deadline();
        tokio::select! {
            // One deadline a turn, so that requests are not kept waiting by many.
            () = until(next, broker) => {
                let _ = transactions.call(broker, Priority::Release, TransactionCoordinator::handle_timeout);
            }
            () = transactions.alarm.notified() => {}
        }
    }
}
