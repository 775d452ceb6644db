//! A replica warns of damage to its quorum only if the run has injected a fault that explains it.

use crate::cluster::Cluster;
use crate::lasting_faults::{FaultKind, NodeFault};
use crate::node::{FIRST_PORT, key};
use crate::transitions;

impl Cluster {
    /// Checks the warnings of the node's last input. If that was a fetch from offset 0, `sender` has sent it.
    pub(crate) fn check_damage(&self, index: usize, sender: Option<usize>) -> Result<(), String> {
        let has_new_disk = |index: usize| self.nodes[index].key() != key(index);
        let is_explained = |warning: &String| {
            if warning.contains("fetches from offset 0") {
                // Either the sender has lost its records, or its later fetches have overtaken this one.
                sender.is_some_and(|it| has_new_disk(it) || self.nodes[it].disk.end_offset() > 0)
            } else if warning.contains("does not respond at its new address") {
                let has_moved = |peer: &usize| self.nodes[*peer].port() != FIRST_PORT;
                (0..self.nodes.len())
                    .filter(has_moved)
                    .any(|it| self.is_faulty(it) || self.is_faulty(index))
            } else if warning.contains("keeps rejecting") {
                warning.contains("UpdateRaftVoter") && self.cannot_update()
            } else {
                warning.contains("still no voter")
                    && (has_new_disk(index) || self.cannot_join(index))
            }
        };
        // An injected bug is to be found by the invariants that it violates.
        match transitions::take_damage().iter().find(|it| self.bug.is_none() && !is_explained(it)) {
            Some(warning) => Err(format!("node {index} warns without a cause: {warning}")),
            None => Ok(()),
        }
    }

    /// Whether a lasting fault of this node, or of the leader, can make its auto-join fail.
    fn cannot_join(&self, index: usize) -> bool {
        let Some(lasting) = self.lasting.as_ref().filter(|_| self.scenario_config.auto_join) else {
            return false;
        };
        lasting.kind == FaultKind::RemovedVoters
            || self.is_faulty(index)
            || self.leader().is_some_and(|leader| self.is_faulty(leader))
    }

    /// Whether a node with a lasting fault runs. As the leader it may commit no voter change, and
    /// otherwise its own change may always be in progress.
    fn cannot_update(&self) -> bool {
        (0..self.nodes.len()).any(|it| self.is_faulty(it) && self.fault_of(it) != NodeFault::Down)
    }

    /// Whether this node or one of its links has a lasting fault.
    fn is_faulty(&self, index: usize) -> bool {
        let Some(lasting) = &self.lasting else { return false };
        self.fault_of(index) != NodeFault::None
            || (0..self.nodes.len())
                .any(|peer| !lasting.connects(index, peer) && !lasting.core.contains(&index))
    }
}
