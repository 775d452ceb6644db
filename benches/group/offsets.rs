//! Offset commits and fetches, with 1,000 to 1,000,000 groups. Most groups have an offset for one
//! partition, and some for 100.

use criterion::Criterion;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, OffsetToCommit, OffsetToFetch, Offsets, OffsetsConfig,
    OffsetsEffect,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{Monotonic, RequestId, Timestamp, TopicId};
use std::hint::black_box;

use crate::timing::{is_measuring, measure};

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
    let mut host = Host::new();
    let partition_offsets = offsets_to_commit(100);
    for name in &names {
        host.commit(name, &partition_offsets[..1]);
    }
    for count in [1, 10, 100] {
        let active_groups = if count == 1 { groups } else { MULTI_PARTITION_GROUPS };
        // Consecutive groups are far apart, so that a lookup does not bring the next group into the
        // CPU cache.
        let mut cursor = 0;
        let next = |cursor: &mut usize| {
            *cursor = (*cursor + 7_919) % active_groups;
            &names[*cursor]
        };
        let partition_offsets = &partition_offsets[..count];
        for name in &names[..MULTI_PARTITION_GROUPS] {
            host.commit(name, partition_offsets);
        }
        let case = || host.commit(next(&mut cursor), black_box(partition_offsets));
        measure(criterion, &format!("offsets/commit of {count}/{groups}"), case);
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
    let image = ClusterImage::new();
    let case = || {
        host.offsets.fetch_with_image(RequestId(1), black_box(&fetch), None, &image, NOW, TIME);
        black_box(host.offsets.poll_effect());
    };
    measure(criterion, &format!("offsets/fetch of 10/{groups}"), case);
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
        offsets.loaded_at(0, 0);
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
