//! Symmetry reduction: states that differ only by a permutation of the replica ids have the same
//! canonical encoding.

use crate::fixtures::REPLICAS;
use crate::model::Quorum;
use crate::replica::{LogRecord, Replica};
use kafka_coordination::kraft::voter_changes::PendingChange;
use std::sync::LazyLock;

type Bytes = Vec<u8>;

/// The permutations of `0..n`, for each `n`.
static PERMUTATIONS: LazyLock<Vec<Vec<Vec<usize>>>> =
    LazyLock::new(|| (0..=REPLICAS).map(permutations).collect());

/// The smallest encoding of a state over all permutations that sort the replicas by `signature`.
/// The initial voters and the initial observers are permuted separately.
pub(crate) fn canonical_encoding(state: &Quorum) -> Bytes {
    let voters = state.committed[0].voters.unwrap().count_ones() as usize;
    let replicas = state.replicas.iter().enumerate();
    let signatures: Vec<_> = replicas.map(|(id, replica)| signature(id, replica)).collect();
    let (of_voters, of_observers) = signatures.split_at(voters);
    let mut permutation = Vec::with_capacity(REPLICAS);
    let mut smallest = None;
    for voter_order in sorting_permutations(of_voters) {
        for observer_order in sorting_permutations(of_observers) {
            permutation.clear();
            permutation.extend(voter_order);
            permutation.extend(observer_order.iter().map(|id| voters + id));
            let encoding = encode(state, &permutation);
            if smallest.as_ref().is_none_or(|smallest| encoding < *smallest) {
                smallest = Some(encoding);
            }
        }
    }
    smallest.unwrap()
}

/// The permutations that sort these signatures.
fn sorting_permutations(signatures: &[Bytes]) -> impl Iterator<Item = &'static Vec<usize>> {
    let permutations = PERMUTATIONS[signatures.len()].iter();
    permutations
        .filter(|order| order.is_sorted_by(|&one, &next| signatures[one] <= signatures[next]))
}

fn permutations(count: usize) -> Vec<Vec<usize>> {
    let mut found = vec![Vec::new()];
    for next in 0..count {
        let insert = |order: &Vec<usize>| {
            let insert = |index| {
                let mut order = order.clone();
                order.insert(index, next);
                order
            };
            (0..=next).map(insert).collect::<Vec<_>>()
        };
        found = found.iter().flat_map(insert).collect();
    }
    found
}

/// Encodes the part of a replica's state that is independent of all replica ids.
fn signature(id: usize, replica: &Replica) -> Bytes {
    let mut out = vec![replica.epoch, u8::from(replica.leader_state.is_some())];
    for entry in &replica.log {
        let voters = entry.voters.map_or(0, |bits| {
            0x80 | (bits >> id & 1) << 3 | u8::try_from(bits.count_ones()).unwrap()
        });
        out.extend([entry.epoch, voters]);
    }
    out
}

/// Encodes the state with the replicas renumbered: `permutation[0]` becomes replica 0, and so on.
fn encode(state: &Quorum, permutation: &[usize]) -> Bytes {
    let mut new_ids = [0; REPLICAS];
    for (new_id, &id) in permutation.iter().enumerate() {
        new_ids[id] = new_id;
    }
    let mut out = Vec::with_capacity(128);
    out.extend([state.voter_changes, u8::from(state.has_lost_commit)]);
    encode_log(&state.committed, &new_ids, &mut out);
    for &id in permutation {
        encode_replica(&state.replicas[id], permutation, &new_ids, &mut out);
    }
    out
}

fn encode_replica(
    replica: &Replica,
    permutation: &[usize],
    new_ids: &[usize; REPLICAS],
    out: &mut Bytes,
) {
    out.push(replica.epoch);
    encode_log(&replica.log, new_ids, out);
    let Some(leader_state) = &replica.leader_state else { return out.push(0) };
    let offset = |offset: Option<i64>| offset.map_or(0, |offset| 1 + u8::try_from(offset).unwrap());
    let is_pending = leader_state.changes.pending() == PendingChange::Yes;
    out.extend([1, u8::from(is_pending), offset(leader_state.leader.high_watermark())]);
    out.push(leader_state.queued.map_or(0, |voters| permuted(voters, new_ids)));
    for &id in permutation {
        out.push(offset(replica.replica_end_offset(id)));
    }
}

fn encode_log(log: &[LogRecord], new_ids: &[usize; REPLICAS], out: &mut Bytes) {
    out.push(u8::try_from(log.len()).unwrap());
    for entry in log {
        out.extend([entry.epoch, entry.voters.map_or(0, |voters| permuted(voters, new_ids))]);
    }
}

fn permuted(voters: u8, new_ids: &[usize; REPLICAS]) -> u8 {
    new_ids.iter().enumerate().map(|(id, new_id)| (voters >> id & 1) << new_id).sum()
}
