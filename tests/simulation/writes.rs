//! Executes a replica's effects on its disk and on its state machine.

use crate::cluster::Cluster;
use crate::disk::control_records;
use crate::injected_bug::InjectedBug;
use crate::message::SNAPSHOT_SIZE;
use crate::replica_invariants::check_log_matches_disk;
use crate::safety::digest;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{BatchContent, LogBatch};

impl Cluster {
    pub(crate) fn append(&mut self, index: usize, batch: LogBatch) -> Result<(), String> {
        let node = &mut self.nodes[index];
        let (base, last) = (batch.base_offset, batch.last_offset);
        if matches!(batch.content, BatchContent::Records(_)) {
            let is_split = |&(first, end, _): &(i64, i64, _)| {
                first < base && end >= base || first <= last && end > last
            };
            if node.prepared_appends.iter().any(is_split) {
                return Err(format!(
                    "node {index} splits an atomic append: {:?}",
                    node.prepared_appends
                ));
            }
            node.prepared_appends.retain(|(_, end, _)| *end > last);
        }
        let is_control = control_records(&batch).is_some();
        node.disk.append(batch).map_err(|error| format!("node {index}: {error}"))?;
        self.safety.check_log_matching(&self.nodes[index])?;
        if is_control {
            self.check_voter_history(index)?;
        }
        Ok(())
    }

    /// Checks the replica's log index and voter set history against the disk. Skipped while an
    /// append is pending, because the log index is ahead of the disk until then.
    fn check_voter_history(&self, index: usize) -> Result<(), String> {
        let log_may_differ_from_disk =
            self.bug_of(index).is_some_and(InjectedBug::makes_log_differ_from_disk);
        let node = &self.nodes[index];
        let is_ahead = node
            .replica
            .as_ref()
            .is_none_or(|replica| replica.log().end_offset() != node.disk.end_offset());
        if log_may_differ_from_disk || is_ahead { Ok(()) } else { check_log_matches_disk(node) }
    }

    pub(crate) fn truncate(&mut self, index: usize, end_offset: i64) -> Result<(), String> {
        self.complete_flushes(index);
        let bug = self.bug_of(index);
        let (now, node) = (self.now, &mut self.nodes[index]);
        let node_now = node.clock(now);
        let replica = node.replica.as_ref().expect("node is up");
        if end_offset < replica.log().high_watermark() && bug.is_none() {
            return Err(format!("node {index} truncates committed records at {end_offset}"));
        }
        let end_offset = if bug == Some(InjectedBug::SkipsTruncation) {
            end_offset
        } else {
            node.disk.truncate(end_offset)
        };
        let replica = node.replica.as_mut().expect("node is up");
        replica.truncated(end_offset, &mut node.random, node_now);
        self.trace_event(|_| format!("log     node {index} truncated to {end_offset}"));
        self.check_voter_history(index)
    }

    /// Applies the committed batches in `from..to` to the node's state machine.
    pub(crate) fn deliver(&mut self, index: usize, from: i64, to: i64) -> Result<(), String> {
        let (now, node) = (self.now, &mut self.nodes[index]);
        if node.state_machine.next_offset != from {
            return Err(format!(
                "node {index} is at {}, and gets {from}",
                node.state_machine.next_offset
            ));
        }
        let replica = node.replica.as_ref().expect("node is up");
        if to > replica.log().high_watermark() {
            return Err(format!("node {index} delivers {to}, above its high watermark"));
        }
        while node.state_machine.next_offset < to {
            let offset = node.state_machine.next_offset;
            let batch = node.disk.batch_at(offset).filter(|batch| batch.base_offset == offset);
            let batch = batch.ok_or_else(|| format!("node {index} has no batch at {offset}"))?;
            node.state_machine.digest = digest(node.state_machine.digest, batch);
            node.state_machine.next_offset = batch.last_offset + 1;
        }
        let node_now = node.clock(now);
        let replica = node.replica.as_mut().expect("node is up");
        replica.applied(to, &mut node.random, node_now);
        self.safety.check_state_machine(&self.nodes[index])
    }

    /// Loads a snapshot into the state machine. Fails if the state machine was already notified of
    /// its leadership.
    pub(crate) fn load_snapshot(&mut self, index: usize, id: OffsetAndEpoch) -> Result<(), String> {
        let (now, node) = (self.now, &mut self.nodes[index]);
        let replica = node.replica.as_ref().expect("node is up");
        let epoch = replica.epoch();
        if node.state_machine.leader == Some((Some(node.id()), epoch)) {
            return Err(format!("leader {index} loads snapshot {id}"));
        }
        let snapshot = node.disk.snapshots.get(&id);
        let snapshot = snapshot.ok_or_else(|| format!("node {index} has no snapshot {id}"))?;
        node.state_machine.next_offset = id.offset;
        node.state_machine.digest = snapshot.digest;
        let node_now = node.clock(now);
        let replica = node.replica.as_mut().expect("node is up");
        replica.applied(id.offset, &mut node.random, node_now);
        self.safety.check_state_machine(&self.nodes[index])
    }

    pub(crate) fn install_snapshot(
        &mut self,
        index: usize,
        id: OffsetAndEpoch,
    ) -> Result<(), String> {
        self.complete_flushes(index);
        let bug = self.bug_of(index);
        let snapshot = self.safety.snapshot(id).cloned();
        let snapshot = snapshot.ok_or_else(|| format!("no node has taken snapshot {id}"))?;
        let (now, node) = (self.now, &mut self.nodes[index]);
        if node.snapshot_bytes_received != SNAPSHOT_SIZE {
            return Err(format!(
                "node {index} has {} bytes of a snapshot",
                node.snapshot_bytes_received
            ));
        }
        node.snapshot_bytes_received = 0;
        let control = snapshot.control.clone();
        node.disk.snapshots.insert(id, snapshot);
        if bug != Some(InjectedBug::SnapshotKeepsLog) {
            node.disk.truncate_fully_and_start_at(id);
        }
        let node_now = node.clock(now);
        let replica = node.replica.as_mut().expect("node is up");
        replica.snapshot_installed(id, control, &mut node.random, node_now);
        self.trace_event(|_| format!("log     node {index} starts at snapshot {id}"));
        self.check_voter_history(index)
    }
}
