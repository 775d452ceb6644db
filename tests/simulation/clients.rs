//! The users of the cluster: a client that appends records, an admin client that changes voters,
//! and state machines that take snapshots.

use crate::cluster::Cluster;
use crate::disk::Snapshot;
use crate::event::Event;
use crate::node::PendingRequest;
use crate::scenario_config::VoterSource;
use bytes::Bytes;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::UpgradeMode;
use kafka_coordination::kraft::log::{ControlRecord, OffsetAndEpoch};
use kafka_coordination::kraft::message::{Acknowledge, AddVoter, RemoveVoter};
use kafka_coordination::kraft::voters::{KRaftVersion, ReplicaKey, VoterNode};

/// A voter change request of the admin client.
pub(crate) enum VoterChange {
    Add(usize),
    Remove(ReplicaKey),
}

impl Cluster {
    pub(crate) fn client_append(&mut self) -> Result<(), String> {
        self.events.push(self.now + self.scenario_config.append_interval_ms, Event::Append);
        let leader = self.leader().filter(|index| self.nodes[*index].blocked_at.is_none());
        let Some(index) = leader else { return Ok(()) };
        let count = 1 + self.rng.below(3);
        let values = (0..count).map(|_| {
            self.next_value += 1;
            Bytes::copy_from_slice(&self.next_value.to_be_bytes())
        });
        let values: Vec<_> = values.collect();
        let (now, node) = (self.now, &mut self.nodes[index]);
        let clock = node.clock(now);
        let replica = node.replica.as_mut().expect("is the leader");
        let epoch = replica.epoch();
        let count = i64::try_from(values.len()).expect("a few");
        if let Ok(last) = replica.prepare_append(epoch, values, clock) {
            node.prepared_appends.push((last + 1 - count, last, clock));
            replica.schedule_append(clock).expect("is the leader");
        }
        self.execute_effects(index)
    }

    /// Adds or removes a voter, or upgrades `kraft.version`.
    pub(crate) fn run_admin_client(&mut self) -> Result<(), String> {
        self.events
            .push(self.now + self.scenario_config.voter_change_interval_ms, Event::VoterChange);
        let Some(index) = self.leader().filter(|_| !self.is_healed) else { return Ok(()) };
        let (now, node) = (self.now, &mut self.nodes[index]);
        let clock = node.clock(now);
        let replica = node.replica.as_mut().expect("is the leader");
        let voters = replica.control_log().voters().clone();
        if !replica.kraft_version().is_reconfiguration_supported() {
            if self.scenario_config.voter_source == VoterSource::ConfigurationUntilUpgrade {
                let epoch = replica.epoch();
                // The upgrade is rejected until every voter has sent `UpdateRaftVoter`.
                let level = KRaftVersion::LATEST;
                let upgrade =
                    replica.upgrade_kraft_version(epoch, level, UpgradeMode::Apply, clock);
                self.trace_event(|_| format!("change  at {index} of kraft.version: {upgrade:?}"));
                return self.execute_effects(index);
            }
            return Ok(());
        }
        let target = self.rng.below(self.nodes.len());
        let is_voter = |index: usize| voters.is_voter(&self.nodes[index].key());
        // A voter that has lost its disk can no longer vote or fetch as a voter, so it is removed
        // first.
        let lost_voter = self
            .node_with_lost_disk
            .filter(|index| voters.get(self.nodes[*index].id()).is_some() && !is_voter(*index));
        let change = match lost_voter {
            Some(lost) => {
                voters.get(self.nodes[lost].id()).map(|voter| VoterChange::Remove(voter.key))
            }
            None if self.scenario_config.disk_losses => None,
            None if is_voter(target) => {
                Some(VoterChange::Remove(self.nodes[target].key())).filter(|_| voters.len() > 1)
            }
            None => Some(VoterChange::Add(target)),
        };
        change.map_or(Ok(()), |change| self.send_voter_change(index, &change))
    }

    pub(crate) fn send_voter_change(
        &mut self,
        index: usize,
        change: &VoterChange,
    ) -> Result<(), String> {
        let id = RequestId(self.next_request);
        self.next_request += 1;
        let added = match change {
            VoterChange::Add(other) => self.nodes[*other].config.quorum.local_node(),
            VoterChange::Remove(_) => None,
        };
        let now = self.now;
        let node = &mut self.nodes[index];
        let clock = node.clock(now);
        node.pending_requests
            .insert(id, PendingRequest { sender: None, request: None, received_at: clock });
        let replica = node.replica.as_mut().expect("is the leader");
        let voter = match (change, added) {
            (VoterChange::Remove(voter), _) => {
                let remove = RemoveVoter { cluster_id: None, voter: *voter };
                replica.handle_remove_voter(id, &remove, &mut node.random, clock);
                *voter
            }
            (VoterChange::Add(_), Some(VoterNode { key: voter, endpoints, .. })) => {
                let add = AddVoter {
                    cluster_id: None,
                    voter,
                    endpoints,
                    acknowledge: Acknowledge::Committed,
                };
                replica.handle_add_voter(id, &add, &mut node.random, clock);
                voter
            }
            (VoterChange::Add(_), None) => return Ok(()),
        };
        let action = if matches!(change, VoterChange::Add(_)) { "added" } else { "removed" };
        self.trace_event(|_| format!("change  at {index}: {voter} is to be {action}"));
        self.execute_effects(index)
    }

    /// A random node creates a snapshot of its state machine, and may delete the log before it.
    pub(crate) fn snapshot(&mut self) -> Result<(), String> {
        self.events.push(self.now + self.scenario_config.snapshot_interval_ms, Event::Snapshot);
        let index = self.rng.below(self.nodes.len());
        let deletes = self.rng.chance(700) && self.lasting.is_none();
        self.make_snapshot(index, deletes)
    }

    pub(crate) fn make_snapshot(&mut self, index: usize, deletes: bool) -> Result<(), String> {
        let node = &mut self.nodes[index];
        let (Some(replica), None) = (&mut node.replica, node.blocked_at) else { return Ok(()) };
        let offset = node.state_machine.next_offset;
        let Some(epoch) = node.disk.epoch_of_batch_ending_at(offset) else { return Ok(()) };
        let id = OffsetAndEpoch::new(offset, epoch);
        if !replica.may_make_snapshot(id) {
            return Ok(());
        }
        let control_log = replica.control_log();
        let voters = control_log.voters_at(offset - 1).expect("it is read").cloned();
        let version = control_log.kraft_version_at(offset - 1).expect("it is read");
        let mut records = vec![ControlRecord::KRaftVersion(version)];
        records.extend(voters.map(ControlRecord::Voters));
        let snapshot = Snapshot { control: records, digest: node.state_machine.digest };
        self.safety.record_snapshot(id, &snapshot)?;
        node.disk.snapshots.insert(id, snapshot);
        if !replica.snapshot_made(id) {
            return Err(format!("node {index} allows snapshot {id}, then rejects it"));
        }
        if deletes && replica.delete_before(id) {
            node.disk.delete_before(id);
        }
        self.trace_event(|_| {
            format!("log     node {index} makes snapshot {id}, deletes: {deletes}")
        });
        Ok(())
    }
}
