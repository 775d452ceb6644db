//! The client of a topic with a retention, which it deletes and creates again.

use super::faults::Faults;
use crate::tests::client::{Client, Records, plain_batch, succeeded};
use crate::tests::world::{START, World};
use kafka_coordination::wire::kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_coordination::{Clock, ErrorCode, Timestamp};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

const TOPIC: &str = "expiring";
const RETENTION_MS: i64 = 2_000;
/// All values have this size, which soon makes a checkpoint due.
const VALUE_BYTES: usize = 1_500;

#[derive(Clone, Copy)]
enum Retention {
    Time,
    Bytes(i64),
}

pub(super) struct Expiring {
    client: Client,
    retention: Retention,
    last_value: usize,
    /// The first value that was sent to the present topic. Each is sent once.
    first_value: usize,
    /// The values of the present topic that were acknowledged or read, by offset.
    known: BTreeMap<i64, usize>,
    /// The timestamp of each value.
    times: BTreeMap<usize, Timestamp>,
    start_offset: i64,
}

fn value(number: usize) -> String {
    format!("{number:<VALUE_BYTES$}")
}

fn batch_bytes() -> i64 {
    plain_batch(START, &value(0)).len().try_into().unwrap()
}

impl Expiring {
    pub(super) fn new(world: &Rc<World>) -> Self {
        let bytes = world.choose(&[1, 2]) * batch_bytes() + world.choose(&[-1, 0, 1]);
        Self {
            client: Client::of_topic(world, TOPIC),
            retention: world.choose(&[Retention::Time, Retention::Bytes(bytes)]),
            last_value: 0,
            first_value: 0,
            known: BTreeMap::new(),
            times: BTreeMap::new(),
            start_offset: 0,
        }
    }

    pub(super) async fn run(&mut self, faults: &Faults) {
        let first = self.create().await;
        self.write(&first, faults).await;
        faults.await_next().await;
        // This record must not get into the next topic of that name.
        let (_, batch) = self.next_batch();
        let mut producer = Client::new(&self.client.world);
        tokio::join!(biased; producer.try_produce(&first, batch), self.client.delete_topic(&first));

        let second = self.create().await;
        assert_ne!(second.topic_id, first.topic_id, "a deleted topic has returned");
        self.write(&second, faults).await;
    }

    async fn create(&mut self) -> MetadataResponseTopic {
        let config = match self.retention {
            Retention::Time => ("retention.ms", RETENTION_MS),
            Retention::Bytes(bytes) => ("retention.bytes", bytes),
        };
        self.client.create_topic_with(1, &[config]).await;
        self.first_value = self.last_value + 1;
        self.known.clear();
        self.start_offset = 0;
        self.client.describe_topic().await
    }

    fn next_batch(&mut self) -> (usize, bytes::Bytes) {
        let now = self.client.world.clock.timestamp();
        self.last_value += 1;
        self.times.insert(self.last_value, now);
        (self.last_value, plain_batch(now, &value(self.last_value)))
    }

    async fn write(&mut self, topic: &MetadataResponseTopic, faults: &Faults) {
        let world = Rc::clone(&self.client.world);
        for step in 1..=4 {
            let (number, batch) = self.next_batch();
            if let Some(offset) = self.client.try_produce(topic, batch).await {
                assert_eq!(self.known.insert(offset, number), None, "two records are at {offset}");
            }
            if world.chance(0.3) {
                faults.await_next().await;
            } else {
                world.pause(1_500).await;
            }
            if step % 2 == 0 {
                self.compare().await;
            }
        }
    }

    /// Reads the whole log. Returns its records and its offsets.
    async fn read(&mut self) -> (Records, Range<i64>) {
        let mut records = Records::new();
        let mut offset = self.start_offset;
        loop {
            match self.client.try_fetch(0, &mut offset, 0, 0).await {
                Ok(fetched) => {
                    records.extend(fetched.records);
                    if fetched.is_at_end {
                        return (records, self.start_offset..fetched.high_watermark);
                    }
                }
                Err(ErrorCode::OffsetOutOfRange) => {
                    self.start_offset = self.client.start_offset(0).await;
                    assert!(self.start_offset > offset, "the log has lost its end");
                    offset = self.start_offset;
                    records.clear();
                }
                Err(code) => {
                    assert!(!succeeded(code.code()));
                    self.client.world.pause(500).await;
                }
            }
        }
    }

    /// The log has each record that is known, unless the retention covers it. Returns its offsets.
    async fn compare(&mut self) -> Range<i64> {
        let (records, offsets) = self.read().await;
        for (offset, value) in records {
            let number = value.trim_end().parse().unwrap();
            assert!(number >= self.first_value, "the topic has a record of the deleted one");
            assert_eq!(*self.known.entry(offset).or_insert(number), number, "at {offset}");
            assert_eq!(self.known.values().filter(|it| **it == number).count(), 1, "{number}");
        }
        assert!(self.known.keys().all(|it| *it < offsets.end), "{offsets:?}: {:?}", self.known);
        match self.retention {
            Retention::Time => {
                let now = self.client.world.clock.timestamp();
                for (offset, number) in self.known.range(..offsets.start) {
                    let age_ms = now.millis_since(self.times[number]);
                    assert!(age_ms > RETENTION_MS, "{offset} has expired after {age_ms} ms");
                }
            }
            Retention::Bytes(bytes) => {
                let kept = (offsets.end - offsets.start) * batch_bytes();
                assert!(offsets.start == 0 || kept >= bytes, "{kept} of {bytes} bytes are kept");
            }
        }
        offsets
    }

    /// For a broker without faults, long after the last write. It keeps no more than it must.
    pub(super) async fn check(&mut self) {
        // A start applies the retention, with one write.
        sleep(Duration::from_millis(100)).await;
        let offsets = self.compare().await;
        match self.retention {
            Retention::Time => assert!(offsets.is_empty(), "{offsets:?}"),
            Retention::Bytes(bytes) => {
                assert!((offsets.end - offsets.start - 1) * batch_bytes() < bytes, "{offsets:?}");
            }
        }
    }
}
