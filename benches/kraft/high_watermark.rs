//! A follower's fetch that advances the high watermark. The followers fetch at the log end offset,
//! round-robin.
//!
//! Baseline: stores the offset, insertion-sorts a copy of all offsets, and compares the median with
//! the high watermark.

use crate::ratio::paired;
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

/// Benchmarks four counts of voters.
pub(crate) fn bench(criterion: &mut Criterion) {
    for voters in [3, 5, 9, MAX_VOTERS] {
        let mut baseline = Baseline::new(voters);
        let (mut leader, set) = leader(voters);
        let mut order = FetchOrder::new(voters);
        let mut baseline_order = order.clone();
        let baseline = || {
            let (follower, end, is_new) = baseline_order.next();
            if is_new {
                baseline.fetched(0, end);
            }
            black_box(baseline.fetched(follower, end));
        };
        let keys: Vec<_> = set.keys().collect();
        let case = || {
            let (follower, end, is_new) = order.next();
            if is_new {
                leader.appended(end, &set).expect("the end offset increases");
                leader.flushed(end).expect("the end offset increases");
            }
            let moved = leader.fetched(black_box(keys[follower]), end, NOW);
            let _ = black_box(moved.expect("a follower"));
        };
        paired(criterion, &format!("high watermark/{voters}"), baseline, case);
    }
}

/// The next follower to fetch, and the log end offset, which grows when all have fetched.
#[derive(Clone)]
struct FetchOrder {
    voters: usize,
    follower: usize,
    end: i64,
}

impl FetchOrder {
    const fn new(voters: usize) -> Self {
        Self { voters, follower: 0, end: 1 }
    }

    const fn next(&mut self) -> (usize, i64, bool) {
        self.follower += 1;
        let is_new = self.follower == self.voters;
        if is_new {
            (self.follower, self.end) = (1, self.end + 1);
        }
        (self.follower, self.end, is_new || self.end == 1)
    }
}

struct Baseline {
    voters: usize,
    ends: [i64; MAX_VOTERS],
    high_watermark: i64,
}

impl Baseline {
    const fn new(voters: usize) -> Self {
        Self { voters, ends: [0; MAX_VOTERS], high_watermark: 0 }
    }

    fn fetched(&mut self, voter: usize, end: i64) -> bool {
        self.ends[voter] = end;
        let mut sorted = self.ends;
        let sorted = &mut sorted[..self.voters];
        for index in 1..sorted.len() {
            let mut hole = index;
            let end = sorted[index];
            while hole > 0 && sorted[hole - 1] < end {
                sorted[hole] = sorted[hole - 1];
                hole -= 1;
            }
            sorted[hole] = end;
        }
        let candidate = sorted[self.voters / 2];
        let moves = candidate > self.high_watermark;
        self.high_watermark = self.high_watermark.max(candidate);
        moves
    }
}

fn leader(voters: usize) -> (Leader, VoterSet) {
    let voter = |id| VoterNode {
        key: ReplicaKey::from_wire(id, 0x1234_5678),
        endpoints: Endpoints::empty(),
        supported_versions: SupportedVersions::ALL,
    };
    let ids = 0..i32::try_from(voters).expect("few voters");
    let set: VoterSet = ids.map(voter).collect();
    let election = Election {
        local: set.get(0).expect("a voter").clone(),
        epoch: 1,
        epoch_start_offset: 0,
        voters: set.clone(),
        kraft_version: KRaftVersion::V1,
        granting_voters: Vec::new(),
        fetch_timeout_ms: 2_000,
    };
    (Leader::new(election, NOW).expect("a voter"), set)
}
