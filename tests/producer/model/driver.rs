//! Runs a leader's operations on a `ProducerStates` and on its model, and passes each step to a
//! check.

use super::checked::{Call, Checked};
use super::operation::{AppendOutcome, DataSpec, GuardSpec, MarkerSpec, Operation, SequenceSpec};
use super::reference::{AppendContext, Producer, Settings, first_sequence, guard_of, wrap};
use crate::events::without_host_mistakes;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    CompletedTransaction, Content, EndMarker, ExportedProducers, Guard, MAX_SEQUENCE,
    ProducerAppendError, ProducerBatch, ProducerConfig, ProducerVerdict, TransactionVersion,
    VerificationError, Verify,
};
use proptest::test_runner::TestCaseResult;

pub(crate) const EXPIRATION_MS: i64 = 100;

/// A leader's log.
pub(crate) struct Driver {
    pub(crate) checked: Checked,
    pub(crate) high_watermark: i64,
    /// All written batches, in order.
    pub(crate) log: Vec<ProducerBatch>,
    /// The transaction index: each completed transaction with its last stable offset.
    pub(crate) transaction_index: Vec<(CompletedTransaction, i64)>,
}

/// One batch that was pushed to an append, with its result.
#[derive(Debug)]
pub(crate) struct PushedBatch {
    pub(crate) batch: ProducerBatch,
    pub(crate) context: AppendContext,
    pub(crate) verdict: Result<ProducerVerdict, ProducerAppendError>,
    /// Whether the state before the append had an open transaction of this producer.
    pub(crate) had_open_transaction: bool,
}

/// The outcome of a step.
#[derive(Debug)]
pub(crate) enum StepOutcome {
    Appended { pushes: Vec<PushedBatch>, append_outcome: AppendOutcome },
    Verified { producer: i64, response: Result<Option<Guard>, VerificationError> },
    Expired { removed: usize },
    Other,
}

/// A step, with the exported states before and after it.
pub(crate) struct Step {
    pub(crate) before: ExportedProducers,
    pub(crate) outcome: StepOutcome,
    pub(crate) after: ExportedProducers,
}

pub(crate) fn config(verify: Verify) -> ProducerConfig {
    Settings::new(verify, EXPIRATION_MS).config()
}

/// Runs the operations, and calls `check` after each step.
pub(crate) fn run(
    verify: Verify,
    operations: &[Operation],
    mut check: impl FnMut(&mut Driver, &Step) -> TestCaseResult,
) -> Result<Driver, proptest::test_runner::TestCaseError> {
    let mut driver = Driver {
        checked: Checked::new(Settings::new(verify, EXPIRATION_MS), 1_000),
        high_watermark: 0,
        log: Vec::new(),
        transaction_index: Vec::new(),
    };
    for operation in operations {
        let before = driver.checked.states.export();
        let outcome = without_host_mistakes(|| driver.operate(operation));
        let after = driver.checked.states.export();
        check(&mut driver, &Step { before, outcome, after })?;
    }
    Ok(driver)
}

impl Driver {
    pub(crate) const fn now(&self) -> i64 {
        self.checked.reference.now
    }

    fn operate(&mut self, operation: &Operation) -> StepOutcome {
        match *operation {
            Operation::Append { origin, guard, ref batches, append_outcome } => {
                let guard = self.guard(guard, batches[0].producer);
                let context = AppendContext { origin, guard, version: None };
                self.append(context, append_outcome, batches, Self::data_batch)
            }
            Operation::Marker { origin, spec, version, append_outcome } => {
                let version = Some(TransactionVersion::new(version));
                let context = AppendContext { origin, guard: None, version };
                self.append(context, append_outcome, &[spec], Self::marker)
            }
            Operation::Verify { producer, epoch_delta, sequence, bump } => {
                let state = self.checked.reference.producer(producer);
                let (epoch, sequence) =
                    (epoch_of(&state, epoch_delta), sequence_of(&state, sequence));
                let response = self.checked.start_verification(producer, sequence.0, epoch, bump);
                StepOutcome::Verified { producer, response }
            }
            Operation::CompleteTransactions => {
                self.complete_transactions();
                StepOutcome::Other
            }
            Operation::AdvanceHighWatermark(increase) => {
                let end_offset = self.checked.reference.end_offset;
                self.high_watermark = (self.high_watermark + increase).min(end_offset);
                self.checked.call(&Call::HighWatermark(self.high_watermark));
                StepOutcome::Other
            }
            Operation::Expire => StepOutcome::Expired { removed: self.checked.expire() },
            Operation::AdvanceTime(ms) => {
                self.checked.call(&Call::SetTime(self.now() + ms));
                StepOutcome::Other
            }
            Operation::Snapshot => {
                self.checked.call(&Call::EncodeSnapshot);
                StepOutcome::Other
            }
        }
    }

