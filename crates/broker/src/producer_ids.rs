//! Producer ids, each assigned once. They come from the controller, in blocks.

use crate::metadata::Journal;
use crate::peers::Controller;
use crate::sync::lock;
use kafka_coordination::producer::{self, ProducerIdBlock};
use kafka_coordination::{Clock, ErrorCode, Monotonic, SystemClock};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The ids that this broker assigns. Kafka: `ProducerIdManager`.
#[derive(Debug)]
pub(crate) struct ProducerIds {
    ids: Mutex<producer::ProducerIds>,
    /// Allocates the blocks in single-node mode, where there is no controller to ask.
    journal: Option<Arc<Journal>>,
    /// Notified when a broker in a cluster needs the next block.
    block_needed: Notify,
    clock: SystemClock,
}

impl ProducerIds {
    pub(crate) fn new(journal: Option<Arc<Journal>>, clock: SystemClock) -> Self {
        Self { ids: Mutex::default(), journal, block_needed: Notify::new(), clock }
    }

    /// Returns an unused producer id, or `COORDINATOR_LOAD_IN_PROGRESS` while there is no block.
    pub(crate) fn next(&self) -> Result<i64, ErrorCode> {
        let (mut ids, now) = (lock(&self.ids), self.clock.monotonic());
        let id = ids.take(now);
        match (ids.poll_request(), &self.journal) {
            (false, _) => id,
            (true, None) => {
                self.block_needed.notify_one();
                id
            }
            (true, Some(journal)) => {
                report_allocation(&mut ids, journal.allocate_producer_ids(), now);
                id.or_else(|_| ids.take(now))
            }
        }
    }

    /// Sends `AllocateProducerIds` requests on demand, forever.
    pub(crate) async fn request_blocks(
        &self,
        controller: &Controller,
        broker_id_and_epoch: (i32, i64),
    ) {
        // Prefetch a block, so that the first producer need not retry.
        let _no_block_yet = self.next();
        loop {
            self.block_needed.notified().await;
            self.handle_allocation_response(
                controller.allocate_producer_ids(broker_id_and_epoch).await.ok(),
            );
        }
    }

    /// Handles the controller's response.
    pub(crate) fn handle_allocation_response(&self, block: Option<ProducerIdBlock>) {
        report_allocation(&mut lock(&self.ids), block, self.clock.monotonic());
    }
}

fn report_allocation(
    ids: &mut producer::ProducerIds,
    block: Option<ProducerIdBlock>,
    now: Monotonic,
) {
    match block {
        Some(block) => ids.granted(block, now),
        None => ids.refused(now),
    }
}
