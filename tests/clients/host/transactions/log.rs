//! The listing's `Host` and `Coordinators`: a log in memory, and messages to the coordinator.

use super::coordinator::Input;
use super::partition::Trap;
use super::{Coordinators, Host};
use kafka_coordination::producer::{
    BatchWrite, Produced, ProducerReplay, VerificationCall, VerificationMerger, VerificationRequest,
};
use kafka_coordination::transaction::MarkId;
use kafka_coordination::{ErrorCode, Monotonic, TopicPartition};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::rc::Rc;
use std::sync::mpsc::Sender;

/// A read ends after this size, also inside a batch. No client's batch is as large.
const READ_BYTES: usize = 64 << 10;

/// The base offset of a client's batch, or its error.
pub(super) type Outcome = Rc<OnceCell<Result<i64, ErrorCode>>>;

pub(super) enum Requester {
    Client(Outcome),
    Coordinator(MarkId),
}

/// What all partitions share.
pub(super) struct Verifier {
    coordinator: Sender<Input>,
    merger: VerificationMerger<TopicPartition>,
    /// The server passes these on to their partitions.
    pub(super) outcomes: Vec<(TopicPartition, VerificationRequest, Result<(), ErrorCode>)>,
}

impl Verifier {
    pub(super) fn new(coordinator: Sender<Input>) -> Self {
        Self { coordinator, merger: VerificationMerger::default(), outcomes: Vec::new() }
    }
}

impl Coordinators<TopicPartition> for Verifier {
    fn merger(&mut self) -> &mut VerificationMerger<TopicPartition> {
        &mut self.merger
    }

    fn start_call(&mut self, call: VerificationCall<TopicPartition>) {
        self.coordinator.send(Input::Verify(call)).unwrap();
    }

    fn report(
        &mut self,
        outcome: Result<(), ErrorCode>,
        (key, request): (TopicPartition, VerificationRequest),
    ) {
        self.outcomes.push((key, request, outcome));
    }
}

/// What outlasts a restart.
#[derive(Default)]
pub(super) struct Storage {
    start_offset: i64,
    /// Each with its offsets.
    pub(super) batches: Vec<(Range<i64>, Vec<u8>)>,
    /// Its offset and its bytes.
    pub(super) checkpoint: Option<(i64, Vec<u8>)>,
    pub(super) high_watermark: i64,
    pub(super) leader_epoch: i32,
}

impl Storage {
    /// From the batch that has this offset to the end of the log.
    pub(super) fn batches_from(&self, offset: i64) -> impl Iterator<Item = &[u8]> {
        let first = self.batches.partition_point(|(it, _)| it.end <= offset);
        self.batches[first..].iter().map(|(_, bytes)| &bytes[..])
    }
}

/// What ends at the next tick.
pub(super) enum Job {
    Load(Box<ProducerReplay>),
    Write(BatchWrite),
    Checkpoint(Option<(i64, Vec<u8>)>),
}

pub(super) struct Log {
    key: TopicPartition,
    verifier: Rc<RefCell<Verifier>>,
    pub(super) storage: Storage,
    pub(super) jobs: Vec<Job>,
    pub(super) timer: Option<Monotonic>,
    /// Whether the queue has stopped a connection, and has not reported room since.
    pub(super) is_full: bool,
    pub(super) trap: Option<Trap>,
    pub(super) counts: BTreeMap<&'static str, usize>,
}

impl Log {
    pub(super) fn new(key: TopicPartition, verifier: Rc<RefCell<Verifier>>) -> Self {
        let (storage, jobs, timer, is_full, trap, counts) = Default::default();
        Self { key, verifier, storage, jobs, timer, is_full, trap, counts }
    }

    /// Takes what is stored, and what the scenario has set or counts.
    pub(super) fn reopen(&mut self) -> Self {
        Self {
            storage: mem::take(&mut self.storage),
            trap: self.trap,
            counts: mem::take(&mut self.counts),
            ..Self::new(self.key.clone(), self.verifier.clone())
        }
    }

    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }
}

impl Host<Requester> for Log {
    fn offsets(&self) -> Range<i64> {
        let Storage { start_offset, ref batches, .. } = self.storage;
        start_offset..batches.last().map_or(start_offset, |(offsets, _)| offsets.end)
    }

    fn high_watermark(&self) -> i64 {
        self.storage.high_watermark
    }

    fn start_write(&mut self, write: BatchWrite) {
        self.jobs.push(Job::Write(write));
    }

    fn start_load(&mut self, replay: ProducerReplay) {
        self.jobs.push(Job::Load(replay.into()));
    }

    fn start_checkpoint(&mut self, checkpoint: Option<(i64, Vec<u8>)>) {
        self.jobs.push(Job::Checkpoint(checkpoint));
    }

    fn raise_start_offset(&mut self, offset: i64) {
        if offset > self.storage.start_offset {
            self.count("deletions");
            self.storage.start_offset = offset;
            self.storage.batches.retain(|(offsets, _)| offsets.end > offset);
        }
    }

    /// It passes the high watermark, since the queue must cut each response itself.
    fn read(&self, offset: i64) -> Result<Vec<u8>, ErrorCode> {
        let Range { start, end } = self.offsets();
        if offset < start || offset > end {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        Ok(self.storage.batches_from(offset).flatten().copied().take(READ_BYTES).collect())
    }

    fn respond(&mut self, to: Requester, result: Result<Produced, ErrorCode>) {
        match to {
            Requester::Client(outcome) => {
                if result.is_err() {
                    self.count("errors");
                }
                outcome.set(result.map(|it| it.offsets.start)).unwrap();
            }
            Requester::Coordinator(mark) => {
                let code = result.err().unwrap_or(ErrorCode::None);
                let marked = Input::Marked(self.key.clone(), mark, code);
                self.verifier.borrow().coordinator.send(marked).unwrap();
            }
        }
    }

    fn verify(&mut self, request: VerificationRequest) {
        self.count(if request.is_verify_only { "verifications" } else { "additions" });
        self.verifier.borrow_mut().verify(self.key.clone(), request);
    }

    fn resume_connections(&mut self) {
        self.count("waits-for-room");
        self.is_full = false;
    }

    fn set_timer(&mut self, deadline: Option<Monotonic>) {
        self.timer = deadline;
    }
}
