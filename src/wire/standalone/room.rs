//! The room in the queue of writes, which producers get in the order of their requests' arrival.

use alloc::collections::BTreeSet;
use kafka_protocol::messages::ApiKey;

use super::connection::{Connection, reschedule};
use super::{Broker, ConnectionId};
use crate::codec::{Malformed, Reader};

/// Producers wait while a write has taken this long. Clients give up by time, and a queue that took each
/// of their retries would store them all. A storage that always takes a few seconds stays below it.
const OVERDUE_WRITE_MS: i64 = 5_000;

/// The number of a request among those of all connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Arrival(u64);

#[derive(Debug, Default)]
pub(super) struct Room {
    last_arrival: Arrival,
    /// The last request that had arrived while one waited for room.
    backlog_end: Arrival,
    /// The connections whose next batch waits, each with the arrival of its request.
    waits: BTreeSet<(Arrival, ConnectionId)>,
    /// The array elements of the `Produce` requests that wait for their commit.
    pub(super) committing_elements: usize,
}

impl Room {
    pub(super) const fn next_arrival(&mut self) -> Arrival {
        self.last_arrival.0 += 1;
        self.last_arrival
    }

    /// Keeps a request's place while it waits for its turn at the codec. Only producers that have met no
    /// full queue take turns with each other.
    pub(super) fn keep_place(&mut self, connection: &mut Connection, arrival: Arrival) {
        // The client's next connection must not overtake one that it has left.
        if arrival <= self.backlog_end || connection.is_disconnected {
            self.begin_wait(connection, arrival);
        }
    }

    fn begin_wait(&mut self, connection: &mut Connection, arrival: Arrival) {
        self.backlog_end = self.last_arrival;
        reschedule(&mut self.waits, connection.id, &mut connection.room_wait, Some(arrival));
    }

    pub(super) fn end_wait(&mut self, connection: &mut Connection) {
        reschedule(&mut self.waits, connection.id, &mut connection.room_wait, None);
    }

    pub(super) fn check_invariants<'a, I: Iterator<Item = &'a Connection>>(
        &self,
        connections: impl Fn() -> I,
    ) {
        let waits = || connections().filter_map(|it| Some((it.room_wait?, it.id)));
        assert!(waits().all(|it| self.waits.contains(&it)));
        assert_eq!(waits().count(), self.waits.len());
        let committing = connections().flat_map(|it| &it.committing);
        assert_eq!(self.committing_elements, committing.map(|it| it.elements).sum::<usize>());
    }
}

/// The `acks` of a `Produce` that is not decoded yet.
pub(super) fn acks_of(frame: &[u8]) -> Result<i16, Malformed> {
    let mut fields = Reader::new(frame);
    fields.int16("API key")?;
    let is_flexible = ApiKey::Produce.request_header_version(fields.int16("API version")?) >= 2;
    fields.int32("correlation id")?;
    fields.nullable_string_bytes("client id")?;
    if is_flexible {
        fields.skip_tagged_fields()?;
        fields.compact_bytes("transactional id")?;
    } else {
        fields.nullable_string_bytes("transactional id")?;
    }
    fields.int16("acks")
}

impl Broker {
    /// The limit that keeps any batch from being appended now. Each ends with a stored write.
    fn reached_queue_limit(&self) -> Option<&'static str> {
        if !self.journal.queue.has_room_for_producers() {
            return Some("queued_bytes_max");
        }
        let age_ms = self.journal.oldest_start().map_or(0, |start| self.now.millis_since(start));
        if age_ms >= OVERDUE_WRITE_MS {
            return Some("age of the oldest write");
        }
        let is_full = self.room.committing_elements >= self.config.request_elements_max();
        is_full.then_some("elements of requests")
    }

    /// Returns whether a request may append a batch. Otherwise its connection runs again once it may.
    ///
    /// Deviation: Kafka appends at once, and so stores each retry of a request that has timed out,
    /// unless its producer is idempotent and the retry is detected.
    pub(super) fn await_room(&mut self, connection: &mut Connection, arrival: Arrival) -> bool {
        let limit = self.reached_queue_limit();
        // A client that has reconnected must not overtake the requests of its former connection.
        // That holds only for those that the host has passed on.
        let is_next = self.room.waits.first().is_none_or(|(first, _)| arrival <= *first);
        if limit.is_none() && is_next {
            self.room.end_wait(connection);
            return true;
        }
        if let Some(limit) = limit {
            self.limits.queue_is_full(limit, self.now);
        }
        self.room.begin_wait(connection, arrival);
        // Closing the connection as idle would drop requests whose client may not send them again.
        connection.last_activity = Some(self.now);
        false
    }

    /// Takes the connection that has waited longest, if there is room. One that also waits for its turn at
    /// the codec runs with that turn.
    pub(super) fn next_for_room(&mut self) -> Option<ConnectionId> {
        let &(_, first) = self.room.waits.first()?;
        if self.connections.waits_for_turn(first) || self.reached_queue_limit().is_some() {
            return None;
        }
        self.room.waits.pop_first().map(|(_, id)| id)
    }
}
