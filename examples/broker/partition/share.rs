//! Reads for share groups.

use super::Partition;
use bytes::Bytes;
use kafka_coordination::wire::dispatch::{DeadLetters, ShareRead};

impl Partition {
    /// Serves one step of a share fetch.
    pub(crate) fn share_read(&self, read: &mut ShareRead) {
        let mut log = self.log();
        if let Some(it) = self.replicas.inspect(|it| read.start_replicated(it, &mut log.state)) {
            read.complete(&log.state, log.read(it.offsets, it.max_bytes, it.min_one_batch).chunks);
        }
    }

    /// The batches from which dead letters copy their records, if they can be read.
    pub(crate) fn dead_letter_source(&self, letters: &DeadLetters) -> Option<Bytes> {
        let log = self.log();
        let it = letters.source_read(&log.state)?;
        Some(log.read(it.offsets, it.max_bytes, it.min_one_batch).chunks.concat().into())
    }
}
