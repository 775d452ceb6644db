//! A leader that adds a voter, and rejects a second change until the first is committed.
//!
//! Copy [`Node`]. The numbers are the steps of `docs/modules/kraft.md`, which also has elections,
//! snapshots and timeouts.
//!
//! `cargo run -p kafka-coordination-tour --bin kraft`

use core::error::Error;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord};
use kafka_coordination::kraft::message::{Acknowledge, AddVoter, RemoveVoter};
use kafka_coordination::kraft::voter_changes::{
    ChangeConfig, ChangeEffect, ChangeError, ProbeOutcome, VoterChanges,
};
use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use kafka_coordination::{Monotonic, RequestId};

/// The responses that are ready to be sent.
type Responses = Vec<(RequestId, Result<(), ChangeError>)>;

const NOW: Monotonic = Monotonic::from_millis(0);

/// A node of your Raft while it leads.
struct Node {
    log: ControlLog,
    changes: VoterChanges,
}

impl Node {
    /// Step 7. Call this after each call of `changes`.
    fn execute_effects(&mut self, now: Monotonic) -> Result<Responses, Box<dyn Error>> {
        let Self { log, changes } = self;
        let mut responses = Responses::new();
        while let Some(effect) = changes.poll_effect(log)? {
            match effect {
                ChangeEffect::Append { records } => {
                    // Write the batch to your log here. Call `flushed` only once it is durable.
                    log.on_control_batch(log.next_offset(), &records)?;
                    changes.flushed(log.next_offset(), log)?;
                }
                ChangeEffect::Probe { id, .. } => {
                    // Send `ApiVersions` here. Call `probed` once it has a response or has failed.
                    let outcome = ProbeOutcome::Supports(Some(SupportedVersions::ALL));
                    _ = changes.probed(id, outcome, log, now)?;
                }
                ChangeEffect::Answer { request, result, .. } => responses.push((request, result)),
                // Step 8. Your Raft steps down here. The node may still be a voter.
                ChangeEffect::Resign => println!("the leader resigns"),
            }
        }
        Ok(responses)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    // Step 1. The first voters are in a snapshot at offset 0.
    let mut log = ControlLog::new(VoterSet::empty());
    let voters = ControlRecord::Voters(VoterSet::new([1, 2, 3].map(voter)));
    log.load_snapshot(0, [ControlRecord::KRaftVersion(KRaftVersion::V1), voters])?;

    // Step 5. The nodes 1 and 2 have elected node 1 in epoch 1.
    let config = ChangeConfig::new("cluster", "CONTROLLER".into());
    let changes = VoterChanges::new(config, voter(1), 1, vec![1, 2], &log, NOW)?;
    let node = &mut Node { log, changes };
    show(node, "node 1 is elected")?;
    catch_up(node, 2)?;
    catch_up(node, 4)?;

    let VoterNode { key, endpoints, .. } = voter(4);
    let acknowledge = Acknowledge::Committed;
    let add = AddVoter { cluster_id: None, voter: key, endpoints, acknowledge };
    node.changes.add_voter(RequestId(1), &add, &node.log, NOW)?;
    assert_eq!(show(node, "request 1 adds node 4")?, []);

    let remove = RemoveVoter { cluster_id: None, voter: voter(3).key };
    node.changes.remove_voter(RequestId(2), &remove, &node.log, NOW)?;
    let rejected = (RequestId(2), Err(ChangeError::ChangePending));
    assert_eq!(show(node, "request 2 would remove node 3")?, [rejected]);

    // The new voters are already in effect, so their commit needs three of four nodes.
    assert_eq!(catch_up(node, 2)?, []);
    assert_eq!(catch_up(node, 4)?, [(RequestId(1), Ok(()))]);
    Ok(())
}

/// Each disk of a real node has a random directory id.
fn voter(id: i32) -> VoterNode {
    VoterNode {
        key: ReplicaKey::from_wire(id, 7),
        endpoints: Endpoints::new([Endpoint::new("CONTROLLER", format!("node{id}"), 9093)]),
        supported_versions: SupportedVersions::ALL,
    }
}

/// Step 6. Another node has stored the leader's whole log.
fn catch_up(node: &mut Node, id: i32) -> Result<Responses, Box<dyn Error>> {
    node.changes.fetched(voter(id).key, node.log.next_offset(), &node.log, NOW)?;
    show(node, &format!("node {id} has caught up"))
}

fn show(node: &mut Node, event: &str) -> Result<Responses, Box<dyn Error>> {
    let responses = node.execute_effects(NOW)?;
    println!("{event:<32} voters {:?}", node.log.voters().ids().collect::<Vec<_>>());
    for (RequestId(request), result) in &responses {
        match result {
            Ok(()) => println!("  request {request} succeeds"),
            Err(error) => println!("  request {request} fails: {error}"),
        }
    }
    Ok(responses)
}
