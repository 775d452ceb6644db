//! Arbitrary operations and records on committed offsets: nothing panics, each request gets one
//! response, a failed write is rolled back, and a replay of the log gives the same offsets.
#![no_main]

#[path = "../support/input.rs"]
mod input;

use input::Input;
use kafka_coordination::group::offsets::{
    Caller, ClassicState, ClassicView, CommitOffsets, ConsumerView, FetchOffsets, GroupView,
    OffsetToCommit, Offsets, OffsetsConfig, OffsetsEffect, Producer, Topics, TransactionEnd,
};
use kafka_coordination::group::{GroupWrite, GroupWriteKind};
use kafka_coordination::group_record::GroupRecord;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicId};
use libfuzzer_sys::fuzz_target;
use std::collections::BTreeSet;

impl Input<'_> {
    fn integer(&mut self) -> i64 {
        self.small_or_near_limit(i64::MAX)
    }

    fn group(&mut self) -> &'static str {
        ["a", "b", "", "c"][usize::from(self.byte() % 4)]
    }
}

/// Replays a batch of the log.
fn replay(offsets: &mut Offsets, write: &GroupWrite) {
    let producer_id = match write.kind() {
        GroupWriteKind::Plain => None,
        GroupWriteKind::Transactional { producer_id, .. } => Some(producer_id),
        GroupWriteKind::Marker { producer_id, commit, .. } => {
            return offsets.replay_end(producer_id, commit);
        }
    };
    for (key, value) in write.records() {
        let record = GroupRecord::decode(key, value).expect("a decodable record");
        offsets.replay(&record, producer_id);
    }
}

/// A transaction marker has no records, and takes one offset.
fn offset_count(write: &GroupWrite) -> i64 {
    i64::try_from(write.records().count().max(1)).expect("few records")
}

