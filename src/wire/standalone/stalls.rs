//! The warnings about a host, a storage or a clock that stalls clients without an error.

use super::Broker;
use super::connection::Connection;
use super::limits::SLOW_STORAGE;
use super::requests::Request;
use crate::events::warn;
use crate::time::{Monotonic, Timestamp};

/// After how long a call that the broker waits for is overdue. That is the request timeout of most clients.
const OVERDUE_MS: i64 = 30_000;
/// By how much a poll may be late, and the monotonic clock may be behind its highest reading.
const MAX_DELAY_MS: i64 = 5_000;
/// By how much one clock may gain on the other.
const MAX_DRIFT_MS: u64 = 10_000;

impl Broker {
    /// Takes the clocks of a poll, after it has compared them with those of the last one.
    pub(super) fn set_clocks(&mut self, monotonic: Monotonic, time: Timestamp) {
        let offset_ms = time.as_millis().saturating_sub(monotonic.as_millis());
        let drift_ms = offset_ms.saturating_sub(*self.clock_offset_ms.get_or_insert(offset_ms));
        let behind_ms = self.now.millis_since(monotonic);
        if behind_ms >= MAX_DELAY_MS {
            self.clock_offset_ms = Some(offset_ms);
            // The broker's own time stands still, so the interval goes by the host's.
            if self.limits.is_due("clock behind", monotonic) {
                warn!(
                    behind_ms,
                    host_must = "pass the same clock to each Broker::poll",
                    "the monotonic clock has gone back, and no timeout ends until it has caught up"
                );
            }
        } else if drift_ms.unsigned_abs() >= MAX_DRIFT_MS && self.limits.is_due("drift", monotonic)
        {
            self.clock_offset_ms = Some(offset_ms);
            warn!(
                wall_clock_gain_ms = drift_ms,
                "the two clocks have drifted apart. Pass the same clock to each Broker::poll, and keep \
                 the wall clock right: retention and the expiration of offsets and producers go by it"
            );
        }
        if monotonic.millis_since(self.now) >= MAX_DELAY_MS {
            self.warn_of_late_poll(monotonic);
        }
        self.now = self.now.max(monotonic);
        self.time = time;
    }

    fn warn_of_late_poll(&mut self, now: Monotonic) {
        let late_ms = self.work_deadline().map_or(0, |at| now.millis_since(at.max(self.now)));
        // A host that blocks on its storage is late whenever that is slow.
        let interval = if self.storage.has_responses() { SLOW_STORAGE } else { "late poll" };
        if late_ms >= MAX_DELAY_MS && self.limits.is_due(interval, now) {
            warn!(
                late_ms,
                "a poll is late, which delays fetches, joins and writes. Unless the process was paused, \
                 call Broker::poll at Broker::next_deadline, also while the storage is slow"
            );
        }
    }

    /// When the oldest request to the storage causes its next warning.
    pub(super) fn slow_storage_deadline(&self) -> Option<Monotonic> {
        let (since, _) = self.storage.oldest_in_flight()?;
        Some(since.saturating_add(OVERDUE_MS).max(self.limits.next_due(SLOW_STORAGE)))
    }

    pub(super) fn warn_of_slow_storage(&mut self) {
        let Some((since, name)) = self.storage.oldest_in_flight() else { return };
        let age_ms = self.now.millis_since(since);
        if age_ms >= OVERDUE_MS && self.limits.is_due(SLOW_STORAGE, self.now) {
            warn!(
                name,
                age_ms,
                "a request to the storage has no response, and clients may wait for it. Call \
                 Broker::complete for each request, after a timeout with StorageResponse::Failed"
            );
        }
    }

    /// Warns if a request has waited too long for a call of the host. Otherwise returns when it will have.
    pub(super) fn watch_connection(&mut self, connection: &Connection) -> Option<Monotonic> {
        let request_since = connection.current.as_ref().and_then(Request::passed_to_host);
        let since = request_since.or_else(|| connection.blocking_response_time())?;
        let age_ms = self.now.millis_since(since);
        if age_ms < OVERDUE_MS {
            return Some(since.saturating_add(OVERDUE_MS));
        }
        let client = connection.client.address;
        let connection = connection.id.0;
        if request_since.is_some() && self.limits.is_due("respond", self.now) {
            warn!(
                connection,
                %client,
                age_ms,
                "a request waits for the host. Call Broker::respond for each Output::Request"
            );
        } else if request_since.is_none() && self.limits.is_due("sent", self.now) {
            warn!(
                connection,
                %client,
                age_ms,
                "a request waits until an earlier response is sent. Unless the client has stopped \
                 reading, call Broker::sent for each Output::Send"
            );
        }
        None
    }
}
