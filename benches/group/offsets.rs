//! Offset commits and fetches, with 1,000 to 1,000,000 groups. Most groups have an offset for one
//! partition, and some for 100.
//!
//! Baseline: looks up the group id and topic name, stores each partition's offset in a `Vec`, and
//! encodes its record. Only the first record of a topic is encoded field by field. The other
//! records are copies, patched with their partition, offset and leader epoch.

use criterion::Criterion;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, OffsetToCommit, OffsetToFetch, Offsets, OffsetsConfig,
    OffsetsEffect,
};
use kafka_coordination::{Monotonic, RequestId, Timestamp, TopicId};
use std::collections::VecDeque;
use std::hint::black_box;

use crate::ratio::{compare_to_baseline, is_measuring};

const TOPIC: &str = "orders";
const NOW: Monotonic = Monotonic::from_millis(0);
const TIME: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// How many groups commit 10 and 100 partitions.
pub(crate) const MULTI_PARTITION_GROUPS: usize = 1_000;

/// Benchmarks three group counts.
pub(crate) fn bench(criterion: &mut Criterion) {
    for groups in [1_000, 100_000, 1_000_000] {
        let case_names = ["commit of 1", "commit of 10", "commit of 100", "fetch of 10"];
        let is_selected = case_names
            .iter()
            .any(|case_name| is_measuring(&format!("offsets/{case_name}/{groups}")));
        if is_selected || groups == 1_000 {
            offsets(criterion, groups);
        }
    }
}

fn offsets(criterion: &mut Criterion, groups: usize) {
    let names: Vec<String> = (0..groups).map(|group| format!("group-{group:07}")).collect();
    let mut baseline = Baseline::default();
    let mut host = Host::new();
    let partition_offsets = offsets_to_commit(100);
    for name in &names {
        baseline.commit(name, &partition_offsets[..1]);
        host.commit(name, &partition_offsets[..1]);
    }
    for count in [1, 10, 100] {
        let active_groups = if count == 1 { groups } else { MULTI_PARTITION_GROUPS };
        // Consecutive groups are far apart, so that a lookup does not bring the next group into the
        // CPU cache.
        let (mut baseline_cursor, mut case_cursor) = (0, 0);
        let next = |cursor: &mut usize| {
            *cursor = (*cursor + 7_919) % active_groups;
            &names[*cursor]
        };
        let partition_offsets = &partition_offsets[..count];
        for name in &names[..MULTI_PARTITION_GROUPS] {
            baseline.commit(name, partition_offsets);
            host.commit(name, partition_offsets);
        }
        let baseline = || baseline.commit(next(&mut baseline_cursor), black_box(partition_offsets));
        let case = || host.commit(next(&mut case_cursor), black_box(partition_offsets));
        compare_to_baseline(
            criterion,
            &format!("offsets/commit of {count}/{groups}"),
            baseline,
            case,
        );
    }

    let requested: Vec<_> = (0..10)
        .map(|partition| OffsetToFetch { topic: TOPIC, topic_id: TopicId::ZERO, partition })
        .collect();
    let fetch = FetchOffsets {
        group_id: &names[MULTI_PARTITION_GROUPS / 2],
        member_id: None,
        epoch: -1,
        require_stable: false,
        partitions: Some(&requested),
    };
    let baseline = || _ = black_box(baseline.fetch(black_box(fetch.group_id), &requested));
    let case = || {
        host.offsets.fetch(RequestId(1), black_box(&fetch), None, NOW, TIME);
        black_box(host.offsets.poll_effect());
    };
    compare_to_baseline(criterion, &format!("offsets/fetch of 10/{groups}"), baseline, case);
}

pub(crate) fn offsets_to_commit(count: i32) -> Vec<OffsetToCommit<'static>> {
    let partition_offset = |partition| OffsetToCommit {
        topic: TOPIC,
        topic_id: TopicId::from_u128(9 << 64 | 7),
        partition,
        offset: 42,
        leader_epoch: Some(3),
        metadata: "",
    };
    (0..count).map(partition_offset).collect()
}

/// The offsets state machine, with a log that commits every write immediately.
struct Host {
    offsets: Offsets,
    log_end_offset: i64,
}

impl Host {
    fn new() -> Self {
        let mut offsets = Offsets::new(OffsetsConfig::default().with_bytes_max(usize::MAX));
        offsets.loaded();
        Self { offsets, log_end_offset: 0 }
    }

