//! Runs operations on a `ProducerStates` and on its model, and passes each step to a check.

use super::operation::{
    AppendOutcome, DataChoice, GuardChoice, MarkerChoice, Operation, SequenceChoice,
};
use super::oracle::{AppendContext, Oracle, Outcome};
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
    pub(crate) oracle: Oracle,
    pub(crate) now: i64,
    /// All written batches, in order.
    pub(crate) log: Vec<ProducerBatch>,
    /// The transaction index: each completed transaction with its last stable offset.
    pub(crate) index: Vec<(CompletedTransaction, i64)>,
}

/// One batch that was pushed to an append, with the results of the state and of the model.
#[derive(Debug)]
pub(crate) struct Push {
    pub(crate) batch: ProducerBatch,
    pub(crate) context: AppendContext,
    pub(crate) verdict: Result<ProducerVerdict, ProducerAppendError>,
    pub(crate) expected: Outcome,
    /// Whether the state before the append had an open transaction of this producer.
    pub(crate) was_open: bool,
}

/// The outcome of a step.
#[derive(Debug)]
pub(crate) enum StepOutcome {
    Appended {
        pushes: Vec<Push>,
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
        oracle: Oracle::new(EXPIRATION_MS.into(), verify),
        now: 1_000,
        log: Vec::new(),
        index: Vec::new(),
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
                let producer = batches.first().map_or(0, |choice| choice.producer);
                let guard = self.guard(*guard, producer);
                let context = AppendContext { origin: *origin, guard, version: 0 };
                self.append(context, *append_outcome, batches, data)
            }
            Operation::Marker { origin, choice, version, append_outcome } => {
                let context = AppendContext { origin: *origin, guard: None, version: *version };
                self.append(context, *append_outcome, &[*choice], marker)
            }
            Operation::Verify { producer, epoch, sequence, bump } => {
                let epoch = self.epoch(*producer, *epoch);
                let sequence = sequence_of(&self.oracle, *producer, *sequence).0;
                let now = Timestamp::from_millis(self.now);
                let response =
                    self.states.start_verification(*producer, sequence, epoch, *bump, now);
                let expected = self.oracle.verify(*producer, sequence, epoch, *bump, self.now);
                StepOutcome::Verified { producer: *producer, response, expected }
            }
            Operation::Confirm => {
                self.confirm_all();
                StepOutcome::Other
            }
            Operation::HighWatermark(ahead) => {
                let oracle = &mut self.oracle;
                oracle.high_watermark = (oracle.high_watermark + ahead).min(oracle.end);
                self.states.on_high_watermark(oracle.high_watermark);
                StepOutcome::Other
            }
            Operation::Expire => {
                self.oracle.expire(self.now);
                let removed = self.states.expire(Timestamp::from_millis(self.now));
                StepOutcome::Expired { removed }
            }
            Operation::Wait(ms) => {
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
        choices: &[C],
        choose: impl Fn(&Oracle, C, i64) -> ProducerBatch,
    ) -> StepOutcome {
        let version = TransactionVersion::new(context.version);
        let guard = context.guard.map(guard_of);
        let mut append = self.states.begin(context.origin).with_guard(guard);
        if context.origin != Origin::Replication {
            append = append.with_transaction_version(version);
        }
        let mut staged = self.oracle.clone();
        let mut pushes = Vec::new();
        for &choice in choices {
            let batch = choose(&staged, choice, self.now);
            let was_open = self
                .states
                .producer(batch.producer_id)
                .is_some_and(|entry| entry.is_in_transaction(batch.producer_epoch));
            let expected = staged.validate(&batch, context);
            let verdict = self.states.push(&mut append, &batch);
            if verdict == Ok(ProducerVerdict::New) {
                staged.write(&batch);
            }
            pushes.push(Push { batch, context, verdict, expected, was_open });
        }
        if append_outcome == AppendOutcome::Drop {
            drop(append);
            return StepOutcome::Appended { pushes, append_outcome };
        }
        let stored: Vec<_> = self.states.staged(&append).collect();
        self.states.commit(append, Timestamp::from_millis(self.now)).unwrap();
        for (id, entry) in stored {
            assert_eq!(self.states.producer(id), Some(&entry), "as staged before the commit");
        }
        self.oracle = staged;
        let written = pushes.iter().filter(|push| push.verdict == Ok(ProducerVerdict::New));
        self.log.extend(written.map(|push| push.batch));
        if append_outcome == AppendOutcome::Commit {
            self.confirm_all();
        }
        StepOutcome::Appended { pushes, append_outcome }
    }

