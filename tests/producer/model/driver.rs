//! Runs operations on a `ProducerStates` and on its model, and passes each step to a check.

use super::operation::{AppendOutcome, DataSpec, GuardSpec, MarkerSpec, Operation, SequenceSpec};
use super::reference::{AppendContext, Model, Outcome};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    CompletedTransaction, Content, EndMarker, ExportedProducers, Guard, MAX_SEQUENCE, Origin,
    ProducerAppendError, ProducerBatch, ProducerConfig, ProducerStates, ProducerVerdict,
    TransactionVersion, VerificationError, Verify,
};
use proptest::test_runner::TestCaseResult;

pub(crate) const EXPIRATION_MS: i32 = 100;

/// A state and its model.
pub(crate) struct Driver {
    pub(crate) states: ProducerStates,
    pub(crate) model: Model,
    pub(crate) now: i64,
    /// All written batches, in order.
    pub(crate) log: Vec<ProducerBatch>,
    /// The transaction index: each completed transaction with its last stable offset.
    pub(crate) transaction_index: Vec<(CompletedTransaction, i64)>,
}

/// One batch that was pushed to an append, with the results of the state and of the model.
#[derive(Debug)]
pub(crate) struct PushedBatch {
    pub(crate) batch: ProducerBatch,
    pub(crate) context: AppendContext,
    pub(crate) verdict: Result<ProducerVerdict, ProducerAppendError>,
    pub(crate) expected: Outcome,
    /// Whether the state before the append had an open transaction of this producer.
    pub(crate) had_open_transaction: bool,
}

/// The outcome of a step.
#[derive(Debug)]
pub(crate) enum StepOutcome {
    Appended {
        pushes: Vec<PushedBatch>,
        append_outcome: AppendOutcome,
    },
    Verified {
        producer: i64,
        response: Result<Option<Guard>, VerificationError>,
        expected: Result<Option<u64>, kafka_coordination::ErrorCode>,
    },
    Expired {
        removed: usize,
    },
    Snapshot(Option<i64>),
    Other,
}

/// A step, with the exported states before and after it.
pub(crate) struct Step {
    pub(crate) before: ExportedProducers,
    pub(crate) outcome: StepOutcome,
    pub(crate) after: ExportedProducers,
}

pub(crate) fn config(verify: Verify) -> ProducerConfig {
    let config = ProducerConfig::default().with_verification(verify).with_hash_seed(11);
    config.with_expiration_ms(EXPIRATION_MS).unwrap()
}

/// Runs the operations, and calls `check` after each step.
pub(crate) fn run(
    verify: Verify,
    operations: &[Operation],
    mut check: impl FnMut(&mut Driver, &Step) -> TestCaseResult,
) -> Result<Driver, proptest::test_runner::TestCaseError> {
    let mut driver = Driver {
        states: ProducerStates::new(config(verify)),
        model: Model::new(EXPIRATION_MS.into(), verify),
        now: 1_000,
        log: Vec::new(),
        transaction_index: Vec::new(),
    };
    for operation in operations {
        let before = driver.states.export();
        let outcome = driver.operate(operation);
        let after = driver.states.export();
        check(&mut driver, &Step { before, outcome, after })?;
    }
    Ok(driver)
}

impl Driver {
    fn operate(&mut self, operation: &Operation) -> StepOutcome {
        match operation {
            Operation::Append { origin, guard, batches, append_outcome } => {
                let producer = batches.first().map_or(0, |spec| spec.producer);
                let guard = self.guard(*guard, producer);
                let context = AppendContext { origin: *origin, guard, txn_version: 0 };
                self.append(context, *append_outcome, batches, data_batch)
            }
            Operation::Marker { origin, spec, version, append_outcome } => {
                let context = AppendContext { origin: *origin, guard: None, txn_version: *version };
                self.append(context, *append_outcome, &[*spec], marker)
            }
            Operation::Verify { producer, epoch_delta, sequence, bump } => {
                let epoch = self.epoch(*producer, *epoch_delta);
                let sequence = sequence_of(&self.model, *producer, *sequence).0;
                let now = Timestamp::from_millis(self.now);
                let response =
                    self.states.start_verification(*producer, sequence, epoch, *bump, now);
                let expected = self.model.verify(*producer, sequence, epoch, *bump, self.now);
                StepOutcome::Verified { producer: *producer, response, expected }
            }
            Operation::CompleteTransactions => {
                self.complete_transactions();
                StepOutcome::Other
            }
            Operation::AdvanceHighWatermark(increase) => {
                let model = &mut self.model;
                model.high_watermark = (model.high_watermark + increase).min(model.end_offset);
                self.states.on_high_watermark(model.high_watermark);
                StepOutcome::Other
            }
            Operation::Expire => {
                self.model.expire(self.now);
                let removed = self.states.expire(Timestamp::from_millis(self.now));
                StepOutcome::Expired { removed }
            }
            Operation::AdvanceTime(ms) => {
                self.now += ms;
                StepOutcome::Other
            }
            Operation::Snapshot => {
                let due = self.states.snapshot_due();
                if let Some(offset) = due {
                    self.states.snapshot_written(offset);
                }
                StepOutcome::Snapshot(due)
            }
        }
    }