    fn commit(&mut self, group_id: &str, partition_offsets: &[OffsetToCommit<'_>]) {
        let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
        let commit =
            CommitOffsets { group_id, caller, retention_ms: None, offsets: partition_offsets };
        let start = self.log_end_offset;
        self.offsets.commit(RequestId(1), &commit, None, NOW, TIME);
        while let Some(effect) = self.offsets.poll_effect() {
            if let OffsetsEffect::Append(write) = effect {
                self.offsets.appended(write.id(), Ok(self.log_end_offset));
                self.log_end_offset += partition_offsets.len() as i64;
                self.offsets.committed(self.log_end_offset);
                black_box(write);
            }
        }
        assert!(self.log_end_offset > start, "the commit is within the limits");
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct CommittedOffset {
    offset: i64,
    leader_epoch: i32,
    time: i64,
}

pub(crate) type OffsetsByTopic = HashMap<String, Vec<CommittedOffset>, FixedState>;

/// The offset commits whose writes are pending.
#[derive(Default)]
pub(crate) struct PendingCommits {
    /// The previous values, kept for a rollback.
    undo_log: Vec<(i32, CommittedOffset)>,
    /// Records, and the request that completes when they are committed.
    writes: VecDeque<(u64, Vec<u8>)>,
    responses: VecDeque<(u64, i16)>,
}

impl PendingCommits {
    pub(crate) fn commit(
        &mut self,
        topics: &mut OffsetsByTopic,
        group_id: &str,
        partition_offsets: &[OffsetToCommit<'_>],
    ) {
        let mut records: Vec<u8> = Vec::with_capacity(partition_offsets.len() * 100);
        for topic_offsets in
            partition_offsets.chunk_by(|one, next| std::ptr::eq(one.topic, next.topic))
        {
            let offsets = topics.entry_ref(topic_offsets[0].topic).or_default();
            let mut first_record = records.len()..records.len();
            for partition_offset in topic_offsets {
                let index = partition_offset.partition as usize;
                if index >= offsets.len() {
                    offsets.resize(index + 1, CommittedOffset::default());
                }
                let value = CommittedOffset {
                    offset: partition_offset.offset,
                    leader_epoch: partition_offset.leader_epoch.unwrap_or(-1),
                    time: TIME.as_millis(),
                };
                self.undo_log.push((
                    partition_offset.partition,
                    std::mem::replace(&mut offsets[index], value),
                ));
                if first_record.is_empty() {
                    put_record(&mut records, group_id, partition_offset, &value);
                    first_record.end = records.len();
                } else {
                    records.extend_from_within(first_record.clone());
                    // The last 46 bytes: the partition index at the end of the key, and the value.
                    let last: &mut [u8; 46] = records.last_chunk_mut().expect("it was copied");
                    last[..4].copy_from_slice(&partition_offset.partition.to_be_bytes());
                    last[6..14].copy_from_slice(&value.offset.to_be_bytes());
                    last[14..18].copy_from_slice(&value.leader_epoch.to_be_bytes());
                }
            }
        }
        self.writes.push_back((1, records));
        self.complete_write();
    }

    /// Commits the first write and completes its request.
    fn complete_write(&mut self) {
        let (request, records) = self.writes.pop_front().expect("it was written");
        black_box(records);
        self.undo_log.clear();
        self.responses.push_back((request, 0));
        black_box(self.responses.pop_front());
    }
}

#[derive(Default)]
struct Baseline {
    groups: HashMap<String, OffsetsByTopic, FixedState>,
    commits: PendingCommits,
}

impl Baseline {
    fn commit(&mut self, group_id: &str, partition_offsets: &[OffsetToCommit<'_>]) {
        self.commits.commit(
            self.groups.entry_ref(group_id).or_default(),
            group_id,
            partition_offsets,
        );
    }

    fn fetch(&self, group_id: &str, requested: &[OffsetToFetch<'_>]) -> Vec<(i64, i32, String)> {
        let topics = self.groups.get(group_id);
        let fetched = requested.iter().map(|requested| {
            let value = topics
                .and_then(|topics| topics.get(requested.topic))
                .and_then(|offsets| offsets.get(requested.partition as usize));
            let value = value.copied().unwrap_or_default();
            (value.offset, value.leader_epoch, String::new())
        });
        fetched.collect()
    }
}

/// Encodes an offset commit record: the lengths of key and value, then their fields.
fn put_record(
    out: &mut Vec<u8>,
    group_id: &str,
    partition_offset: &OffsetToCommit<'_>,
    value: &CommittedOffset,
) {
    out.extend_from_slice(
        &(10 + group_id.len() as u32 + partition_offset.topic.len() as u32).to_ne_bytes(),
    );
    out.extend_from_slice(&42_u32.to_ne_bytes());
    out.extend_from_slice(&[0, 1]);
    for name in [group_id, partition_offset.topic] {
        out.extend_from_slice(&(name.len() as i16).to_be_bytes());
        out.extend_from_slice(name.as_bytes());
    }
    out.extend_from_slice(&partition_offset.partition.to_be_bytes());
    out.extend_from_slice(&[0, 4]);
    out.extend_from_slice(&value.offset.to_be_bytes());
    out.extend_from_slice(&value.leader_epoch.to_be_bytes());
    out.push(1);
    out.extend_from_slice(&value.time.to_be_bytes());
    out.extend_from_slice(&[1, 0, 16]);
    out.extend_from_slice(partition_offset.topic_id.as_bytes());
}
