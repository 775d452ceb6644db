//! `ListOffsets` by time, against a list of the records' timestamps.

use crate::client::{
    EARLIEST, FETCH, LATEST, LIST_OFFSETS, MAX_TIMESTAMP, PRODUCE, batches, fetch, list_offsets,
    produce, produced,
};
use crate::dice::Dice;
use crate::host::{Host, START_MS, config};
use crate::seed::seed;
use flate2::write::GzEncoder;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::{BufMut as _, Bytes, BytesMut};
use kafka_coordination::wire::kafka_protocol::records::{
    Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use std::io::Write as _;

const NOTHING: (i64, i64) = (-1, -1);

/// A batch with a record for each timestamp.
pub(crate) fn timed_batch(timestamps: &[i64], is_compressed: bool) -> Bytes {
    let record = |(index, &timestamp): (i32, &i64)| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: -1,
        producer_epoch: -1,
        timestamp_type: TimestampType::Creation,
        offset: index.into(),
        sequence: index - 1,
        timestamp,
        key: Some("key".into()),
        value: Some("value".into()),
        headers: <_>::default(),
    };
    let records: Vec<_> = (0..).zip(timestamps).map(record).collect();
    let gzip = |records: &mut BytesMut, out: &mut BytesMut, _| {
        let mut encoder = GzEncoder::new(out.writer(), flate2::Compression::fast());
        encoder.write_all(records).unwrap();
        encoder.finish().unwrap();
        Ok(())
    };
    let compression = if is_compressed { Compression::Gzip } else { Compression::None };
    let options = RecordEncodeOptions { version: 2, compression };
    let mut batch = BytesMut::new();
    let gzip = is_compressed.then_some(gzip);
    RecordBatchEncoder::encode_with_custom_compression(&mut batch, &records, &options, gzip)
        .unwrap();
    batch.freeze()
}

/// The partition 0 of a topic.
#[derive(Default)]
pub(crate) struct Model {
    /// By offset.
    pub(crate) timestamps: Vec<i64>,
    start_offset: usize,
}

impl Model {
    /// The records that one fetch returns, with the markers.
    pub(crate) fn fetch(host: &mut Host, topic: &str) -> Self {
        let response = host.request(FETCH, fetch(topic, &[(0, 0)]));
        let batches = batches(response.responses[0].partitions[0].records.as_ref().unwrap());
        let records = batches.flat_map(|batch| batch.records().unwrap());
        Self {
            timestamps: records.map(|it| it.unwrap().timestamp.as_millis()).collect(),
            start_offset: 0,
        }
    }

    fn look_up(&self, time: i64) -> (i64, i64) {
        let largest = || self.timestamps[self.start_offset..].iter().copied().max().unwrap_or(0);
        let time = if time == MAX_TIMESTAMP { largest() } else { time };
        let mut records = (0..).zip(self.timestamps.iter().copied()).skip(self.start_offset);
        records.find(|(_, timestamp)| *timestamp >= time).unwrap_or(NOTHING)
    }

    /// Looks for the extremes, and around the timestamp of every `step`th record.
    #[track_caller]
    pub(crate) fn check(&self, host: &mut Host, topic: &str, step: usize) {
        let samples = self.timestamps.iter().step_by(step).filter(|it| **it >= 0);
        let times = samples.flat_map(|it| [*it, it + 1]);
        for time in [MAX_TIMESTAMP, 0, i64::MAX].into_iter().chain(times) {
            let start = self.start_offset;
            assert_eq!(host.look_up(topic, 0, time), self.look_up(time), "{time} from {start}");
        }
    }

    /// Appends batches whose times rise on the whole. Some records have none, and some are far ahead.
    fn append(&mut self, host: &mut Host, dice: &Dice, count: usize) {
        let client = host.connect();
        for _ in 0..count / 10 {
            let pending = [(); 10].map(|()| {
                let offset = i64::try_from(self.timestamps.len()).unwrap();
                let timestamp = |_| match dice.below(1_000) {
                    0..100 => -1,
                    100 => offset + 1_000,
                    _ => offset + i64::from(dice.below(20)),
                };
                let timestamps: Vec<_> = (0..=dice.below(3)).map(timestamp).collect();
                self.timestamps.extend(&timestamps);
                let batch = timed_batch(&timestamps, cfg!(feature = "codecs") && dice.one_in(20));
                (offset, host.receive(client, PRODUCE, produce("orders", 0, batch)))
            });
            host.poll();
            for (offset, pending) in pending {
                assert_eq!(produced(&host.response(pending)), Ok(offset));
            }
        }
    }

