//! The periodic search for a successor's fence, which a broker without writes would never meet.

use super::format::{Kind, Object};
use super::storage::{Purpose, StorageRequest, StorageResponse};
use super::{Broker, BrokerError};
use crate::time::Monotonic;

#[derive(Debug, Default)]
pub(super) struct FenceCheck {
    /// The start of the last check, or the first poll after the load.
    last_start: Option<Monotonic>,
    is_in_flight: bool,
}

impl Broker {
    pub(super) fn fence_check_deadline(&self) -> Option<Monotonic> {
        let interval_ms = self.config.fence_check_interval_ms?;
        let last_start = self.fence_check.last_start.filter(|_| !self.fence_check.is_in_flight)?;
        Some(last_start.saturating_add(interval_ms))
    }

    /// Reads the name of the next write, which is where a successor puts its fence.
    pub(super) fn start_fence_check(&mut self) {
        self.fence_check.last_start.get_or_insert(self.now);
        if self.fence_check_deadline().is_some_and(|at| at <= self.now) {
            self.fence_check = FenceCheck { last_start: Some(self.now), is_in_flight: true };
            let number = self.journal.next_write;
            let request = StorageRequest::read(Object(Kind::Write, number));
            self.storage.submit(request, Purpose::FenceCheck(number));
        }
    }

    pub(super) fn end_fence_check(
        &mut self,
        number: u64,
        response: &StorageResponse,
    ) -> Result<(), BrokerError> {
        self.fence_check.is_in_flight = false;
        // If this broker has begun that write meanwhile, the object may be its own. The write finds out.
        if matches!(response, StorageResponse::Bytes(_)) && number == self.journal.next_write {
            return Err(BrokerError::Fenced);
        }
        Ok(())
    }
}
