//! Voter sets: adding a voter, and encoding and decoding a `VotersRecord`.

use crate::baseline::{self, Voter};
use crate::ratio::compare_to_baseline;
use criterion::Criterion;
use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use std::hint::black_box;
use std::sync::Arc;

const LISTENER: &str = "CONTROLLER";

fn directory_id(id: i32) -> u128 {
    (0x0123_4567_89ab_cdef << 64) + u128::from(id.unsigned_abs())
}

fn port(id: i32) -> u16 {
    9_000 + u16::try_from(id).expect("a small number")
}

fn host(id: i32) -> String {
    format!("controller-{id}.example.com")
}

fn node(id: i32) -> VoterNode {
    VoterNode {
        key: ReplicaKey::from_wire(id, directory_id(id)),
        endpoints: Endpoints::new([Endpoint::new(LISTENER, host(id), port(id))]),
        supported_versions: SupportedVersions::ALL,
    }
}

fn baseline_voter(id: i32) -> Voter {
    Voter {
        id,
        directory_id: directory_id(id).to_be_bytes(),
        endpoints: vec![(LISTENER.into(), host(id), port(id))],
        versions: (0, 1),
    }
}

/// Benchmarks sets of 3, 5 and 9 voters.
pub(crate) fn bench(criterion: &mut Criterion) {
    for size in [3, 5, 9] {
        let set: VoterSet = (0..size).map(node).collect();
        let baseline_set: Vec<_> = (0..size).map(baseline_voter).collect();

        let shared_voters: Vec<_> = baseline_set.iter().cloned().map(Arc::new).collect();
        let (new_voter, new_baseline_voter) = (node(size), Arc::new(baseline_voter(size)));
        let baseline =
            || drop(black_box(baseline::add(black_box(&shared_voters), &new_baseline_voter)));
        let case = || drop(black_box(black_box(&set).add_voter(new_voter.clone())));
        compare_to_baseline(criterion, &format!("voters/add/{size}"), baseline, case);

        let (mut baseline_out, mut out) = (Vec::new(), Vec::new());
        baseline::encode(&baseline_set, &mut baseline_out);
        set.encode(&mut out).expect("short strings");
        assert_eq!(baseline_out, out);
        let baseline = || {
            baseline_out.clear();
            baseline::encode(black_box(&baseline_set), &mut baseline_out);
            black_box(&baseline_out);
        };
        let case = || {
            out.clear();
            black_box(&set).encode(&mut out).expect("short strings");
            black_box(&out);
        };
        compare_to_baseline(criterion, &format!("voters/to bytes/{size}"), baseline, case);

        let baseline = || drop(black_box(baseline::decode(black_box(&out))));
        let case = || {
            drop(black_box(VoterSet::decode(&mut black_box(out.as_slice())).expect("as written")));
        };
        compare_to_baseline(criterion, &format!("voters/from bytes/{size}"), baseline, case);
    }
}