    fn append<C: Copy>(
        &mut self,
        context: AppendContext,
        append_outcome: AppendOutcome,
        specs: &[C],
        build_batch: impl Fn(&Model, C, i64) -> ProducerBatch,
    ) -> StepOutcome {
        let version = TransactionVersion::new(context.txn_version);
        let guard = context.guard.map(guard_of);
        let mut append = self.states.begin(context.origin).with_guard(guard);
        if context.origin != Origin::Replication {
            append = append.with_transaction_version(version);
        }
        let mut next_model = self.model.clone();
        let mut pushes = Vec::new();
        for &spec in specs {
            let batch = build_batch(&next_model, spec, self.now);
            let had_open_transaction = self
                .states
                .producer(batch.producer_id)
                .is_some_and(|entry| entry.is_in_transaction(batch.producer_epoch));
            let expected = next_model.validate(&batch, context);
            let verdict = self.states.push(&mut append, &batch);
            if verdict == Ok(ProducerVerdict::New) {
                next_model.write(&batch);
            }
            pushes.push(PushedBatch { batch, context, verdict, expected, had_open_transaction });
        }
        if append_outcome == AppendOutcome::Drop {
            drop(append);
            return StepOutcome::Appended { pushes, append_outcome };
        }
        let staged: Vec<_> = self.states.staged(&append).collect();
        self.states.commit(append, Timestamp::from_millis(self.now)).unwrap();
        for (id, entry) in staged {
            assert_eq!(
                self.states.producer(id),
                Some(&entry),
                "the pending entry is committed unchanged"
            );
        }
        self.model = next_model;
        let written = pushes.iter().filter(|push| push.verdict == Ok(ProducerVerdict::New));
        self.log.extend(written.map(|push| push.batch));
        if append_outcome == AppendOutcome::Commit {
            self.complete_transactions();
        }
        StepOutcome::Appended { pushes, append_outcome }
    }

    fn complete_transactions(&mut self) {
        while let Some(completed) = self.states.next_completed() {
            self.transaction_index.push(completed);
            self.states.confirm_completed();
            self.model.confirmed += 1;
        }
        // Completed transactions below the high watermark are only released by its next update.
        self.states.on_high_watermark(self.model.high_watermark);
    }

    fn guard(&self, spec: GuardSpec, producer: i64) -> Option<u64> {
        match spec {
            GuardSpec::None => None,
            GuardSpec::Pending => {
                self.model.pending_verifications.get(&producer).map(|it| it.guard)
            }
            GuardSpec::Number(number) => Some(number),
        }
    }

    fn epoch(&self, producer: i64, delta: i16) -> i16 {
        epoch_of(&self.model, producer, delta)
    }
}

/// Returns the producer's current epoch plus `delta`. Producer 2 starts near the maximum epoch.
fn epoch_of(model: &Model, producer: i64, delta: i16) -> i16 {
    let initial_epoch = if producer == 2 { i16::MAX - 1 } else { 0 };
    model.producer_state(producer).map_or(initial_epoch, |it| it.epoch).saturating_add(delta).max(0)
}

pub(crate) fn guard_of(number: u64) -> Guard {
    Guard::new(number.try_into().unwrap())
}

/// Returns the base sequence and, if the batch duplicates an earlier one, its record count.
fn sequence_of(model: &Model, producer: i64, spec: SequenceSpec) -> (i32, Option<i64>) {
    let state = model.producer_state(producer);
    let batches = state.map(|it| it.batches).unwrap_or_default();
    let next = batches.last().map_or(0, |it| (it.1 + 1).rem_euclid(1 << 31));
    let wrap_sequence = |number: i64| i32::try_from(number.rem_euclid(1 << 31)).unwrap();
    match spec {
        SequenceSpec::Next => (wrap_sequence(next), None),
        SequenceSpec::Zero => (0, None),
        SequenceSpec::Duplicate(age) => match batches.iter().rev().nth(age) {
            Some((first, _, batch)) if *first >= 0 => {
                (wrap_sequence(*first), Some(i64::from(batch.offset_delta) + 1))
            }
            _ => (wrap_sequence(next), None),
        },
        SequenceSpec::Relative(distance) => (wrap_sequence(next + distance), None),
        SequenceSpec::Wrap => (MAX_SEQUENCE - 1, None),
        SequenceSpec::NoSequence => (-1, None),
    }
}

fn data_batch(model: &Model, spec: DataSpec, now: i64) -> ProducerBatch {
    let (base_sequence, records) = sequence_of(model, spec.producer, spec.sequence);
    let records = records.unwrap_or(spec.records);
    ProducerBatch {
        producer_id: spec.producer,
        producer_epoch: epoch_of(model, spec.producer, spec.epoch_delta),
        base_offset: model.end_offset,
        last_offset: model.end_offset + records - 1,
        content: Content::Data {
            base_sequence,
            max_timestamp: Timestamp::from_millis(now + spec.timestamp_delta_ms),
            is_transactional: spec.is_transactional,
        },
        position: None,
    }
}

fn marker(model: &Model, spec: MarkerSpec, now: i64) -> ProducerBatch {
    let current = model.producer_state(spec.producer).map_or(0, |it| it.coordinator_epoch);
    let coordinator_epoch = current + spec.coordinator_epoch_delta;
    ProducerBatch {
        producer_id: spec.producer,
        producer_epoch: epoch_of(model, spec.producer, spec.epoch_delta),
        base_offset: model.end_offset,
        last_offset: model.end_offset,
        content: Content::Marker(EndMarker {
            kind: spec.kind,
            coordinator_epoch: coordinator_epoch.max(0),
            timestamp: Timestamp::from_millis(now),
        }),
        position: None,
    }
}