    fn append<C: Copy>(
        &mut self,
        context: AppendContext,
        append_outcome: AppendOutcome,
        specs: &[C],
        build_batch: fn(&Self, C) -> ProducerBatch,
    ) -> StepOutcome {
        self.checked.begin(0, context);
        let mut pushes = Vec::new();
        for &spec in specs {
            let batch = build_batch(self, spec);
            let had_open_transaction = self
                .checked
                .states
                .has_ongoing_transaction(batch.producer_id, batch.producer_epoch);
            let verdict = self.checked.push(0, &batch);
            pushes.push(PushedBatch { batch, context, verdict, had_open_transaction });
        }
        if append_outcome == AppendOutcome::Drop {
            self.checked.appends[0] = None;
            return StepOutcome::Appended { pushes, append_outcome };
        }
        self.checked.commit(0);
        let written = pushes.iter().filter(|push| push.verdict == Ok(ProducerVerdict::New));
        self.log.extend(written.map(|push| push.batch));
        if append_outcome == AppendOutcome::Commit {
            self.complete_transactions();
        }
        StepOutcome::Appended { pushes, append_outcome }
    }

    fn complete_transactions(&mut self) {
        while let Some(completed) = self.checked.states.next_completed() {
            self.transaction_index.push(completed);
            self.checked.call(&Call::ConfirmCompleted);
        }
        // Completed transactions below the high watermark are only released by its next update.
        self.checked.call(&Call::HighWatermark(self.high_watermark));
    }

    fn guard(&self, spec: GuardSpec, producer: i64) -> Option<Guard> {
        match spec {
            GuardSpec::None => None,
            GuardSpec::Pending => self.checked.reference.verification(producer).map(|it| it.guard),
            GuardSpec::Number(number) => Some(guard_of(number)),
        }
    }

    /// A producer as the next batch of the append finds it, and that batch's base offset.
    fn before_next_batch(&self, producer: i64) -> (Producer, i64) {
        let Checked { reference, appends, .. } = &self.checked;
        let (_, staged) = appends[0].as_ref().unwrap();
        let base_offset = staged.end_offset.unwrap_or(reference.end_offset);
        (reference.staged_producer(staged, producer), base_offset)
    }

    fn data_batch(&self, spec: DataSpec) -> ProducerBatch {
        let (producer, base_offset) = self.before_next_batch(spec.producer);
        let (base_sequence, records) = sequence_of(&producer, spec.sequence);
        ProducerBatch {
            producer_id: spec.producer,
            producer_epoch: epoch_of(&producer, spec.epoch_delta),
            base_offset,
            last_offset: base_offset + records.unwrap_or(spec.records) - 1,
            content: Content::Data {
                base_sequence,
                max_timestamp: Timestamp::from_millis(self.now() + spec.timestamp_delta_ms),
                is_transactional: spec.is_transactional,
            },
            position: None,
        }
    }

    fn marker(&self, spec: MarkerSpec) -> ProducerBatch {
        let (producer, base_offset) = self.before_next_batch(spec.producer);
        let coordinator_epoch = producer.coordinator_epoch.max(0) + spec.coordinator_epoch_delta;
        ProducerBatch {
            producer_id: spec.producer,
            producer_epoch: epoch_of(&producer, spec.epoch_delta),
            base_offset,
            last_offset: base_offset,
            content: Content::Marker(EndMarker {
                kind: spec.kind,
                coordinator_epoch: coordinator_epoch.max(0),
                timestamp: Timestamp::from_millis(self.now()),
            }),
            position: None,
        }
    }
}

/// Returns the producer's current epoch plus `delta`. Producer 2 starts near the maximum epoch.
fn epoch_of(producer: &Producer, delta: i16) -> i16 {
    let initial_epoch = if producer.id == 2 { i16::MAX - 1 } else { 0 };
    let epoch = if producer.epoch < 0 { initial_epoch } else { producer.epoch };
    epoch.saturating_add(delta).max(0)
}

/// Returns the base sequence and, if the batch duplicates an earlier one, its record count.
fn sequence_of(producer: &Producer, spec: SequenceSpec) -> (i32, Option<i64>) {
    let next = producer.next_sequence();
    match spec {
        SequenceSpec::Next => (next, None),
        SequenceSpec::Zero => (0, None),
        SequenceSpec::Duplicate(age) => match producer.batches.iter().rev().nth(age) {
            Some(it) if it.last_sequence >= 0 => {
                (first_sequence(it), Some(i64::from(it.offset_delta) + 1))
            }
            _ => (next, None),
        },
        SequenceSpec::Relative(distance) => (wrap(i64::from(next) + distance), None),
        SequenceSpec::Wrap => (MAX_SEQUENCE - 1, None),
        SequenceSpec::NoSequence => (-1, None),
    }
}