#[allow(clippy::cast_possible_truncation, reason = "any value is a valid test input")]
fn run(mut input: Input<'_>) {
    let config = OffsetsConfig::default()
        .with_retention_ms(input.integer())
        .with_metadata_max(2)
        .with_batch_max_bytes(usize::from(input.byte()) * 8);
    let mut offsets = Offsets::new(config.clone());
    let mut replayed = Offsets::new(config);
    while input.byte() % 4 != 0 {
        let length = usize::from(input.byte()).min(input.0.len());
        let (value, rest) = input.0.split_at(length);
        input.0 = rest;
        let key = [0, input.byte() % 4, 0, 1, b'a', 0, 1, input.byte(), 0, 0, 0, input.byte()];
        if let Ok(record) = GroupRecord::decode(&key, (length != 3).then_some(value)) {
            let producer_id = Some(input.integer()).filter(|&id| id >= 0);
            offsets.replay(&record, producer_id);
            replayed.replay(&record, producer_id);
        }
    }
    offsets.loaded_at(0, 0);
    let (mut last_request_id, mut pending_requests) = (0, BTreeSet::new());
    let mut end_offset = 0;
    let mut in_flight_write: Option<GroupWrite> = None;
    while !input.0.is_empty() {
        let operation = input.byte();
        let (now, time) =
            (Monotonic::from_millis(input.integer()), Timestamp::from_millis(input.integer()));
        let is_subscribed = |topic: &str| topic == "x";
        let view = match operation >> 5 {
            0 => Some(GroupView::Share),
            1 => Some(GroupView::Consumer(ConsumerView {
                empty_since: (input.byte() % 2 == 0).then_some(time),
                topics: Topics::Known(&is_subscribed),
                member: None,
            })),
            2 => Some(GroupView::Classic(ClassicView {
                state: [ClassicState::Empty, ClassicState::Stable][usize::from(input.byte() % 2)],
                state_time: Some(time),
                protocol_type: Some("consumer"),
                generation: 1,
                topics: Topics::Unknown,
                has_member: true,
                instance_member: None,
                has_pending_members: false,
            })),
            _ => None,
        };
        let (group, view) = (input.group(), view.as_ref());
        last_request_id += 1;
        let request = RequestId(last_request_id);
        let producer = Producer { id: input.integer(), epoch: 0 };
        match operation % 10 {
            kind @ 0..=3 => {
                pending_requests.insert(last_request_id);
                let partition_offset = |input: &mut Input<'_>| OffsetToCommit {
                    topic: ["x", "y", ""][usize::from(input.byte() % 3)],
                    topic_id: TopicId::from_u128(u128::from(input.byte() % 3)),
                    partition: input.integer() as i32,
                    offset: input.integer(),
                    leader_epoch: Some(input.integer() as i32),
                    metadata: ["", "é", "long"][usize::from(input.byte() % 3)],
                };
                let partition_offsets: Vec<_> =
                    (0..input.byte() % 5).map(|_| partition_offset(&mut input)).collect();
                let (version, epoch) = (i16::from(input.byte() % 12), input.integer() as i32);
                let caller = Caller { version, member_id: "", instance_id: None, epoch };
                let retention_ms = Some(input.integer());
                let commit = CommitOffsets {
                    group_id: group,
                    caller,
                    retention_ms,
                    offsets: &partition_offsets,
                };
                if kind == 0 {
                    offsets.stage(request, producer, &commit, view, now, time);
                } else {
                    offsets.commit(request, &commit, view, now, time);
                }
            }
            4 => {
                pending_requests.insert(last_request_id);
                let is_committed = input.byte() % 2 == 0;
                let end = TransactionEnd { producer, is_committed, coordinator_epoch: 0 };
                offsets.end_transaction(request, &end, now, time);
            }
            5 => {
                pending_requests.insert(last_request_id);
                let require_stable = input.byte() % 2 == 0;
                let (group_id, member_id, partitions) = (group, None, None);
                let fetch =
                    FetchOffsets { group_id, member_id, epoch: -1, require_stable, partitions };
                offsets.fetch_with_image(request, &fetch, view, &ClusterImage::new(), now, time);
            }
            6 => {
                pending_requests.insert(last_request_id);
                let partitions = [("x", input.integer() as i32), ("y", input.integer() as i32)];
                offsets.delete(request, group, &partitions, view, now, time);
            }
            7 => {
                let due_groups: Vec<String> =
                    offsets.due_groups(time).map(|id| id.to_string()).collect();
                for group in due_groups {
                    _ = offsets.expire(&group, view.map(|view| (view, &[][..])), now, time);
                }
            }
            8 => offsets.handle_timeout(now),
            _ => {
                if let Some(write) = in_flight_write.take() {
                    if input.byte() % 3 == 0 {
                        offsets.appended(write.id(), Err(ErrorCode::NotEnoughReplicas));
                    } else {
                        replay(&mut replayed, &write);
                        offsets.appended(write.id(), Ok(end_offset));
                        end_offset += offset_count(&write);
                        offsets.committed(i64::MAX);
                    }
                }
            }
        }
        execute_effects(&mut offsets, &mut in_flight_write, &mut pending_requests);
    }
    while let Some(write) = in_flight_write.take() {
        replay(&mut replayed, &write);
        offsets.appended(write.id(), Ok(end_offset));
        end_offset += offset_count(&write);
        offsets.committed(i64::MAX);
        execute_effects(&mut offsets, &mut in_flight_write, &mut pending_requests);
    }
    assert!(pending_requests.is_empty(), "requests without a response: {pending_requests:?}");
    let committed_offsets = |offsets: &Offsets| {
        let offsets = offsets.inspect().committed;
        let committed_offsets =
            offsets.into_iter().map(|it| (it.group_id, it.topic, it.partition, it.value));
        committed_offsets.collect::<Vec<_>>()
    };
    assert_eq!(committed_offsets(&offsets), committed_offsets(&replayed));
}

fn execute_effects(
    offsets: &mut Offsets,
    in_flight_write: &mut Option<GroupWrite>,
    pending_requests: &mut BTreeSet<u64>,
) {
    while let Some(effect) = offsets.poll_effect() {
        match effect {
            OffsetsEffect::Append(write) => {
                assert!(in_flight_write.replace(write).is_none(), "two writes are in flight");
            }
            OffsetsEffect::Answer { request, .. } => {
                assert!(
                    pending_requests.remove(&request.0),
                    "a second response, or one without a request"
                );
            }
            OffsetsEffect::RenewSession { .. } | OffsetsEffect::RestoreGroup { .. } => {}
        }
    }
}

fuzz_target!(|data: &[u8]| run(Input(data)));
