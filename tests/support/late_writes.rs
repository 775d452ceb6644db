//! Late and repeated append results for the simulations of group coordinators.

use kafka_coordination::group::{GroupWrite, GroupWriteId};

/// Every write of a partition's coordinators, past and present.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteHistory(Vec<GroupWrite>);

impl WriteHistory {
    /// Adds the write that is now in flight.
    pub(crate) fn push(&mut self, write: &GroupWrite) {
        // The result of an equal write is also a result of this write.
        self.0.retain(|earlier| earlier != write);
        self.0.push(write.clone());
    }

    /// The ids of the writes before the one in flight. The coordinator must ignore their results.
    pub(crate) fn earlier_ids(&self) -> Vec<GroupWriteId> {
        self.0.iter().rev().skip(1).map(GroupWrite::id).collect()
    }
}
