//! A follower's fetch that advances the high watermark. The followers fetch at the log end offset,
//! round-robin.
//!
//! Baseline: stores the offset, insertion-sorts a copy of all offsets, and compares the median with
//! the high watermark.

use crate::ratio::compare_to_baseline;
use criterion::Criterion;
use kafka_coordination::Monotonic;
use kafka_coordination::kraft::voter_changes::{Election, Leader};
use kafka_coordination::kraft::voters::{
    Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use std::hint::black_box;

const NOW: Monotonic = Monotonic::from_millis(1_000);
/// The largest number of voters.
const MAX_VOTERS: usize = 21;

/// Benchmarks quorums of 3, 5, 9 and 21 voters.
pub(crate) fn bench(criterion: &mut Criterion) {
    for voters in [3, 5, 9, MAX_VOTERS] {
        let mut baseline = Baseline::new(voters);
        let (mut leader, voter_set) = leader(voters);
        let mut order = FetchOrder::new(voters);
        let mut baseline_order = order.clone();
        let baseline = || {
            let (follower, end_offset, has_log_grown) = baseline_order.next();
            if has_log_grown {
                baseline.on_fetch(0, end_offset);
            }
            black_box(baseline.on_fetch(follower, end_offset));
        };
        let keys: Vec<_> = voter_set.keys().collect();
        let case = || {
            let (follower, end_offset, has_log_grown) = order.next();
            if has_log_grown {
                leader.appended(end_offset, &voter_set).expect("the end offset increases");
                leader.flushed(end_offset).expect("the end offset increases");
            }
            let result = leader.fetched(black_box(keys[follower]), end_offset, NOW);
            let _ = black_box(result.expect("a follower"));
        };
        compare_to_baseline(criterion, &format!("high watermark/{voters}"), baseline, case);
    }
}

/// The next follower to fetch, and the log end offset, which grows once all followers have fetched.
#[derive(Clone)]
struct FetchOrder {
    voters: usize,
    follower: usize,
    end_offset: i64,
}

impl FetchOrder {
    const fn new(voters: usize) -> Self {
        Self { voters, follower: 0, end_offset: 1 }
    }

    const fn next(&mut self) -> (usize, i64, bool) {
        self.follower += 1;
        let has_log_grown = self.follower == self.voters;
        if has_log_grown {
            (self.follower, self.end_offset) = (1, self.end_offset + 1);
        }
        (self.follower, self.end_offset, has_log_grown || self.end_offset == 1)
    }
}

struct Baseline {
    voters: usize,
    end_offsets: [i64; MAX_VOTERS],
    high_watermark: i64,
}

impl Baseline {
    const fn new(voters: usize) -> Self {
        Self { voters, end_offsets: [0; MAX_VOTERS], high_watermark: 0 }
    }

    fn on_fetch(&mut self, voter: usize, end_offset: i64) -> bool {
        self.end_offsets[voter] = end_offset;
        let mut sorted = self.end_offsets;
        let sorted = &mut sorted[..self.voters];
        for index in 1..sorted.len() {
            let mut hole = index;
            let end_offset = sorted[index];
            while hole > 0 && sorted[hole - 1] < end_offset {
                sorted[hole] = sorted[hole - 1];
                hole -= 1;
            }
            sorted[hole] = end_offset;
        }
        let candidate = sorted[self.voters / 2];
        let advances = candidate > self.high_watermark;
        self.high_watermark = self.high_watermark.max(candidate);
        advances
    }
}

fn leader(voters: usize) -> (Leader, VoterSet) {
    let voter = |id| VoterNode {
        key: ReplicaKey::from_wire(id, 0x1234_5678),
        endpoints: Endpoints::empty(),
        supported_versions: SupportedVersions::ALL,
    };
    let ids = 0..i32::try_from(voters).expect("few voters");
    let voter_set: VoterSet = ids.map(voter).collect();
    let election = Election {
        local: voter_set.get(0).expect("a voter").clone(),
        epoch: 1,
        epoch_start_offset: 0,
        voters: voter_set.clone(),
        kraft_version: KRaftVersion::V1,
        granting_voters: Vec::new(),
        fetch_timeout_ms: 2_000,
    };
    (Leader::new(election, NOW).expect("a voter"), voter_set)
}
