//! The coordinator with its log: how it is loaded, and how its effects are carried out.

use super::markers::write_marker;
use crate::batch::Batch;
use crate::broker::Broker;
use crate::console::Trouble;
use crate::internal::{InternalLog, TRANSACTIONS};
use crate::log::LEADER_EPOCH;
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::transaction::{
    MarkOutcome, ProducerIdSlot, TransactionAnswer, TransactionConfig, TransactionCoordinator,
    TransactionEffect, TransactionEnv, WriteId,
};
use kafka_coordination::{ErrorCode, Timestamp, TransactionVersion};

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
    pub(super) fn load(broker: &Broker, config: TransactionConfig) -> Result<Self, ErrorCode> {
        let log = InternalLog::open(broker, TRANSACTIONS)?;
        let mut machine = TransactionCoordinator::new(config, LEADER_EPOCH);
        let read = log.read(|batch| {
            // A marker that `WriteTxnMarkers` has put here ends nothing.
            if batch.header().is_control {
                return Ok(());
            }
            for record in batch.records()? {
                let record = record?;
                let replayed = machine.replay(record.key.unwrap_or_default(), record.value);
                if let Err(error) = replayed {
                    UNREAD.tell(format_args!("a record of {TRANSACTIONS} is left out: {error}"));
                }
            }
            Ok(())
        });
        read.map_err(|error| error.code())?;
        let mut coordinator = Self { machine, log, producer_id: None };
        coordinator.call(broker, TransactionCoordinator::loaded);
        Ok(coordinator)
    }

    pub(super) const fn machine(&self) -> &TransactionCoordinator {
        &self.machine
    }

    /// Calls the coordinator, and carries out its effects until there is none. The answer to the call, if it was a request.
    pub(super) fn call(
        &mut self,
        broker: &Broker,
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
        let mut answered = None;
        while let Some(effect) = machine.poll_effect() {
            match effect {
                TransactionEffect::Append { write, timestamp } => {
                    let written = append(broker, log, machine, write, timestamp);
                    machine.appended(write, written, env);
                }
                TransactionEffect::Mark { mark, marker, partition } => {
                    let (topic, number) = (partition.topic.as_str(), partition.partition);
                    let written = write_marker(broker, &marker, topic, number);
                    if let Err(error) = written {
                        REFUSED.tell(format_args!("{topic}-{number} takes no marker: {error}"));
                    }
                    machine.marked(mark, [(topic, number, outcome(written))], env);
                }
                TransactionEffect::Answer { answer, .. } => answered = Some(answer),
            }
        }
        answered
    }
}

/// Writes the records of one write to the log, in one batch.
fn append(
    broker: &Broker,
    log: &InternalLog,
    machine: &mut TransactionCoordinator,
    write: WriteId,
    timestamp: Timestamp,
) -> Result<(), ErrorCode> {
    let mut records = Vec::new();
    machine.records(write, |key, value| {
        records.push((key.to_vec(), value.map(<[u8]>::to_vec)));
    });
    let records = records.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
    let batch = Batch::of_coordinator(BatchHeader::new(timestamp), records);
    let appended = log.append(broker, batch.map_err(|error| error.code())?, None);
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
