//! A broker with one `GroupShard` for share groups, whose log is in memory.

#![allow(
    dead_code,
    clippy::unwrap_used,
    clippy::panic,
    reason = "each test program uses a part of it, and fails by panicking"
)]

use kafka_coordination::broker::{
    GroupShard, PartitionLog, Shard as _, ShareState, ShareStateCall,
};
use kafka_coordination::group::share::{ShareGroupError, ShareHeartbeat, ShareHeartbeatResponse};
use kafka_coordination::group::{GroupConfig, GroupEnv, GroupOutput, GroupResponse};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage as _, TopicView};
use kafka_coordination::producer::{BatchHeader, ProducerConfig, RecordBatch, encode_records};
use kafka_coordination::{
    ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId, TopicPartition,
};

/// A key and a value; a tombstone has no value.
pub(crate) type Record = (Vec<u8>, Option<Vec<u8>>);

/// A heartbeat without optional fields.
pub(crate) const fn heartbeat<'a>(
    group_id: &'a str,
    member_id: &'a str,
    member_epoch: i32,
) -> ShareHeartbeat<'a> {
    let (client_id, client_host) = ("c", "/10.0.0.1");
    let (rack_id, topics) = (None, None);
    ShareHeartbeat { group_id, member_id, member_epoch, rack_id, topics, client_id, client_host }
}

/// The last record of each key, in log order.
pub(crate) fn compacted(records: &[Record]) -> Vec<Record> {
    let mut seen = std::collections::HashSet::new();
    let mut last: Vec<_> = records.iter().rev().filter(|it| seen.insert(&it.0)).cloned().collect();
    last.reverse();
    last
}

pub(crate) struct Host {
    pub(crate) shard: GroupShard,
    pub(crate) log: PartitionLog,
    pub(crate) records: Vec<Record>,
    pub(crate) image: ClusterImage,
    pub(crate) now: i64,
    /// Whether appended records stay uncommitted, and whether the log refuses writes.
    pub(crate) holds: bool,
    pub(crate) refuses: bool,
    pub(crate) responses: Vec<(RequestId, GroupResponse)>,
    pub(crate) calls: Vec<ShareStateCall>,
    pub(crate) lookups: Vec<(RequestId, Vec<TopicPartition>)>,
    config: GroupConfig,
    random: SeededRandom,
}

impl Host {
    pub(crate) fn new(config: GroupConfig) -> Self {
        let mut host = Self {
            shard: GroupShard::new(config.clone(), 0),
            log: Self::empty_log(),
            records: Vec::new(),
            image: ClusterImage::new(),
            now: 1_000_000,
            holds: false,
            refuses: false,
            responses: Vec::new(),
            calls: Vec::new(),
            lookups: Vec::new(),
            config,
            random: SeededRandom::new(7),
        };
        host.reload(Vec::new());
        host.run(|_, _| {});
        host
    }

    fn empty_log() -> PartitionLog {
        let partition = TopicPartition::new(GroupShard::TOPIC, 0);
        PartitionLog::new(partition, ProducerConfig::default())
    }

    /// Replaces the shard with one that has replayed `records`. The next `run` ends its load.
    pub(crate) fn reload(&mut self, records: Vec<Record>) {
        (self.shard, self.log) = (GroupShard::new(self.config.clone(), 0), Self::empty_log());
        let time = Timestamp::from_millis(self.now);
        if !records.is_empty() {
            let pairs = records.iter().map(|(key, value)| (&**key, value.as_deref()));
            let bytes = encode_records(BatchHeader::new(time), pairs).unwrap();
            let batch = RecordBatch::read(&bytes).unwrap();
            self.log.replay(&batch, time).unwrap();
            self.shard.replay(&batch, &mut |_, _| None).unwrap();
        }
        self.log.set_leader_epoch(Some(0));
        self.log.advance_high_watermark(self.log.end_offset());
        self.shard.end_replay(self.log.end_offset());
        self.records = records;
    }

    /// Calls the shard, and executes its outputs.
    pub(crate) fn run(&mut self, call: impl FnOnce(&mut GroupShard, &mut GroupEnv<'_>)) {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.shard, env);
        loop {
            let output = self.shard.poll(&mut self.log, env, |batch| {
                if self.refuses {
                    return Err(ErrorCode::NotEnoughReplicas);
                }
                let bytes = batch.parts().concat();
                for record in RecordBatch::read(&bytes).unwrap().records().unwrap() {
                    let record = record.unwrap();
                    self.records.push((record.key.unwrap().into(), record.value.map(Into::into)));
                }
                Ok(())
            });
            match output {
                Some(GroupOutput::Respond { request, response }) => {
                    self.responses.push((request, response));
                }
                Some(GroupOutput::ShareState(call)) => self.calls.push(call),
                Some(GroupOutput::FindEndOffsets { request, partitions }) => {
                    self.lookups.push((request, partitions));
                }
                Some(other) => panic!("{other:?}"),
                None if self.holds || self.log.high_watermark() == self.log.end_offset() => return,
                None => self.log.advance_high_watermark(self.log.end_offset()),
            }
        }
    }

    pub(crate) fn delta(&self) -> ImageDelta {
        ImageDelta::new(self.image.offset() + 1)
    }

    pub(crate) fn apply(&mut self, delta: &ImageDelta) {
        let changes = self.image.apply(delta).unwrap();
        self.run(|shard, env| shard.image_changed(&changes, env));
    }

    /// Adds partitions to a topic, which gets this id if it is new.
    pub(crate) fn add_partitions(&mut self, id: u128, name: &str, count: i32) {
        let (mut delta, topic) = (self.delta(), self.image.topic_by_name(name));
        let id = topic.map_or_else(|| TopicId::from_u128(id), TopicView::id);
        if topic.is_none() {
            delta.create_topic(id, name);
        }
        let first = topic.map_or(0, TopicView::partition_count);
        for partition in first..first + count {
            delta.add_partition(id, partition, &[1]);
        }
        self.apply(&delta);
    }

    /// Sends a heartbeat whose response is due at once.
    pub(crate) fn heartbeat(
        &mut self,
        heartbeat: &ShareHeartbeat<'_>,
    ) -> Result<ShareHeartbeatResponse, ShareGroupError> {
        self.run(|shard, env| shard.share_heartbeat(RequestId(0), heartbeat, env));
        match self.responses.pop() {
            Some((_, GroupResponse::ShareGroupHeartbeat(result))) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Lets the emitted calls succeed.
    pub(crate) fn complete_calls(&mut self) {
        for call in core::mem::take(&mut self.calls) {
            let result = call.complete(core::iter::repeat(Ok(ShareState::default())));
            self.run(|shard, env| shard.share_state_completed(result, env));
        }
    }

    /// Joins members to the group `g`, and returns their common epoch once they have partitions.
    pub(crate) fn stabilize(&mut self, members: &[String], topics: &[&str]) -> i32 {
        let mut epoch = 0;
        for _ in 0..3 {
            self.now += 1_000;
            for member in members {
                let join = ShareHeartbeat { topics: Some(topics), ..heartbeat("g", member, 0) };
                epoch = self.heartbeat(&join).unwrap().member_epoch;
            }
            self.complete_calls();
        }
        epoch
    }
}
