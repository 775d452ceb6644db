//! The parameters that a seed determines before a run: cluster size, workload and mix of faults.

use crate::protocol::FetchLimits;
use kafka_coordination::{
    Monotonic, Random as _, SeededRandom, TopicId, TopicIdPartition, TransactionVersion,
};
use std::num::NonZeroU32;

pub(crate) const REPLICA_LAG_MAX_MS: i64 = 1_000;
pub(crate) const BROKER_SESSION_TIMEOUT_MS: i64 = 700;
pub(crate) const REQUEST_TIMEOUT_MS: i64 = 700;
/// The replication timeout of a write, which is shorter than the sender's request timeout.
pub(crate) const WRITE_TIMEOUT_MS: i32 = REQUEST_TIMEOUT_MS as i32 - 200;
pub(crate) const MIN_ISR: usize = 2;
/// The `segment.bytes` of all topics: the lowest value that Kafka accepts.
pub(crate) const SEGMENT_BYTES: usize = 1 << 20;
pub(crate) const LISTENER: &str = "PLAINTEXT";

pub(crate) const OFFSETS_PARTITION: TopicIdPartition =
    TopicIdPartition::new(TopicId::from_u128(1), 0);
pub(crate) const TRANSACTION_STATE_TOPIC: TopicId = TopicId::from_u128(2);
pub(crate) const TRANSACTION_PARTITIONS: u32 = 2;
pub(crate) const INPUT_TOPIC: TopicId = TopicId::from_u128(3);
pub(crate) const INPUT_PARTITIONS: i32 = 2;
/// The record count of each input partition.
pub(crate) const INPUT_RECORDS: i64 = 10;
pub(crate) const OUTPUT_PARTITION: TopicIdPartition =
    TopicIdPartition::new(TopicId::from_u128(4), 0);
pub(crate) const SHARE_STATE_TOPIC: TopicId = TopicId::from_u128(5);
pub(crate) const SHARE_PARTITIONS: u32 = 2;
pub(crate) const DEAD_LETTER_TOPIC: TopicId = TopicId::from_u128(6);
pub(crate) const ORDERS_TOPIC: TopicId = TopicId::from_u128(7);
pub(crate) const ORDERS_PARTITIONS: usize = 3;
/// How many records fit into a batch of that topic: each has 15 bytes, after a header of 61.
pub(crate) const ORDERS_MAX_RECORDS: usize = 3;
pub(crate) const ORDERS_MAX_MESSAGE_BYTES: usize = 61 + 15 * ORDERS_MAX_RECORDS;
pub(crate) const RECORD_LOCK_MS: u32 = 1_000;
pub(crate) const DELIVERY_LIMIT: u16 = 4;
/// The topic that the `DeleteRecords` and `RecreateTopic` faults act on.
pub(crate) const EVENTS_TOPIC: &str = "events";

pub(crate) fn topic_name(topic_id: TopicId) -> &'static str {
    match topic_id.as_u128() {
        1 => "__consumer_offsets",
        2 => "__transaction_state",
        3 => "input",
        4 => "output",
        5 => "__share_group_state",
        6 => "dlq.workers",
        7 => "orders",
        _ => EVENTS_TOPIC,
    }
}

/// The host and the port of a broker's listener.
pub(crate) fn endpoint(broker: i32) -> (String, u16) {
    (format!("broker-{broker}"), 9092 + broker as u16)
}

/// The single random number generator of a run.
pub(crate) struct Rng(pub(crate) SeededRandom);

