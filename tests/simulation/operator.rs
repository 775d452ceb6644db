//! How an operator repairs a cluster that makes no progress, following "When a quorum commits" in
//! `crates/quorum/docs/operations.md`.

use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::node::directory_id;
use crate::stuck::StuckReason;
use kafka_coordination::kraft::voters::VoterSet;

impl Cluster {
    pub(crate) fn repair(&mut self, stuck: StuckReason) -> Result<(), String> {
        match stuck {
            StuckReason::RemovedVoterIsAhead(removed) => self.copy_log(removed),
            StuckReason::AheadOfLeaderEpoch(nodes) => self.replace_disks(&nodes),
            StuckReason::PreVotesRejected(nodes) => {
                nodes.into_iter().try_for_each(|node| self.crash(node))
            }
        }
    }

    /// Copies the log of the removed node to one of the remaining voters.
    fn copy_log(&mut self, removed: usize) -> Result<(), String> {
        let source_disk = self.nodes[removed].disk.clone();
        let control_log = source_disk.control_log(None);
        let voter = self.nodes.iter().find(|node| control_log.voters().is_voter(&node.key()));
        let voter = voter.ok_or_else(|| format!("node {removed} has left no voter"))?.index;
        self.crash(voter)?;
        self.nodes[voter].disk.copy_log(&source_disk);
        self.trace_event(|_| format!("disk    node {voter} has the log of node {removed}"));
        Ok(())
    }

    /// Crashes these nodes, and gives them empty disks to restart with.
    fn replace_disks(&mut self, nodes: &[usize]) -> Result<(), String> {
        for &index in nodes {
            self.crash(index)?;
            let node = &mut self.nodes[index];
            node.config.quorum.local_directory_id = directory_id(index, 2);
            node.disk = Disk::new(node.key(), VoterSet::empty());
            self.trace_event(|_| format!("disk    node {index} gets an empty disk"));
        }
        Ok(())
    }
}
