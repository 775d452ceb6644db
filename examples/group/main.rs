//! The lower level of `group`, `GroupCoordinator`. Most hosts take `StoredGroups` instead.
//!
//! Two consumers of one group, with a vector as the log. The host (the broker that embeds the
//! coordinator) restarts, and then the consumers migrate one by one from the classic protocol to
//! the consumer protocol (KIP-848). Then the topic gets a partition, which changes its hash and so
//! rebalances the group (KIP-1101). So does a replica that moves to another rack, and the host's
//! own assignor lets the partition follow it. Each record is read once.
//!
//! Follow `docs/modules/group.md`, and not this folder. This log cannot fail and needs no sync,
//! so this code would lose acknowledged commits on a disk. It resolves no regular expressions,
//! so consumers cannot subscribe to a pattern. It installs no `tracing` subscriber, and so sees no
//! warning of the crate.
//!
//! `cargo run -p kafka-coordination-tour --bin group`

#![allow(
    clippy::cast_possible_wrap,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::unwrap_used,
    reason = "a program that may end by panicking, with small numbers"
)]

mod assignor;
mod consumer;

use assignor::RackAssignor;
use consumer::Consumer;
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupFilter, GroupOutput, GroupResponse,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::topic_hash::TopicHash;
use kafka_coordination::{Monotonic, SeededRandom, Timestamp, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;

const GROUP: &str = "billing";
const TOPIC: &str = "orders";
const ORDERS: TopicId = TopicId::from_u128(7);
const PARTITIONS: i32 = 4;
/// The racks of the brokers 0 and 1, and of the consumers 0 and 1.
const RACKS: [&str; 2] = ["east", "west"];
/// The wall-clock time at which the example begins.
const START_TIME_MS: i64 = 1_700_000_000_000;

fn new_coordinator() -> GroupCoordinator {
    let config = GroupConfig::default().with_consumer_assignors(vec![Arc::new(RackAssignor)]);
    GroupCoordinator::new(config)
}

/// The state that a broker needs to coordinate groups.
struct Host {
    groups: GroupCoordinator,
    /// The partition of `__consumer_offsets`, and the only state that survives a crash.
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    image: ClusterImage,
    /// In production, use a cryptographically secure generator.
    random: SeededRandom,
    /// The simulated time. A broker reads two clocks: a monotonic one for deadlines, and the wall
    /// clock for records, since that goes on across restarts.
    now: i64,
    responses: Vec<(u64, GroupResponse)>,
}

impl Host {
    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let mut env = GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(START_TIME_MS + self.now),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.groups, &mut env);
        while let Some(output) = self.groups.poll() {
            match output {
                // This example has no transactions. A host with transactions checks `write.kind()`:
                // a marker has no `records()`, but takes one offset in the log as a control record.
                GroupOutput::Append(write) => {
                    let base_offset = self.log.len() as i64;
                    let records = write.records();
                    self.log
                        .extend(records.map(|(key, value)| (key.into(), value.map(Into::into))));
                    self.groups.appended(write.id(), Ok(base_offset), &mut env);
                    self.groups.committed(self.log.len() as i64, &mut env);
                }
                GroupOutput::Respond { request, response } => {
                    self.responses.push((request.0, response));
                }
                // The other outputs belong to features that this host does not enable. It rejects
                // regex subscriptions instead of resolving them: see `TopicExpression::compiles`.
                _ => {}
            }
        }
    }

    /// Changes the metadata. The groups whose topics it affects compare their hashes at their next
    /// heartbeat.
    fn apply(&mut self, delta: &ImageDelta) {
        let changes = self.image.apply(delta).unwrap();
        self.call(|it, env| it.image_changed(&changes, env));
    }

    /// Simulates a crash: a new coordinator replays the log.
    fn crash(&mut self) {
        self.groups = new_coordinator();
        for (key, value) in &self.log {
            // One corrupt record must not keep the partition's other groups from loading.
            if let Err(error) = self.groups.replay(key, value.as_deref()) {
                println!("record skipped: {error}");
            }
        }
        let end_offset = self.log.len() as i64;
        self.call(|it, env| it.loaded_at(end_offset, end_offset, env));
    }
}

fn main() {
    let mut delta = ImageDelta::new(1);
    delta.register_broker(0, Some(RACKS[0])).register_broker(1, Some(RACKS[1]));
    delta.create_topic(ORDERS, TOPIC);
    for partition in 0..PARTITIONS {
        delta.add_partition(ORDERS, partition, &[partition % 2]);
    }
    let mut host = Host {
        groups: new_coordinator(),
        log: Vec::new(),
        image: ClusterImage::new(),
        random: SeededRandom::new(1),
        now: 1_000_000,
        responses: Vec::new(),
    };
    host.call(|it, env| it.loaded_at(0, 0, env));
    host.apply(&delta);
    let mut consumers = [0, 1].map(Consumer::new);
    let mut consumed_records = BTreeMap::new();
    let steps = [
        ("two classic consumers", "classic"),
        ("a crash", "classic"),
        ("one changes", "consumer"),
        ("both changed", "consumer"),
        ("a new partition", "consumer"),
        ("its replica moves west", "consumer"),
    ];
    for (step, (step_name, group_type)) in steps.into_iter().enumerate() {
        let consumed_before = consumed_records.len();
        match step {
            0 => {}
            1 => {
                host.log.push((b"damaged".into(), None));
                host.crash();
            }
            4 => host.apply(ImageDelta::new(2).add_partition(ORDERS, PARTITIONS, &[0])),
            5 => host.apply(ImageDelta::new(3).set_replicas(ORDERS, PARTITIONS, &[1])),
            next => {
                let consumer: &mut Consumer = &mut consumers[next - 2];
                consumer.leave(&mut host);
                (consumer.uses_consumer_protocol, consumer.member_id) =
                    (true, format!("next-{next}"));
            }
        }
        for _ in 0..20 {
            host.now += 3_000;
            while host
                .groups
                .next_deadline()
                .is_some_and(|deadline| deadline.as_millis() <= host.now)
            {
                host.call(GroupCoordinator::handle_timeout);
            }
            for consumer in consumers.iter_mut().filter(|it| !it.is_awaiting_join) {
                consumer.heartbeat(&mut host);
            }
            while !host.responses.is_empty() {
                let (request, response) = host.responses.remove(0);
                if let Some(consumer) = consumers.iter_mut().find(|it| it.id == request) {
                    consumer.handle_response(response, &mut host);
                }
            }
            for consumer in &consumers {
                consumer.consume(&mut host, &mut consumed_records);
            }
        }
        let [one, other] = consumers.each_ref().map(|it| &it.partitions);
        let hash = TopicHash::of(&host.image, TOPIC).unwrap().as_i64();
        let read = consumed_records.len();
        println!("{step_name:<24} topic hash {hash:016x}, {one:?} {other:?}, {read} records read");
        let mut assigned = [&one[..], &other[..]].concat();
        assigned.sort_unstable();
        assert_eq!(assigned, (0..PARTITIONS + i32::from(step >= 4)).collect::<Vec<_>>());
        assert!(one.len().abs_diff(other.len()) <= 1, "the assignment is balanced");
        assert_eq!(other.contains(&PARTITIONS), step == 5, "a partition follows its replica");
        assert!(consumed_records.len() > consumed_before, "the consumers continue");
        let all = GroupFilter::default();
        let groups = host.groups.list(&all).unwrap().map(|it| (it.group_type, it.state));
        assert_eq!(groups.collect::<Vec<_>>(), [(group_type, "Stable")]);
    }
}