impl Rng {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.below(NonZeroU32::new(bound as u32).unwrap()) as usize
    }

    pub(crate) fn between(&mut self, min: i64, max: i64) -> i64 {
        min + self.below((max - min + 1) as usize) as i64
    }

    pub(crate) fn percent(&mut self, chance: usize) -> bool {
        self.below(100) < chance
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A broker flushes its logs and stops, without a controlled shutdown.
    Stop,
    ControlledShutdown,
    /// A broker stops, and loses a random tail of each log.
    Crash,
    /// A broker's process is suspended.
    Pause,
    /// A broker stops reading the metadata log.
    MetadataStall,
    /// A broker's `AlterPartition` requests, or their responses, are lost.
    AlterPartitionOutage,
    /// A network partition between two brokers, or between a broker and the controller.
    NetworkPartition,
    /// The messages in one direction of a link arrive late.
    StalledLink,
    /// The controller ends a broker's session early.
    FenceBroker,
    ElectLeader,
    Reassignment,
    /// A broker's storage fails appends and truncations.
    FullDisk,
    DeleteRecords,
    RecreateTopic,
    /// A consume-transform-produce client restarts without leaving its group.
    TransactionalClientCrash,
    /// A consume-transform-produce client is suspended for about its session timeout, or longer.
    TransactionalClientPause,
    /// A lagging follower briefly becomes the leader, which the previous leader may not notice.
    LeadershipFlap,
    /// A follower crashes while its leader cannot deliver the `AlterPartition` request that adds
    /// the follower to the ISR.
    CrashDuringIsrExpansion,
    /// A leader that is cut off from followers and metadata accepts writes, while its successor
    /// deletes records.
    IsolatedLeader,
}

/// Each fault with its base weight. A run multiplies each weight by 0, 1 or 3.
const FAULTS: [(Fault, usize); 19] = [
    (Fault::Stop, 2),
    (Fault::ControlledShutdown, 2),
    (Fault::Crash, 4),
    (Fault::Pause, 2),
    (Fault::MetadataStall, 5),
    (Fault::AlterPartitionOutage, 2),
    (Fault::NetworkPartition, 4),
    (Fault::StalledLink, 2),
    (Fault::FenceBroker, 5),
    (Fault::ElectLeader, 6),
    (Fault::Reassignment, 2),
    (Fault::FullDisk, 1),
    (Fault::DeleteRecords, 3),
    (Fault::RecreateTopic, 1),
    (Fault::TransactionalClientCrash, 1),
    (Fault::TransactionalClientPause, 3),
    (Fault::LeadershipFlap, 6),
    (Fault::CrashDuringIsrExpansion, 3),
    (Fault::IsolatedLeader, 3),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Producers and a consumer on [`EVENTS_TOPIC`].
    Producers,
    /// Like `Producers`, plus producers that behave as librdkafka and Java's client do, with five
    /// requests in flight. Their topic is created during the run, and some of its writes fail.
    Pipelining,
    /// Like `Producers`, with a few batches of about [`SEGMENT_BYTES`].
    LargeBatches,
    /// Like `Producers`, on a partition that starts with the compacted log of an earlier cluster.
    /// Its offsets are further apart than those of a segment can be, and one replica is empty.
    CompactedLog,
    /// Like `Producers`, but the controller may elect replicas that lack committed records. Only
    /// convergence and the form of responses are checked.
    UncleanElections,
    /// Like `Producers`, plus a consumer group that copies the input to the output in transactions.
    ExactlyOnce,
    /// Like `ExactlyOnce`, plus a `read_committed` share group on the events and the output.
    ShareGroups,
    /// Like `ExactlyOnce`, but the events have keys and tombstones. Each broker compacts them, and
    /// the logs of both coordinators.
    Compaction,
}

impl Workload {
    pub(crate) const fn has_transactions(self) -> bool {
        matches!(self, Self::ExactlyOnce | Self::ShareGroups | Self::Compaction)
    }
}

/// The parameters of [`Workload::ShareGroups`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShareScenario {
    pub(crate) max_record_locks: u32,
    pub(crate) has_dead_letter_queue: bool,
    pub(crate) updates_per_snapshot: u32,
}

