//! A follower's fetch that advances the high watermark. The followers fetch at the log end offset,
//! round-robin.

use crate::timing::measure;
use criterion::Criterion;
use kafka_coordination::Monotonic;
use kafka_coordination::kraft::voter_changes::{Election, Leader};
use kafka_coordination::kraft::voters::{
    Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use std::hint::black_box;

const NOW: Monotonic = Monotonic::from_millis(1_000);

/// Benchmarks quorums of 3, 5, 9 and 21 voters.
pub(crate) fn bench(criterion: &mut Criterion) {
    for voters in [3, 5, 9, 21] {
        let (mut leader, voter_set) = leader(voters);
        let mut order = FetchOrder::new(voters);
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
        measure(criterion, &format!("high watermark/{voters}"), case);
    }
}

/// The next follower to fetch, and the log end offset, which grows once all followers have fetched.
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
