//! Random operations. Their values are relative to the current state, such as "the next sequence"
//! or "the third batch from the end".

use crate::log::CLIENT;
use kafka_coordination::producer::{EpochBump, MarkerKind, Origin, Verify};
use proptest::prelude::*;

/// The number of producers.
pub(crate) const PRODUCERS: i64 = 3;

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Append {
        origin: Origin,
        guard: GuardSpec,
        batches: Vec<DataSpec>,
        append_outcome: AppendOutcome,
    },
    Marker {
        origin: Origin,
        spec: MarkerSpec,
        /// The transaction version.
        version: u8,
        append_outcome: AppendOutcome,
    },
    Verify {
        producer: i64,
        epoch_delta: i16,
        sequence: SequenceSpec,
        bump: EpochBump,
    },
    CompleteTransactions,
    AdvanceHighWatermark(i64),
    Expire,
    AdvanceTime(i64),
    Snapshot,
}

/// The outcome of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppendOutcome {
    Commit,
    /// Committed, but `confirm_completed` (Kafka's `completeTxn`) is not called yet.
    CommitWithoutCompleting,
    /// The append is dropped without a commit.
    Drop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GuardSpec {
    None,
    /// The guard of the producer's pending verification.
    Pending,
    /// An arbitrary verification guard, which may be stale or belong to another producer.
    Number(u64),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct DataSpec {
    pub(crate) producer: i64,
    /// Relative to the producer's current epoch.
    pub(crate) epoch_delta: i16,
    pub(crate) sequence: SequenceSpec,
    pub(crate) records: i64,
    pub(crate) is_transactional: bool,
    /// Relative to the current time, in milliseconds.
    pub(crate) timestamp_delta_ms: i64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum SequenceSpec {
    Next,
    Zero,
    /// A retry of a previous batch, where 0 is the producer's newest.
    Duplicate(usize),
    /// At this distance from the next sequence.
    Relative(i64),
    /// `MAX_SEQUENCE - 1`, shortly before sequences wrap around.
    Wrap,
    NoSequence,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MarkerSpec {
    pub(crate) producer: i64,
    pub(crate) epoch_delta: i16,
    pub(crate) coordinator_epoch_delta: i32,
    pub(crate) kind: MarkerKind,
}

fn epoch_delta() -> impl Strategy<Value = i16> {
    prop_oneof![8 => Just(0), 2 => Just(1), 1 => Just(-1), 1 => Just(2)]
}

fn sequence() -> impl Strategy<Value = SequenceSpec> {
    prop_oneof![
        10 => Just(SequenceSpec::Next),
        2 => Just(SequenceSpec::Zero),
        4 => (0_usize..7).prop_map(SequenceSpec::Duplicate),
        1 => (-3_i64..4).prop_map(SequenceSpec::Relative),
        1 => Just(SequenceSpec::Wrap),
        1 => Just(SequenceSpec::NoSequence),
    ]
}

fn data_spec() -> impl Strategy<Value = DataSpec> {
    (0..PRODUCERS, epoch_delta(), sequence(), 1_i64..4, any::<bool>(), -60_i64..20).prop_map(
        |(producer, epoch_delta, sequence, records, is_transactional, timestamp_delta_ms)| {
            DataSpec {
                producer,
                epoch_delta,
                sequence,
                records,
                is_transactional,
                timestamp_delta_ms,
            }
        },
    )
}

fn origin() -> impl Strategy<Value = Origin> {
    prop_oneof![
        8 => Just(CLIENT),
        2 => Just(Origin::Coordinator),
        1 => Just(Origin::RaftLeader),
    ]
}

fn append_outcome() -> impl Strategy<Value = AppendOutcome> {
    prop_oneof![8 => Just(AppendOutcome::Commit), 1 => Just(AppendOutcome::CommitWithoutCompleting), 1 => Just(AppendOutcome::Drop)]
}

fn guard() -> impl Strategy<Value = GuardSpec> {
    prop_oneof![
        6 => Just(GuardSpec::Pending),
        1 => Just(GuardSpec::None),
        1 => (1_u64..5).prop_map(GuardSpec::Number),
    ]
}

fn append() -> impl Strategy<Value = Operation> {
    let batches = prop_oneof![
        4 => prop::collection::vec(data_spec(), 1),
        1 => prop::collection::vec(data_spec(), 2..6),
    ];
    (origin(), guard(), batches, append_outcome()).prop_map(
        |(origin, guard, batches, append_outcome)| Operation::Append {
            origin,
            guard,
            batches,
            append_outcome,
        },
    )
}

fn marker() -> impl Strategy<Value = Operation> {
    let spec = (0..PRODUCERS, epoch_delta(), -1_i32..2, any::<bool>()).prop_map(
        |(producer, epoch_delta, coordinator_epoch_delta, commits)| MarkerSpec {
            producer,
            epoch_delta,
            coordinator_epoch_delta,
            kind: if commits { MarkerKind::Commit } else { MarkerKind::Abort },
        },
    );
    let origin = prop_oneof![9 => Just(Origin::Coordinator), 1 => origin()];
    (origin, spec, 0_u8..3, append_outcome()).prop_map(|(origin, spec, version, append_outcome)| {
        Operation::Marker { origin, spec, version, append_outcome }
    })
}

pub(crate) fn operation() -> impl Strategy<Value = Operation> {
    let bump = prop_oneof![Just(EpochBump::Supported), Just(EpochBump::Unsupported)];
    let verify = (0..PRODUCERS, epoch_delta(), sequence(), bump).prop_map(
        |(producer, epoch_delta, sequence, bump)| Operation::Verify {
            producer,
            epoch_delta,
            sequence,
            bump,
        },
    );
    prop_oneof![
        12 => append(),
        4 => marker(),
        5 => verify,
        1 => Just(Operation::CompleteTransactions),
        2 => (0_i64..6).prop_map(Operation::AdvanceHighWatermark),
        1 => Just(Operation::Expire),
        2 => (0_i64..60).prop_map(Operation::AdvanceTime),
        1 => Just(Operation::Snapshot),
    ]
}

pub(crate) fn operations(max_len: usize) -> impl Strategy<Value = Vec<Operation>> {
    prop::collection::vec(operation(), 0..max_len)
}

pub(crate) fn verify_mode() -> impl Strategy<Value = Verify> {
    prop_oneof![2 => Just(Verify::On), 1 => Just(Verify::Off)]
}
