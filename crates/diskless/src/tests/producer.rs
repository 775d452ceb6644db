//! An [`IdempotentProducer`] and its connection.

use super::client::{
    BY_NAME, Client, Records, batch, decode_response, encode_request, request_with_batches,
};
use super::idempotent_producer::{Attempt, IdempotentProducer, Library, Violation};
use super::world::World;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::FutureExt;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::ProduceRequest;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const BROKER: i32 = 1;
const PARTITIONS: usize = 2;
const REQUEST_TIMEOUT_MS: i64 = 30_000;
/// A producer that can only wait looks at its timers after this time, which then doubles.
const FIRST_WAIT: Duration = Duration::from_millis(50);
const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// What a producer has seen.
#[derive(Debug, PartialEq)]
pub(super) struct Reports {
    pub(super) id: i64,
    pub(super) model: IdempotentProducer,
    /// The partition, the base offset and the first value of each batch whose response was a success.
    offsets: Vec<(usize, i64, String)>,
}

impl Reports {
    fn value(&self, record: usize) -> String {
        format!("{}/{record}", self.id)
    }

    /// Compares the reports with the partitions' records.
    pub(super) fn check(&self, logs: &[Records; PARTITIONS]) -> Result<(), Violation> {
        for (partition, offset, value) in &self.offsets {
            assert!(logs[*partition].contains(&(*offset, value.clone())), "{value} at {offset}");
        }
        let prefix = format!("{}/", self.id);
        logs.iter().enumerate().try_for_each(|(partition, log)| {
            let own = log.iter().filter_map(|(_, value)| value.strip_prefix(&prefix));
            self.model.check(partition, &own.map(|it| it.parse().unwrap()).collect::<Vec<_>>())
        })
    }
}

struct Connection {
    stream: DuplexStream,
    unread: BytesMut,
    /// When each request in flight times out.
    deadlines: VecDeque<i64>,
}

impl Connection {
    /// Reads what has arrived. Returns whether the connection is still open.
    fn read(&mut self) -> bool {
        while let Some(read) = self.stream.read_buf(&mut self.unread).now_or_never() {
            if read.unwrap() == 0 {
                return false;
            }
        }
        true
    }

    fn next_frame(&mut self) -> Option<Bytes> {
        let length = u32::from_be_bytes(*self.unread.first_chunk()?) as usize;
        (self.unread.len() >= 4 + length).then(|| {
            self.unread.advance(4);
            self.unread.split_to(length).freeze()
        })
    }
}

pub(super) struct Producer {
    world: Rc<World>,
    acks: i16,
    connection: Option<Connection>,
    pub(super) reports: Reports,
}

impl Producer {
    pub(super) async fn new(world: &Rc<World>, library: Library, acks: i16) -> Self {
        let (id, _) = Client::new(world).init_producer(None).await;
        let model = IdempotentProducer::new(library, PARTITIONS);
        let reports = Reports { id, model, offsets: Vec::new() };
        Self { world: Rc::clone(world), acks, connection: None, reports }
    }

    /// Writes batches to random partitions, and waits until each has its report. None may expire.
    pub(super) async fn write(&mut self, mut batches: usize, timeout_seconds: i64) {
        let world = Rc::clone(&self.world);
        let mut wait = FIRST_WAIT;
        while batches > 0 || !self.reports.model.is_flushed() {
            for _ in 0..world.below(3).min(batches) {
                let (partition, count) = (world.below(PARTITIONS), 1 + world.below(3));
                self.reports.model.send(
                    partition,
                    count,
                    world.now_ms() + 1_000 * timeout_seconds,
                    false,
                );
                batches -= 1;
            }
            if !self.send().await && batches == 0 {
                let is_woken = self.await_response(wait).await;
                wait = if is_woken { FIRST_WAIT } else { LONGEST_WAIT.min(2 * wait) };
                self.receive();
                continue;
            }
            // Responses take their time, in which more requests follow.
            if world.chance(0.3) {
                self.receive();
            }
            world.pause(20).await;
        }
    }

    /// Returns whether bytes, or the end of the connection, have arrived in time.
    async fn await_response(&mut self, wait: Duration) -> bool {
        let Some(Connection { stream, unread, .. }) = &mut self.connection else { return true };
        tokio::time::timeout(wait, stream.read_buf(unread)).await.is_ok()
    }

    /// Returns whether there was a request to send.
    async fn send(&mut self) -> bool {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let stream = self.world.connect().await;
                none.insert(Connection { stream, unread: BytesMut::new(), deadlines: [].into() })
            }
        };
        let (reports, now) = (&mut self.reports, self.world.now_ms());
        let leaders = [Some(BROKER); PARTITIONS];
        let Some((_, attempts)) = reports.model.next_request(&leaders, now) else { return false };
        let batches =
            attempts.into_iter().map(|Attempt { partition, records, epoch, sequence }| {
                let values: Vec<_> = records.map(|it| reports.value(it)).collect();
                (
                    partition.try_into().unwrap(),
                    batch(((reports.id, epoch), sequence), false, &values),
                )
            });
        let request = request_with_batches(None, batches).with_acks(self.acks);
        connection.deadlines.push_back(now + REQUEST_TIMEOUT_MS);
        if connection.stream.write_all(&encode_request(BY_NAME, &request)).await.is_err() {
            self.disconnect();
        }
        true
    }

    fn receive(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        let (is_open, now) = (connection.read(), self.world.now_ms());
        while let Some(frame) = connection.next_frame() {
            connection.deadlines.pop_front();
            let response = decode_response::<ProduceRequest>(BY_NAME, frame);
            let mut results = Vec::new();
            let result = |attempt: &Attempt| {
                let mut partitions = response.responses[0].partition_responses.iter();
                let data = partitions.find(|it| it.index.try_into() == Ok(attempt.partition));
                results.push((attempt.clone(), data.unwrap()));
                ErrorCode::from_code(data.unwrap().error_code).unwrap()
            };
            self.reports.model.handle_response(BROKER, result, now);
            for (Attempt { partition, records, .. }, data) in results {
                if data.error_code == 0 {
                    let value = self.reports.value(records.start);
                    self.reports.offsets.push((partition, data.base_offset, value));
                }
            }
        }
        if !is_open || connection.deadlines.front().is_some_and(|it| *it <= now) {
            self.disconnect();
        }
    }

    fn disconnect(&mut self) {
        self.connection = None;
        self.reports.model.handle_disconnect(BROKER, self.world.now_ms());
    }
}
