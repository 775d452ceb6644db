//! A host of one `ShareShard`, whose log is in memory.

#![allow(dead_code, clippy::expect_used, reason = "each test program uses a part of it")]

use kafka_coordination::broker::{
    PartitionLog, Shard as _, ShareCoordinatorConfig, ShareOutput, ShareShard, ShareStateRequest,
    ShareStateResponse,
};
use kafka_coordination::group::GroupEnv;
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::producer::{BatchHeader, ProducerConfig, RecordBatch, encode_records};
use kafka_coordination::{
    ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId, TopicPartition,
};

/// A key, and a value unless the record is a tombstone.
pub(crate) type Record = (Vec<u8>, Option<Vec<u8>>);

pub(crate) struct ShareHost {
    pub(crate) config: ShareCoordinatorConfig,
    pub(crate) shard: ShareShard,
    pub(crate) log: PartitionLog,
    pub(crate) image: ClusterImage,
    /// Both clocks.
    pub(crate) now_ms: i64,
    /// All records that were ever appended. The index is the offset.
    pub(crate) records: Vec<Record>,
    /// The size of each batch that the shard has appended.
    pub(crate) batch_sizes: Vec<usize>,
    /// Whether the high watermark stays where it is, and whether the log refuses writes.
    pub(crate) holds: bool,
    pub(crate) refuses: bool,
    pub(crate) responses: Vec<(RequestId, ShareStateResponse)>,
    /// The offset of each `DeleteRecords`. None is executed before a load.
    pub(crate) deletions: Vec<i64>,
}

fn empty_log() -> PartitionLog {
    PartitionLog::new(TopicPartition::new(ShareShard::TOPIC, 0), ProducerConfig::default())
}

impl ShareHost {
    /// A loaded shard with an empty log.
    pub(crate) fn new(config: ShareCoordinatorConfig) -> Self {
        let mut host = Self {
            config,
            shard: ShareShard::new(config, 0),
            log: empty_log(),
            image: ClusterImage::new(),
            now_ms: 1_000_000,
            records: Vec::new(),
            batch_sizes: Vec::new(),
            holds: false,
            refuses: false,
            responses: Vec::new(),
            deletions: Vec::new(),
        };
        host.load(0);
        host
    }

    pub(crate) fn with_env<T>(
        &mut self,
        call: impl FnOnce(&mut ShareShard, &mut PartitionLog, &mut GroupEnv<'_>) -> T,
    ) -> T {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now_ms),
            time: Timestamp::from_millis(self.now_ms),
            image: &self.image,
            random: &mut SeededRandom::new(0),
        };
        call(&mut self.shard, &mut self.log, env)
    }

    /// Polls the shard until it has no output, and commits its writes unless the host `holds`.
    pub(crate) fn poll(&mut self) {
        loop {
            let (refuses, mut batches) = (self.refuses, Vec::new());
            let output = self.with_env(|shard, log, env| {
                shard.poll(log, env, |batch| {
                    if refuses {
                        return Err(ErrorCode::NotEnoughReplicas);
                    }
                    batches.push(batch.parts().concat());
                    Ok(())
                })
            });
            for bytes in batches {
                self.batch_sizes.push(bytes.len());
                let batch = RecordBatch::read(&bytes).expect("a valid batch");
                for record in batch.records().expect("not compressed") {
                    let record = record.expect("a valid record");
                    let key = record.key.expect("a key").to_vec();
                    self.records.push((key, record.value.map(<[u8]>::to_vec)));
                }
            }
            match output {
                Some(ShareOutput::Respond { request, response }) => {
                    self.responses.push((request, response));
                }
                Some(ShareOutput::DeleteRecords { before }) => {
                    assert!(before < self.log.high_watermark(), "it deletes committed records");
                    self.deletions.push(before);
                }
                None if self.holds || self.log.high_watermark() == self.log.end_offset() => return,
                None => self.log.advance_high_watermark(self.log.end_offset()),
            }
        }
    }

    /// Replaces the shard by one that loads the records from `start_offset` on.
    pub(crate) fn load(&mut self, start_offset: i64) {
        self.load_offsets(start_offset, |_| true);
    }

    /// Like `load`, for a log that only has the records for which `exists` is true.
    pub(crate) fn load_offsets(&mut self, start_offset: i64, exists: impl Fn(i64) -> bool) {
        (self.shard, self.log) = (ShareShard::new(self.config, 0), empty_log());
        self.log.advance_start_offset(start_offset);
        let records = (0..).zip(&self.records).filter(|it| it.0 >= start_offset && exists(it.0));
        for (base_offset, (key, value)) in records {
            let header = BatchHeader { base_offset, ..BatchHeader::new(Timestamp::from_millis(0)) };
            let bytes = encode_records(header, [(&key[..], value.as_deref())]).expect("a batch");
            let batch = RecordBatch::read(&bytes).expect("a valid batch");
            self.log.replay(&batch, header.max_timestamp).expect("the next batch");
            self.shard.replay(&batch, &mut |_, _| None).expect("an intact batch");
        }
        self.shard.end_replay(self.log.end_offset());
        self.log.set_leader_epoch(Some(0));
        self.poll();
    }

    /// The offset below which the shard has allowed the deletion of records.
    pub(crate) fn redundant_offset(&self) -> i64 {
        self.deletions.iter().copied().max().unwrap_or_default()
    }

    /// Changes the image. The shard is told only if `notifies`.
    pub(crate) fn change_image(&mut self, notifies: bool, change: impl FnOnce(&mut ImageDelta)) {
        use kafka_coordination::metadata::MetadataImage as _;
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        change(&mut delta);
        let changes = self.image.apply(&delta).expect("a valid change");
        if notifies {
            self.with_env(|shard, _, env| shard.image_changed(&changes, env));
            self.poll();
        }
    }

    pub(crate) fn create_topic(&mut self, id: TopicId, partitions: i32) {
        self.change_image(true, |delta| {
            delta.create_topic(id, format!("topic-{}", id.as_u128()));
            (0..partitions).for_each(|index| _ = delta.add_partition(id, index, &[1]));
        });
    }

    pub(crate) fn handle(&mut self, id: RequestId, request: &ShareStateRequest) {
        self.with_env(|shard, _, env| shard.handle(id, request, env));
        self.poll();
    }

    /// Advances the clock to the next deadline, and handles it.
    pub(crate) fn time_out(&mut self) {
        self.now_ms = self.now_ms.max(self.shard.next_deadline().expect("a timer").as_millis());
        self.with_env(|shard, _, env| shard.handle_timeout(env));
        self.poll();
    }
}
