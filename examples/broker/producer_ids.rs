//! Producer ids, each assigned once. They come from the controller, in blocks.

use crate::broker::{Broker, lock};
use crate::metadata::MetadataSource;
use crate::peers::Controller;
use kafka_coordination::producer::{self, ProducerIdBlock};
use kafka_coordination::{ErrorCode, Monotonic};
use std::sync::Mutex;
use tokio::sync::Notify;

/// The ids that this broker assigns.
#[derive(Debug, Default)]
pub(crate) struct ProducerIds {
    ids: Mutex<producer::ProducerIds>,
    /// Notified when a member of a cluster needs the next block.
    is_needed: Notify,
}

impl ProducerIds {
    /// An id that no producer has had, or `COORDINATOR_LOAD_IN_PROGRESS` while there is no block.
    pub(crate) fn next(&self, source: &MetadataSource, now: Monotonic) -> Result<i64, ErrorCode> {
        let mut ids = lock(&self.ids);
        let id = ids.take(now);
        match (ids.poll_request(), source) {
            (false, _) => id,
            (true, MetadataSource::Quorum(_)) => {
                self.is_needed.notify_one();
                id
            }
            (true, MetadataSource::Local(local)) => {
                report(&mut ids, local.allocate_producer_ids(), now);
                id.or_else(|_| ids.take(now))
            }
        }
    }

    /// Requests blocks for the broker with this id and epoch, forever.
    pub(crate) async fn request_blocks(
        &self,
        broker: &Broker,
        controller: &Controller,
        sender: (i32, i64),
    ) {
        // So that the first producer need not retry.
        let _no_block_yet = broker.new_producer_id();
        loop {
            self.is_needed.notified().await;
            let block = controller.allocate_producer_ids(sender).await;
            self.allocated(block.ok(), broker.now());
        }
    }

    /// Takes the controller's response.
    pub(crate) fn allocated(&self, block: Option<ProducerIdBlock>, now: Monotonic) {
        report(&mut lock(&self.ids), block, now);
    }
}

fn report(ids: &mut producer::ProducerIds, block: Option<ProducerIdBlock>, now: Monotonic) {
    match block {
        Some(block) => ids.granted(block, now),
        None => ids.refused(now),
    }
}
