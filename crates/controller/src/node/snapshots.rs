//! When to take a snapshot, and when to delete the log before it.

use super::{Failure, Node};
use kafka_coordination::Clock;
use kafka_coordination::kraft::log::OffsetAndEpoch;

impl Node {
    /// Takes a snapshot once there are enough records after the last one. The log is kept from the
    /// previous snapshot on, so that a follower that is slightly behind need not fetch a snapshot.
    pub(super) fn maybe_snapshot(&mut self) -> Result<(), Failure> {
        let offset = self.state_machine.next_offset();
        let ids = self.disk.snapshots.ids();
        let last_snapshot = ids.last().copied().unwrap_or(OffsetAndEpoch::BOOTSTRAP);
        let next_snapshot_offset =
            last_snapshot.offset.saturating_add_unsigned(self.records_per_snapshot);
        if self.records_per_snapshot == 0 || offset < next_snapshot_offset {
            return Ok(());
        }
        let Some(batch) = self.disk.log.batch_before(offset) else { return Ok(()) };
        let (epoch, timestamp) = (batch.epoch, batch.timestamp);
        let id = OffsetAndEpoch::new(offset, epoch);
        if !self.replica.may_make_snapshot(id) {
            return Ok(());
        }
        let header = self.replica.control_log().snapshot_header(offset, timestamp)?;
        let bytes = self.state_machine.snapshot(&header, epoch, self.clock.timestamp())?;
        self.disk.snapshots.write(id, &bytes)?;
        self.replica.snapshot_made(id);
        if last_snapshot != OffsetAndEpoch::BOOTSTRAP && self.replica.delete_before(last_snapshot) {
            self.disk.delete_before(last_snapshot)?;
        }
        Ok(())
    }
}
