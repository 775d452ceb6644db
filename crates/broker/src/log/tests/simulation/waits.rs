//! The responses that wait for a shared fsync of a single node, and what they promise.

use super::node::poll_once;
use super::world::World;
use kafka_coordination::ErrorCode;
use std::fmt;
use std::ops::Range;
use std::pin::Pin;

/// The base offset of a batch, or the error code.
pub(super) type Response = Pin<Box<dyn Future<Output = Result<i64, i16>>>>;

/// A batch that is in the log, and has no response yet.
pub(super) struct Wait {
    pub(super) offsets: Range<i64>,
    pub(super) response: Response,
}

impl fmt::Debug for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.offsets.fmt(f)
    }
}

impl World {
    /// Takes the responses that are ready. No power failure may take what they have acknowledged.
    fn receive_responses(&mut self) {
        let may_fail = !self.nodes[0].is_sound() || self.nodes[0].has_failed_disk();
        for topic in self.topics.iter_mut().flatten() {
            let replica = &mut topic.replicas[0];
            replica.waits.retain_mut(|Wait { offsets, response }| {
                match poll_once(response) {
                    None => return true,
                    Some(Ok(offset)) => {
                        assert!(offset == offsets.start, "8, a wrong offset: {offset}");
                        replica.flushed = replica.flushed.max(offsets.end);
                    }
                    Some(Err(code)) => {
                        assert!(may_fail, "11, an error without a fault: {code}");
                        let is_open = code == ErrorCode::RequestTimedOut.code();
                        assert!(is_open, "15, a batch that may be stored is refused: {code}");
                    }
                }
                false
            });
        }
    }

    pub(super) fn check_waits_of_shutdown(&mut self) {
        self.receive_responses();
        for replica in self.topics.iter_mut().flatten().map(|it| &mut it.replicas[0]) {
            assert!(replica.waits.is_empty(), "15, a shutdown leaves a wait");
            // It has cut the batches whose fsync has failed.
            if self.nodes[0].has_failed_disk() {
                replica.written = replica.flushed;
            }
        }
    }

    /// Follows the logs of a single node that syncs its appends.
    pub(super) fn check_waits(&mut self) {
        self.receive_responses();
        for (index, topic) in self.topics.iter_mut().enumerate() {
            let Some((topic, partition)) = topic.as_mut().zip(self.nodes[0].partition(index))
            else {
                continue;
            };
            let (replica, high_watermark) =
                (&mut topic.replicas[0], partition.with_log(|it| it.high_watermark()));
            let log = partition.log();
            assert!(log.needs_sync() || replica.waits.is_empty(), "15, a wait does not end");
            // A consumer may have read these.
            replica.flushed = replica.flushed.max(high_watermark);
            if log.awaited().is_some() && !log.needs_sync() {
                replica.written = replica.written.min(high_watermark);
            }
            replica.written = replica.written.max(replica.flushed);
        }
    }
}
