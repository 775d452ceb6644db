//! Voter sets: adding a voter, and encoding and decoding a `VotersRecord`.

use crate::timing::measure;
use criterion::Criterion;
use kafka_coordination::kraft::log::{ControlMessage, ControlRecordType};
use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use std::hint::black_box;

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

/// Benchmarks sets of 3, 5 and 9 voters.
pub(crate) fn bench(criterion: &mut Criterion) {
    for size in [3, 5, 9] {
        let set: VoterSet = (0..size).map(node).collect();

        let new_voter = node(size);
        let case = || drop(black_box(black_box(&set).add_voter(new_voter.clone())));
        measure(criterion, &format!("voters/add/{size}"), case);

        let mut out = Vec::new();
        set.encode(&mut out).expect("short strings");
        let case = || {
            out.clear();
            black_box(&set).encode(&mut out).expect("short strings");
            black_box(&out);
        };
        measure(criterion, &format!("voters/to bytes/{size}"), case);

        // A replica's records take these two calls.
        let key = ControlRecordType::KRaftVoters.key();
        let case = || {
            let message = ControlMessage::decode(&key, black_box(&out)).expect("as written");
            drop(black_box(message.to_record().expect("valid voters")));
        };
        measure(criterion, &format!("voters/from bytes/{size}"), case);
    }
}
