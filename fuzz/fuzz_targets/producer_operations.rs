//! Arbitrary operations on producer states: nothing panics, a rejected call changes nothing, and
//! every reachable state can be exported, imported and written to a snapshot. The same bytes are also
//! calls of a `PartitionProducers`.
#![no_main]

#[path = "../support/input.rs"]
mod input;
#[path = "../support/partition_producers.rs"]
mod partition_producers;

use input::Input;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    Attempt, Content, EndMarker, EpochBump, Guard, MarkerKind, Origin, ProducerBatch,
    ProducerConfig, ProducerStates, ProducerVerdict, Snapshot, TransactionVersion,
};
use libfuzzer_sys::fuzz_target;
use std::time::Duration;

impl Input<'_> {
    fn integer(&mut self) -> i64 {
        self.small_or_near_limit(i64::from(i32::MAX))
    }
}

#[allow(clippy::cast_possible_truncation, reason = "any value is a valid test input")]
fn batch(input: &mut Input<'_>, end: i64) -> ProducerBatch {
    let kind = input.byte();
    let base_offset = if kind & 8 == 0 { end } else { input.integer() };
    let last_offset_delta = input.integer();
    let timestamp = Timestamp::from_millis(input.integer());
    let content = match kind & 7 {
        0 => Content::EmptiedMarker { max_timestamp: timestamp },
        1 | 2 => Content::Marker(EndMarker {
            kind: if kind & 1 == 0 { MarkerKind::Abort } else { MarkerKind::Commit },
            coordinator_epoch: input.integer() as i32,
            timestamp,
        }),
        kind => Content::Data {
            base_sequence: input.integer() as i32,
            max_timestamp: timestamp,
            is_transactional: kind & 1 == 0,
        },
    };
    ProducerBatch {
        producer_id: input.integer() % 8,
        producer_epoch: input.integer() as i16,
        base_offset,
        last_offset: base_offset.wrapping_add(last_offset_delta),
        content,
        position: None,
    }
}

fuzz_target!(|bytes: &[u8]| {
    partition_producers::run(Input(bytes));
    let mut input = Input(bytes);
    let config = ProducerConfig::default().with_expiration(Duration::from_millis(100));
    let config = config.with_producers_max(5).unwrap();
    let mut states = ProducerStates::new(config.clone());
    while !input.0.is_empty() {
        let before = states.export();
        match input.byte() % 12 {
            0..=5 => {
                let origin = [
                    Origin::Client(Attempt::WITHOUT_CONNECTION),
                    Origin::Coordinator,
                    Origin::Replication,
                    Origin::RaftLeader,
                ];
                let flags = input.byte();
                let guard = std::num::NonZeroU64::new(u64::from(flags >> 4)).map(Guard::new);
                let mut append = states.begin(origin[usize::from(flags & 3)]).with_guard(guard);
                if flags & 4 != 0 {
                    append = append.with_transaction_version(TransactionVersion::new(flags >> 6));
                }
                let mut end = states.map_end_offset();
                for _ in 0..=input.byte() % 4 {
                    let batch = batch(&mut input, end);
                    if let Ok(ProducerVerdict::New | ProducerVerdict::NoProducer) =
                        states.push(&mut append, &batch)
                    {
                        end = batch.last_offset + 1;
                    }
                }
                assert_eq!(states.export(), before);
                if flags & 8 == 0 {
                    states.commit(append, Timestamp::from_millis(input.integer())).unwrap();
                }
            }
            6 => {
                let bump = if input.byte() & 1 == 0 {
                    EpochBump::Supported
                } else {
                    EpochBump::Unsupported
                };
                let (producer, sequence) = (input.integer() % 8, input.integer() as i32);
                let (epoch, now) =
                    (input.integer() as i16, Timestamp::from_millis(input.integer()));
                let _ = states.start_verification(producer, sequence, epoch, bump, now);
            }
            7 => states.confirm_completed(),
            8 => states.on_high_watermark(input.integer()),
            9 => {
                states.expire(Timestamp::from_millis(input.integer()));
            }
            10 => {
                let start = input.integer().max(0);
                let end = input.integer().max(start);
                let now = Timestamp::from_millis(0);
                if input.byte() % 2 == 0 {
                    states.rebuild(None, start..end, |_| None, now).unwrap();
                    states.set_map_end_offset(end);
                } else {
                    states.on_log_start(start);
                }
            }
            _ => {
                states.has_late_transaction(Timestamp::from_millis(input.integer()));
                states.last_stable_offset(input.integer(), input.integer());
            }
        }
        let state = states.export();
        let imported = ProducerStates::import(config.clone(), &state).unwrap();
        assert_eq!(imported.export(), state);
        let mut bytes = Vec::new();
        states.encode_snapshot(&mut bytes);
        let mut ids: Vec<_> =
            Snapshot::parse(&bytes).unwrap().iter().map(|it| it.producer_id).collect();
        ids.dedup();
        assert_eq!(ids.len(), states.producer_count());
    }
});