    fn confirm_all(&mut self) {
        while let Some(completed) = self.states.next_completed() {
            self.index.push(completed);
            self.states.confirm_completed();
            self.oracle.confirmed += 1;
        }
        // Confirmed transactions below the high watermark are only released by its next update.
        self.states.on_high_watermark(self.oracle.high_watermark);
    }

    fn guard(&self, choice: GuardChoice, producer: i64) -> Option<u64> {
        match choice {
            GuardChoice::None => None,
            GuardChoice::Pending => self.oracle.pending.get(&producer).map(|it| it.guard),
            GuardChoice::Number(number) => Some(number),
        }
    }

    fn epoch(&self, producer: i64, delta: i16) -> i16 {
        epoch_of(&self.oracle, producer, delta)
    }
}

/// Returns the producer's current epoch plus `delta`. Producer 2 starts near the maximum epoch.
fn epoch_of(oracle: &Oracle, producer: i64, delta: i16) -> i16 {
    let first = if producer == 2 { i16::MAX - 1 } else { 0 };
    oracle.producer_state(producer).map_or(first, |it| it.epoch).saturating_add(delta).max(0)
}

pub(crate) fn guard_of(number: u64) -> Guard {
    Guard::new(number.try_into().unwrap())
}

/// Returns the base sequence and, if the batch duplicates an earlier one, its record count.
fn sequence_of(oracle: &Oracle, producer: i64, choice: SequenceChoice) -> (i32, Option<i64>) {
    let known = oracle.producer_state(producer);
    let batches = known.map(|it| it.batches).unwrap_or_default();
    let next = batches.last().map_or(0, |it| (it.1 + 1).rem_euclid(1 << 31));
    let small = |number: i64| i32::try_from(number.rem_euclid(1 << 31)).unwrap();
    match choice {
        SequenceChoice::Next => (small(next), None),
        SequenceChoice::Zero => (0, None),
        SequenceChoice::Duplicate(back) => match batches.iter().rev().nth(back) {
            Some((first, _, batch)) if *first >= 0 => {
                (small(*first), Some(i64::from(batch.offset_delta) + 1))
            }
            _ => (small(next), None),
        },
        SequenceChoice::Off(off) => (small(next + off), None),
        SequenceChoice::Wrap => (MAX_SEQUENCE - 1, None),
        SequenceChoice::NoSequence => (-1, None),
    }
}

fn data(oracle: &Oracle, choice: DataChoice, now: i64) -> ProducerBatch {
    let (base_sequence, records) = sequence_of(oracle, choice.producer, choice.sequence);
    let records = records.unwrap_or(choice.records);
    ProducerBatch {
        producer_id: choice.producer,
        producer_epoch: epoch_of(oracle, choice.producer, choice.epoch),
        base_offset: oracle.end,
        last_offset: oracle.end + records - 1,
        content: Content::Data {
            base_sequence,
            max_timestamp: Timestamp::from_millis(now + choice.timestamp),
            is_transactional: choice.is_transactional,
        },
        position: None,
    }
}

fn marker(oracle: &Oracle, choice: MarkerChoice, now: i64) -> ProducerBatch {
    let coordinator = oracle.producer_state(choice.producer).map_or(0, |it| it.coordinator_epoch);
    let coordinator = coordinator + choice.coordinator;
    ProducerBatch {
        producer_id: choice.producer,
        producer_epoch: epoch_of(oracle, choice.producer, choice.epoch),
        base_offset: oracle.end,
        last_offset: oracle.end,
        content: Content::Marker(EndMarker {
            kind: choice.kind,
            coordinator_epoch: coordinator.max(0),
            timestamp: Timestamp::from_millis(now),
        }),
        position: None,
    }
}