    fn remove_records(&mut self, host: &mut Host, offset: i64) {
        host.remove_records("orders", 0, offset);
        self.start_offset = offset.try_into().unwrap();
    }
}

#[test]
fn lookups_in_thousands_of_batches_find_what_the_model_does() {
    let dice = Dice::new(seed());
    let mut config = config();
    config.checkpoint_writes = 50;
    let mut host = Host::with_orders(config);
    let mut model = Model::default();
    model.check(&mut host, "orders", 1);
    model.append(&mut host, &dice, 2_200);
    model.check(&mut host, "orders", 150);
    // The second removes over 1,024 batches.
    for offset in [1 + dice.below(100), 2_600 + dice.below(100)] {
        model.remove_records(&mut host, offset.into());
        model.check(&mut host, "orders", 300);
    }
    model.append(&mut host, &dice, 1_000);
    model.check(&mut host, "orders", 300);
    host.reload();
    model.check(&mut host, "orders", 300);
}

#[test]
fn a_deleted_record_is_not_found_though_its_batch_stays() {
    let batches = [&[90, 10, 80, 20][..], &[-1, -1], &[70, 70, 30], &[40, -1]];
    for is_compressed in [false, cfg!(feature = "codecs")] {
        let mut host = Host::with_orders(config());
        for timestamps in batches {
            host.produce("orders", 0, timed_batch(timestamps, is_compressed)).unwrap();
        }
        let mut model = Model { timestamps: batches.concat(), start_offset: 0 };
        for offset in 0..=11 {
            model.remove_records(&mut host, offset);
            model.check(&mut host, "orders", 2);
        }
    }
}

#[test]
fn with_log_append_time_the_records_own_timestamps_do_not_count() {
    let mut host = Host::new(config());
    host.add_topic("orders", 1, &[("message.timestamp.type", "LogAppendTime")]);
    for is_compressed in [false, cfg!(feature = "codecs")] {
        host.produce("orders", 0, timed_batch(&[5, START_MS + 500], is_compressed)).unwrap();
        host.advance(100);
    }
    let timestamps = vec![START_MS, START_MS, START_MS + 100, START_MS + 100];
    Model { timestamps, start_offset: 0 }.check(&mut host, "orders", 1);
}

#[test]
fn a_compressed_batch_needs_the_codecs() {
    let mut host = Host::with_orders(config());
    let refused = Err(ErrorCode::UnsupportedCompressionType);
    let expected = if cfg!(feature = "codecs") { Ok(0) } else { refused };
    assert_eq!(host.produce("orders", 0, timed_batch(&[5], true)), expected);
    assert_eq!(host.log_range("orders", 0).end, i64::from(expected.is_ok()));
}

#[test]
fn one_request_searches_hundreds_of_partitions() {
    const PARTITIONS: i32 = 300;
    let mut host = Host::new(config());
    host.add_topic("orders", PARTITIONS, &[]);
    let mut request = list_offsets("orders", 0, 0);
    let template = request.topics[0].partitions.remove(0).with_timestamp(1);
    for index in 0..PARTITIONS {
        host.produce("orders", index, timed_batch(&[0, i64::from(index) + 1], false)).unwrap();
        request.topics[0].partitions.push(template.clone().with_partition_index(index));
    }
    let response = host.request(LIST_OFFSETS, request);
    let found = response.topics[0].partitions.iter().map(|it| (it.offset, it.timestamp));
    assert!(found.eq((1..=PARTITIONS).map(|timestamp| (1, timestamp.into()))));
    assert_eq!(host.broker.stats().response_bytes, 0);
}

#[test]
fn the_earliest_offset_has_its_leader_epoch_unless_that_has_ended() {
    let epoch = |host: &mut Host, timestamp| {
        let response = host.request(LIST_OFFSETS, list_offsets("orders", 0, timestamp));
        response.topics[0].partitions[0].leader_epoch
    };
    let host = &mut Host::with_orders(config());
    let first_epoch = epoch(host, LATEST);
    assert_eq!(epoch(host, EARLIEST), first_epoch);
    host.produce("orders", 0, timed_batch(&[1, 2], false)).unwrap();
    assert_eq!(epoch(host, EARLIEST), first_epoch);

    host.reload();
    host.produce("orders", 0, timed_batch(&[3], false)).unwrap();
    host.remove_records("orders", 0, 1);
    assert_eq!(epoch(host, EARLIEST), -1);
    host.remove_records("orders", 0, 2);
    assert_eq!(epoch(host, EARLIEST), first_epoch + 1);
}
