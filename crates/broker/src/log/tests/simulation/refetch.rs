//! The requests of a follower that copies its leader's log.

use super::node::CopyInProgress;
use super::world::World;
use kafka_coordination::wire::partition::{REPLICA_FETCH_VERSIONS, fetched_partitions};

impl World {
    /// Begins a copy if the log needs one, and sends its next request.
    pub(super) fn refetch(&mut self, id: usize, index: usize) {
        if self.nodes.iter().any(|it| it.broker.is_none() || it.is_ending()) {
            return;
        }
        let Some(topic) = &mut self.topics[index] else { return };
        let running = self.nodes[id].copies[index].take();
        let (node, leader) = (&self.nodes[id], &self.nodes[1 - id]);
        let generation = leader.partition(index).unwrap().log().local.segments.generation;
        let begin = || {
            let partition = node.partition(index)?;
            let copy = node.expect_ok(node.run(|| partition.begin_refetch()))??;
            Some(CopyInProgress { partition, copy, leader_generation: generation })
        };
        let Some(running) = running.or_else(begin) else { return };
        let CopyInProgress { partition, copy, leader_generation } = running;
        let request = copy.refetch.request();
        let response = request.map(|it| leader.call(*REPLICA_FETCH_VERSIONS.end(), &it));
        let records = response.iter().flat_map(fetched_partitions).next().map(|it| it.1);
        match node.run(|| partition.continue_refetch(copy, Ok(records))) {
            Ok(Some(copy)) => {
                let running = CopyInProgress { partition, copy, leader_generation };
                self.nodes[id].copies[index] = Some(running);
            }
            Ok(None) => {
                // As the docs state, a tombstone or a marker may expire during the copy.
                topic.is_inconsistent |= generation != leader_generation;
                let source = topic.replicas[1 - id].current.history.clone();
                topic.replicas[id].refetched(source);
                self.trace(|_| "  The log is replaced with its copy".to_owned());
            }
            // Its message may have a path, which differs between runs.
            Err(error) => self.trace(|_| format!("  The copy has failed: {}", error.kind())),
        }
    }
}
