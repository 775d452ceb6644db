//! The coordinator with its log: how it is loaded, and how its effects are carried out.

use super::markers::write_marker;
use crate::batch::Batch;
use crate::broker::Broker;
use crate::console::Trouble;
use crate::internal::{InternalLog, TRANSACTIONS};
use crate::log::LEADER_EPOCH;
use crate::records::Records;
use crate::storage::Priority;
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::transaction::{
    MarkId, MarkOutcome, ProducerIdSlot, TransactionAnswer, TransactionConfig,
    TransactionCoordinator, TransactionEffect, TransactionEnv, WriteId,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition, TransactionVersion};
use std::io;

/// The finalized level of the cluster's feature `transaction.version`.
pub(super) const VERSION: TransactionVersion = TransactionVersion::V2;

static UNREAD: Trouble = Trouble::new();
static REFUSED: Trouble = Trouble::new();

#[derive(Debug)]
pub(super) struct Coordinator {
    machine: TransactionCoordinator,
    log: InternalLog,
    /// For the next call that needs one.
    producer_id: ProducerIdSlot,
}

impl Coordinator {
    /// Reads the log from its start, and creates it if it is not there.
    pub(super) fn load(broker: &Broker, config: TransactionConfig) -> io::Result<Self> {
        let log = InternalLog::open(broker, TRANSACTIONS);
        let log = log.map_err(|error| io::Error::other(format!("{TRANSACTIONS}: {error}")))?;
        let mut machine = TransactionCoordinator::new(config, LEADER_EPOCH);
        log.read(broker, |batch| {
            // A marker that `WriteTxnMarkers` has put here ends nothing.
            if batch.header().is_control {
                return Ok(());
            }
            let mut records = Records::of(batch, usize::MAX);
            while let Some(record) = records.next()? {
                let replayed = machine.replay(record.key.unwrap_or_default(), record.value);
                if let Err(error) = replayed {
                    UNREAD.tell(format_args!("a record of {TRANSACTIONS} is left out: {error}"));
                }
            }
            Ok(())
        })?;
        let mut coordinator = Self { machine, log, producer_id: None };
        coordinator.call(broker, Priority::Release, TransactionCoordinator::loaded);
        Ok(coordinator)
    }

    pub(super) const fn machine(&self) -> &TransactionCoordinator {
        &self.machine
    }

    /// Calls the coordinator, and carries out its effects until there is none. The answer to the call, if it was a request.
    pub(super) fn call(
        &mut self,
        broker: &Broker,
        priority: Priority,
        call: impl FnOnce(&mut TransactionCoordinator, &mut TransactionEnv<'_>),
    ) -> Option<TransactionAnswer> {
        let Self { machine, log, producer_id } = self;
        if !matches!(producer_id, Some(Ok(_))) {
            *producer_id = Some(broker.new_producer_id());
        }
        let env = &mut TransactionEnv {
            now: broker.now(),
            time: broker.timestamp(),
            transaction_version: VERSION,
            producer_id,
        };
        call(machine, env);
        let (mut answered, mut marked) = (None, Vec::new());
        loop {
            match machine.poll_effect() {
                Some(TransactionEffect::Append { write, timestamp }) => {
                    let written = append(broker, log, machine, write, timestamp, priority);
                    machine.appended(write, written, env);
                }
                Some(TransactionEffect::Mark { mark, marker, partition }) => {
                    let (topic, number) = (partition.topic.as_str(), partition.partition);
                    let written = write_marker(broker, &marker, topic, number);
                    if let Err(error) = written {
                        REFUSED.tell(format_args!("{topic}-{number} takes no marker: {error}"));
                    }
                    marked.push((mark, partition, outcome(written)));
                }
                Some(TransactionEffect::Answer { answer, .. }) => answered = Some(answer),
                None if marked.is_empty() => return answered,
                None => report(machine, &std::mem::take(&mut marked), env),
            }
        }
    }
}

/// Reports the markers of each transaction at once: a report costs all of its partitions.
fn report(
    machine: &mut TransactionCoordinator,
    marked: &[(MarkId, TopicPartition, MarkOutcome)],
    env: &mut TransactionEnv<'_>,
) {
    for transaction in marked.chunk_by(|(one, ..), (next, ..)| one == next) {
        let Some(&(mark, ..)) = transaction.first() else { continue };
        let outcomes = transaction.iter();
        machine.marked(
            mark,
            outcomes.map(|(_, it, outcome)| (it.topic.as_str(), it.partition, *outcome)),
            env,
        );
    }
}

/// Writes the records of one write to the log, in one batch.
fn append(
    broker: &Broker,
    log: &InternalLog,
    machine: &mut TransactionCoordinator,
    write: WriteId,
    timestamp: Timestamp,
    priority: Priority,
) -> Result<(), ErrorCode> {
    let mut records = Vec::new();
    machine.records(write, |key, value| {
        records.push((key.to_vec(), value.map(<[u8]>::to_vec)));
    });
    let records = records.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
    let batch = Batch::of_coordinator(BatchHeader::new(timestamp), records);
    let batch = batch.map_err(|error| error.code())?.with_priority(priority);
    let appended = log.append(broker, batch, None);
    appended.map(drop).map_err(|error| match error {
        // A full disk makes no other broker the coordinator: here it is tried again.
        ErrorCode::KafkaStorageError => ErrorCode::CoordinatorNotAvailable,
        error => error,
    })
}

/// What the coordinator is told of a marker.
const fn outcome(written: Result<(), ErrorCode>) -> MarkOutcome {
    match written {
        Ok(()) => MarkOutcome::Answered(ErrorCode::None),
        // All partitions that there are have their leader here.
        Err(ErrorCode::UnknownTopicOrPartition) => MarkOutcome::Deleted,
        // After such errors the coordinator would turn to the partition's next leader at once. There is only this one, so that it has
        // to wait, as it does after errors that it does not expect.
        Err(error) if error.is_retriable() => MarkOutcome::Answered(ErrorCode::UnknownServerError),
        Err(error) => MarkOutcome::Answered(error),
    }
}
