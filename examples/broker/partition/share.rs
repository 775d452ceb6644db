//! Reads for share groups.

use super::Partition;
use bytes::Bytes;
use kafka_coordination::wire::dispatch::{DeadLetters, ShareRead};

impl Partition {
    /// Serves one step of a share fetch.
    pub(crate) fn share_read(&self, read: &mut ShareRead) {
        let mut log = self.log();
        let batches = self.replicas.inspect(|it| read.start_replicated(it, &mut log.state));
        match batches.map(|batches| self.read_batches(log, batches)) {
            Some((log, Ok(batches))) => read.complete(&log.state, [batches]),
            Some((_, Err(error))) => read.fail(error),
            None => {}
        }
    }

    /// The batches from which dead letters copy their records, if they can be read.
    pub(crate) fn dead_letter_source(&self, letters: &DeadLetters) -> Option<Bytes> {
        let log = self.log();
        let batches = letters.source_read(&log.state)?;
        self.read_batches(log, batches).1.ok()
    }
}
