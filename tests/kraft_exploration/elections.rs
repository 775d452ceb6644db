//! Which votes elect a replica. The crate's own `Replica` decides that, after a restart with the
//! model's log. It has then forgotten what is committed, so it starts an election whenever it may.

use crate::fixtures::{REPLICAS, endpoints, key, listener, voter_set};
use crate::model::ids_in_mask;
use crate::replica::Log;
use kafka_coordination::kraft::log::{ControlRecord, OffsetAndEpoch};
use kafka_coordination::kraft::message::{
    Answer, BatchContent, LogBatch, Node, PartitionAnswer, Request, Response,
};
use kafka_coordination::kraft::voters::{KRaftVersion, VoterSet};
use kafka_coordination::kraft::{
    ElectionState, QuorumConfig, Recovery, Replica, ReplicaConfig, ReplicaEffect, ReplicaRole,
};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A candidate, and the voter sets of its log.
type Candidacy = (usize, Vec<u8>);

thread_local! {
    /// The results of [`electing_sets`].
    static KNOWN: RefCell<BTreeMap<Candidacy, Vec<u8>>> = RefCell::default();
}

/// The minimal sets of other replicas whose votes elect `candidate`, as bit masks.
pub(crate) fn electing_sets(candidate: usize, log: &Log) -> Vec<u8> {
    let voter_sets = log.iter().filter_map(|record| record.voters).collect();
    KNOWN.with_borrow_mut(|known| {
        let sets = known.entry((candidate, voter_sets)).or_insert_with_key(|(_, voter_sets)| {
            let others = (0..1 << REPLICAS).filter(|set| set >> candidate & 1 == 0);
            let electing: Vec<u8> =
                others.filter(|set| is_elected(candidate, voter_sets, *set)).collect();
            let is_minimal =
                |set: &u8| ids_in_mask(*set).all(|id| !electing.contains(&(set ^ 1 << id)));
            electing.iter().copied().filter(is_minimal).collect()
        });
        sets.clone()
    })
}

/// Whether `candidate` becomes leader if only the replicas in `granting` respond to it.
fn is_elected(candidate: usize, voter_sets: &[u8], granting: u8) -> bool {
    let (mut replica, random) = (restart(candidate, voter_sets), &mut SeededRandom::new(1));
    let now = Monotonic::from_millis(10_000);
    // The election starts, and then come the pre-votes and the votes.
    for _ in 0..3 {
        replica.handle_timeout(random, now);
        while let Some(effect) = replica.poll_effect() {
            if let ReplicaEffect::Send { correlation, to, request: Request::Vote(vote) } = effect
                && granting >> to.id & 1 == 1
            {
                let (error, epoch) = (ErrorCode::None, vote.epoch);
                let partition = Some(PartitionAnswer { error, leader_id: None, epoch, body: true });
                let response = Response::Vote(Answer { error, partition, nodes: Vec::new() });
                replica.handle_response(correlation, response, random, now);
            }
        }
    }
    assert_eq!(replica.fatal(), None);
    replica.role() == ReplicaRole::Leader
}

fn restart(id: usize, voter_sets: &[u8]) -> Replica {
    let mut records = voter_sets.iter().map(|voters| ControlRecord::Voters(voter_set(*voters)));
    let mut recovery = Recovery::new(VoterSet::empty());
    let initial = [ControlRecord::KRaftVersion(KRaftVersion::V1), records.next().unwrap()];
    recovery.add_snapshot(OffsetAndEpoch::BOOTSTRAP, initial).unwrap();
    for (offset, record) in (0..).zip(records) {
        let content = BatchContent::Control(vec![record]);
        let batch = LogBatch { base_offset: offset, last_offset: offset, epoch: 1, content };
        recovery.add_batch(&batch).unwrap();
    }
    let (storage, _) = recovery.finish(Some(ElectionState::with_unknown_leader(1, [])));
    let quorum = QuorumConfig::new(Some(key(id).id), key(id).directory_id.unwrap(), endpoints());
    let mut config = ReplicaConfig::new(quorum, "cluster", listener());
    config.bootstrap.push(Node { id: -2, host: "h".into(), port: 1 });
    Replica::start(config, storage, &mut SeededRandom::new(1), Monotonic::from_millis(0)).unwrap()
}
