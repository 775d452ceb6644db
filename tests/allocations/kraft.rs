//! A quorum leader that already tracks all replicas that fetch from it.

use crate::allocations;
use kafka_coordination::Monotonic;
use kafka_coordination::kraft::inside::OBSERVERS_MAX;
use kafka_coordination::kraft::voter_changes::{Election, Leader};
use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};

const NOW: Monotonic = Monotonic::from_millis(1_000);

fn replica_key(id: i32) -> ReplicaKey {
    ReplicaKey::from_wire(id, 7)
}

fn voters(count: i32) -> VoterSet {
    let voter = |id| VoterNode {
        key: replica_key(id),
        endpoints: Endpoints::new([Endpoint::new("CONTROLLER", "localhost", 9_093)]),
        supported_versions: SupportedVersions::ALL,
    };
    (0..count).map(voter).collect()
}

/// Returns a leader that has committed a record, and its voter set of `count` voters.
fn leader(count: i32) -> (Leader, VoterSet) {
    let voters = voters(count);
    let election = Election {
        local: voters.get(0).unwrap().clone(),
        epoch: 1,
        epoch_start_offset: 0,
        voters: voters.clone(),
        kraft_version: KRaftVersion::V1,
        granting_voters: Vec::new(),
        fetch_timeout_ms: 2_000,
    };
    let mut leader = Leader::new(election, NOW).unwrap();
    replicate_record(&mut leader, &voters, 1);
    assert_eq!(leader.high_watermark(), Some(1));
    (leader, voters)
}

/// Appends and flushes a record, which all voters and ten observers then fetch.
fn replicate_record(leader: &mut Leader, voters: &VoterSet, end_offset: i64) {
    leader.appended(end_offset, voters).unwrap();
    leader.flushed(end_offset).unwrap();
    let count = i32::try_from(voters.len()).unwrap();
    for id in (1..count).chain(1_000..1_010) {
        leader.fetched(replica_key(id), end_offset, NOW).unwrap();
    }
}

#[test]
fn a_commit_allocates_nothing() {
    for count in [1, 3, 5, 9, 21] {
        let (mut leader, voters) = leader(count);
        let allocation_count = allocations(|| {
            for end_offset in 2..200 {
                replicate_record(&mut leader, &voters, end_offset);
                assert_eq!(leader.high_watermark(), Some(end_offset));
                let remaining = leader.check_quorum_remaining_ms(NOW);
                assert!(remaining >= 3_000 && leader.begin_quorum_remaining_ms(NOW) == 0);
            }
        });
        assert_eq!(allocation_count, 0, "{count} voters");
    }
}

/// More observers fetch, one after another, than the leader tracks. No observer evicts another,
/// because the evicted observer would have to be re-inserted at its next fetch.
#[test]
fn repeated_fetches_of_observers_allocate_nothing() {
    let (mut leader, _) = leader(3);
    let mut now = NOW;
    let mut fetch_from_all_observers = || {
        for id in (10..).take(OBSERVERS_MAX + 1_000) {
            now = now.saturating_add(1);
            leader.fetched(replica_key(id), 1, now).unwrap();
        }
    };
    fetch_from_all_observers();
    assert_eq!(allocations(|| (0..3).for_each(|_| fetch_from_all_observers())), 0);
    assert_eq!(leader.observer_states().len(), OBSERVERS_MAX);
}
