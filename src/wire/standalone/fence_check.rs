//! The periodic search for a successor's fence, which a broker without writes would never meet.

use super::format::{Kind, Object, WriteHeader};
use super::storage::{Purpose, StorageRequest, StorageResponse};
use super::{Broker, BrokerError};
use crate::events::warn;
use crate::time::Monotonic;

#[derive(Debug, Default)]
pub(super) struct FenceCheck {
    /// The start of the last check, or the first poll after the load.
    last_start: Option<Monotonic>,
    reads_in_flight: usize,
}

impl Broker {
    pub(super) fn fence_check_deadline(&self) -> Option<Monotonic> {
        let interval_ms = self.config.fence_check_interval_ms?;
        let last_start =
            self.fence_check.last_start.filter(|_| self.fence_check.reads_in_flight == 0)?;
        Some(last_start.saturating_add(interval_ms))
    }

    /// A successor puts its fence in the place of the first write that is missing. That is the next one, or
    /// one that is in flight, and may hang.
    pub(super) fn start_fence_check(&mut self) {
        self.fence_check.last_start.get_or_insert(self.now);
        if self.fence_check_deadline().is_none_or(|at| at > self.now) {
            return;
        }
        self.fence_check.last_start = Some(self.now);
        for number in self.logs.next_write..=self.journal.next_write {
            let write = Object(Kind::Write, number);
            self.storage.submit(StorageRequest::read(write), Purpose::FenceCheck(write));
            self.fence_check.reads_in_flight += 1;
        }
    }

    pub(super) fn end_fence_check(
        &mut self,
        write: Object,
        response: &StorageResponse,
    ) -> Result<(), BrokerError> {
        self.fence_check.reads_in_flight -= 1;
        match response {
            StorageResponse::Bytes(bytes) if is_of_successor(write, bytes, self.logs.epoch) => {
                return Err(BrokerError::Fenced);
            }
            StorageResponse::Failed if self.limits.is_due("fence check", self.now) => {
                warn!("the storage cannot be read, so the broker would not notice a takeover");
            }
            _ => {}
        }
        Ok(())
    }
}

/// The object may also be the broker's own write. If it is damaged, the broker's write of that name decides.
fn is_of_successor(write: Object, bytes: &[u8], epoch: i32) -> bool {
    WriteHeader::open(write, bytes)
        .map_or_else(|damage| damage.is_newer, |header| header.is_some_and(|it| it.epoch > epoch))
}