/// The parameters of [`Workload::Compaction`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct CompactionScenario {
    pub(crate) delete_retention_ms: i64,
    /// With 0, leaders remove tombstones as Kafka's do.
    pub(crate) tombstone_hold_max_ms: i64,
    /// The chance that a broker's timer compacts a log.
    pub(crate) cleaning_percent: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct ScenarioConfig {
    pub(crate) workload: Workload,
    pub(crate) brokers: i32,
    pub(crate) event_partitions: i32,
    pub(crate) transaction_version: TransactionVersion,
    /// The faults to pick from, each repeated according to its weight.
    pub(crate) faults: Vec<Fault>,
    /// The longest time between two faults.
    pub(crate) fault_interval_ms: i64,
    pub(crate) faults_end_ms: i64,
    pub(crate) max_latency_ms: i64,
    pub(crate) message_loss_percent: usize,
    pub(crate) message_delay_percent: usize,
    /// The longest time between two writes of a producer.
    pub(crate) write_interval_ms: i64,
    /// When the producers of [`Workload::LargeBatches`] start to write their large batches.
    pub(crate) large_batches_at: Monotonic,
    pub(crate) replica_fetch_limits: FetchLimits,
    pub(crate) replica_fetch_version: i16,
    pub(crate) replica_list_offsets_version: i16,
    pub(crate) fetch_session_slots: u32,
    /// Whether storage is asynchronous, so that a log may change during a read.
    pub(crate) has_slow_reads: bool,
    pub(crate) shares: Option<ShareScenario>,
    pub(crate) compaction: Option<CompactionScenario>,
}

impl ScenarioConfig {
    pub(crate) fn new(workload: Option<Workload>, rng: &mut Rng) -> Self {
        use Workload::{
            CompactedLog, Compaction, ExactlyOnce, LargeBatches, Pipelining, Producers,
            ShareGroups, UncleanElections,
        };
        let other = rng.pick(&[LargeBatches, CompactedLog]);
        let picked = rng.pick(&[
            Producers,
            Pipelining,
            other,
            UncleanElections,
            ExactlyOnce,
            ShareGroups,
            Compaction,
        ]);
        let workload = workload.unwrap_or(picked);
        let mut faults = vec![Fault::ElectLeader];
        for (fault, weight) in FAULTS {
            faults.extend([fault].repeat(weight * rng.pick(&[0, 1, 1, 3])));
        }
        Self {
            workload,
            brokers: rng.pick(&[3, 3, 4, 4, 5]),
            event_partitions: rng.pick(&[1, 1, 2, 3]),
            transaction_version: rng.pick(&[TransactionVersion::V0, TransactionVersion::V2]),
            faults,
            fault_interval_ms: rng.pick(&[200, 600, 1_500]),
            faults_end_ms: 8_000,
            max_latency_ms: rng.pick(&[5, 20, 50]),
            message_loss_percent: rng.pick(&[0, 0, 1, 4]),
            message_delay_percent: rng.pick(&[0, 1, 5]),
            write_interval_ms: rng.pick(&[60, 200, 1_500]),
            large_batches_at: Monotonic::from_millis(rng.between(0, 6_000)),
            replica_fetch_limits: FetchLimits {
                max_bytes: rng.pick(&[1_000, 10 << 20, 10 << 20]),
                partition_max_bytes: rng.pick(&[1, 400, 10 << 20, 10 << 20]),
            },
            replica_fetch_version: rng.between(15, 18) as i16,
            replica_list_offsets_version: rng.between(4, 10) as i16,
            fetch_session_slots: rng.pick(&[0, 100, 100, 100]),
            has_slow_reads: rng.percent(30),
            shares: (workload == ShareGroups).then(|| ShareScenario {
                max_record_locks: rng.pick(&[4, 20, 2_000]),
                has_dead_letter_queue: rng.percent(40),
                updates_per_snapshot: rng.pick(&[0, 3, 500]),
            }),
            compaction: (workload == Compaction).then(|| CompactionScenario {
                delete_retention_ms: rng.pick(&[0, 300, 2_000]),
                tombstone_hold_max_ms: rng.pick(&[0, 0, 1_000]),
                cleaning_percent: rng.pick(&[10, 40]),
            }),
        }
    }

    pub(crate) fn is_compacted(&self, topic_id: TopicId) -> bool {
        self.compaction.is_some() && ![INPUT_TOPIC, OUTPUT_PARTITION.topic_id].contains(&topic_id)
    }
}
