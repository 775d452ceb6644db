//! Reads for share groups.

use super::Partition;
use crate::log::{DiskPermit, Positions};
use crate::sync::try_lock;
use bytes::Bytes;
use kafka_coordination::wire::dispatch::{DeadLetters, ShareRead};

impl Partition {
    /// Serves one step of a share fetch, unless the permit is denied.
    pub(crate) fn share_read(
        &self,
        read: &mut ShareRead,
        positions: &mut Positions,
        permit: &mut DiskPermit<'_>,
    ) {
        let wait = || permit.try_acquire_for(read.record_bytes()).then(|| self.log());
        let Some(mut log) = try_lock(&self.log).or_else(wait) else { return };
        let batches = self.replicas.inspect(|it| read.start_replicated(it, &mut log.state));
        let batches = batches.filter(|it| {
            read.needs_batches(|| positions.available(self.id, &log, it.offsets.clone()).total)
        });
        match batches.and_then(|batches| self.read_batches(log, batches, || permit.try_acquire())) {
            Some((log, Ok(batches))) => read.complete(&log.state, [batches]),
            Some((_, Err(error))) => read.fail(error),
            None => {}
        }
    }

    /// The batches from which dead letters copy their records, if they can be read.
    pub(crate) fn dead_letter_source(&self, letters: &DeadLetters) -> Option<Bytes> {
        let log = self.log();
        let batches = letters.source_read(&log.state)?;
        // Dead letters have permits of their own.
        self.read_batches(log, batches, || true)?.1.ok()
    }
}
