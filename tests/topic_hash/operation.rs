//! Random operations, generated from so few names and ids that they often affect the same entity.

use kafka_coordination::TopicId;
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage, TopicView};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

pub(crate) const TOPIC_NAMES: [&str; 6] = ["a", "ab", "b", "\u{ffff}", "\u{1f600}", "internal"];
pub(crate) const GROUPS: [&str; 4] = ["g", "h", "i", "j"];
const RACKS: [&str; 6] = ["", "r", "s", "rs", "\u{fffd}", "\u{10000}"];
/// Some ids collide in the 64-bit broker mask.
const BROKERS: [i32; 6] = [0, 1, 2, 64, 65, 1024];

/// An operation on the cluster metadata or on a group.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// A metadata delta is applied.
    Delta(Vec<MetadataChange>),
    /// A metadata update that does not affect the topic's hash.
    UpdateWithoutHashChange(&'static str),
    /// A delta is applied without being reported, and all groups are refreshed.
    UnreportedDelta(Vec<MetadataChange>),
    /// Members join, leave or change their subscription; the write may fail.
    Subscribe {
        group: &'static str,
        topic_names: Vec<&'static str>,
        write_fails: bool,
    },
    /// A heartbeat that changes no subscription; the write may fail.
    Heartbeat {
        group: &'static str,
        write_fails: bool,
    },
    /// The last members leave.
    Leave {
        group: &'static str,
    },
    /// The coordinator fails over.
    Failover,
    AdvanceClock(i64),
}

/// A metadata change. It is skipped if it is invalid for the image.
#[derive(Clone, Debug)]
pub(crate) enum MetadataChange {
    CreateTopic { id: u128, name: &'static str },
    DeleteTopic { id: u128 },
    AddPartition { id: u128, replicas: Vec<i32> },
    ReassignPartition { id: u128, partition: i32, replicas: Vec<i32> },
    RegisterBroker { broker: i32, rack: Option<&'static str> },
    UnregisterBroker { broker: i32 },
}

pub(crate) fn change() -> impl Strategy<Value = MetadataChange> {
    let id = || 1_u128..6;
    let replicas = || proptest::sample::subsequence(BROKERS.to_vec(), 0..4).prop_shuffle();
    let rack = proptest::option::weighted(0.8, select(RACKS.to_vec()));
    prop_oneof![
        3 => (id(), select(TOPIC_NAMES.to_vec())).prop_map(|(id, name)| MetadataChange::CreateTopic { id, name }),
        1 => id().prop_map(|id| MetadataChange::DeleteTopic { id }),
        4 => (id(), replicas()).prop_map(|(id, replicas)| MetadataChange::AddPartition { id, replicas }),
        2 => (id(), 0..3, replicas())
            .prop_map(|(id, partition, replicas)| MetadataChange::ReassignPartition { id, partition, replicas }),
        3 => (select(BROKERS.to_vec()), rack).prop_map(|(broker, rack)| MetadataChange::RegisterBroker { broker, rack }),
        1 => select(BROKERS.to_vec()).prop_map(|broker| MetadataChange::UnregisterBroker { broker }),
    ]
}

pub(crate) fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let group = || select(GROUPS.to_vec());
    let write_fails = || proptest::bool::weighted(0.2);
    let topic_names = vec(select(TOPIC_NAMES.to_vec()), 0..4);
    let operation = prop_oneof![
        6 => vec(change(), 1..8).prop_map(Operation::Delta),
        1 => select(TOPIC_NAMES.to_vec()).prop_map(Operation::UpdateWithoutHashChange),
        1 => vec(change(), 1..4).prop_map(Operation::UnreportedDelta),
        4 => (group(), topic_names, write_fails())
            .prop_map(|(group, topic_names, write_fails)| Operation::Subscribe { group, topic_names, write_fails }),
        6 => (group(), write_fails()).prop_map(|(group, write_fails)| Operation::Heartbeat { group, write_fails }),
        1 => group().prop_map(|group| Operation::Leave { group }),
        1 => Just(Operation::Failover),
        1 => prop_oneof![Just(1), Just(2_147_483_646), Just(2_147_483_647)].prop_map(Operation::AdvanceClock),
    ];
    vec(operation, 1..40)
}

/// Builds a delta from the changes that are valid for the image.
pub(crate) fn delta(image: &ClusterImage, changes: &[MetadataChange]) -> ImageDelta {
    let mut delta = ImageDelta::new(image.offset() + 1);
    for change in changes {
        let mut extended = delta.clone();
        add_change(&mut extended, image, &delta, change);
        if image.clone().apply(&extended).is_ok() {
            delta = extended;
        }
    }
    delta
}

fn add_change(
    extended: &mut ImageDelta,
    image: &ClusterImage,
    so_far: &ImageDelta,
    change: &MetadataChange,
) {
    match change {
        MetadataChange::CreateTopic { id, name } => {
            _ = extended.create_topic(TopicId::from_u128(*id), *name);
        }
        MetadataChange::DeleteTopic { id } => _ = extended.delete_topic(TopicId::from_u128(*id)),
        MetadataChange::AddPartition { id, replicas } => {
            let id = TopicId::from_u128(*id);
            let mut image = image.clone();
            image.apply(so_far).unwrap();
            let next = image.topic_by_id(id).map_or(0, TopicView::partition_count);
            extended.add_partition(id, next, replicas);
        }
        MetadataChange::ReassignPartition { id, partition, replicas } => {
            extended.set_replicas(TopicId::from_u128(*id), *partition, replicas);
        }
        MetadataChange::RegisterBroker { broker, rack } => {
            _ = extended.register_broker(*broker, *rack);
        }
        MetadataChange::UnregisterBroker { broker } => _ = extended.unregister_broker(*broker),
    }
}
