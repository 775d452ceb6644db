//! Tests `ClusterImage` against a reference model, and measures the allocations of its deltas.
#![allow(
    clippy::unwrap_used,
    clippy::std_instead_of_alloc,
    reason = "a test has the standard library, and may fail by panicking"
)]

use kafka_coordination::TopicId;
use kafka_coordination::metadata::{
    ChangedTopic, ClusterImage, ImageChanges, ImageDelta, MetadataImage, TopicNames, TopicView,
};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// One change. There are few ids and names, so that changes often affect the same topic or broker.
#[derive(Clone, Debug)]
enum Change {
    CreateTopic {
        id: u128,
        name: &'static str,
    },
    DeleteTopic {
        id: u128,
    },
    /// Adds a partition whose index is the next free index plus `gap`.
    AddPartition {
        id: u128,
        gap: i32,
        replicas: Vec<i32>,
    },
    SetReplicas {
        id: u128,
        partition: i32,
        replicas: Vec<i32>,
    },
    RegisterBroker {
        broker: i32,
        rack: Option<&'static str>,
    },
    UnregisterBroker {
        broker: i32,
    },
}

fn change() -> impl Strategy<Value = Change> {
    let id = || prop_oneof![9 => 1_u128..5, 1 => Just(0)];
    let name = prop_oneof![9 => prop::sample::select(vec!["a", "b", "c"]), 1 => Just("")];
    let rack = prop::option::of(prop::sample::select(vec!["r", "s"]));
    let gap = prop_oneof![19 => Just(0), 1 => -1..2];
    let broker = || prop_oneof![19 => 0..4, 1 => Just(-1)];
    let replicas = || prop::collection::vec(broker(), 0..3);
    prop_oneof![
        3 => (id(), name).prop_map(|(id, name)| Change::CreateTopic { id, name }),
        1 => id().prop_map(|id| Change::DeleteTopic { id }),
        3 => (id(), gap, replicas()).prop_map(|(id, gap, replicas)| Change::AddPartition { id, gap, replicas }),
        2 => (id(), -1..3, replicas())
            .prop_map(|(id, partition, replicas)| Change::SetReplicas { id, partition, replicas }),
        2 => (broker(), rack).prop_map(|(broker, rack)| Change::RegisterBroker { broker, rack }),
        1 => broker().prop_map(|broker| Change::UnregisterBroker { broker }),
    ]
}

#[derive(Clone, Debug, PartialEq)]
struct ModelTopic {
    name: &'static str,
    partitions: Vec<Vec<i32>>,
}

/// The reference model of an image, without structural sharing.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    offset: i64,
    topics: BTreeMap<u128, ModelTopic>,
    brokers: BTreeMap<i32, Option<&'static str>>,
}

impl Model {
    /// Applies the change. Returns `None` if it is invalid.
    fn change(&mut self, change: &Change, changed_topics: &mut BTreeSet<u128>) -> Option<()> {
        let is_valid = |replicas: &[i32]| {
            let distinct: BTreeSet<_> = replicas.iter().collect();
            distinct.len() == replicas.len() && replicas.iter().all(|&broker| broker >= 0)
        };
        match change {
            Change::CreateTopic { id, name } => {
                let name_is_free = self.topics.values().all(|topic| topic.name != *name);
                if *id == 0 || name.is_empty() || self.topics.contains_key(id) || !name_is_free {
                    return None;
                }
                self.topics.insert(*id, ModelTopic { name, partitions: Vec::new() });
                changed_topics.insert(*id);
            }
            Change::DeleteTopic { id } => {
                self.topics.remove(id)?;
                changed_topics.insert(*id);
            }
            Change::AddPartition { id, gap, replicas } => {
                let topic = self.topics.get_mut(id)?;
                if *gap != 0 || !is_valid(replicas) {
                    return None;
                }
                topic.partitions.push(replicas.clone());
                changed_topics.insert(*id);
            }
            Change::SetReplicas { id, partition, replicas } => {
                let partition = usize::try_from(*partition).ok()?;
                let slot = self.topics.get_mut(id)?.partitions.get_mut(partition)?;
                if !is_valid(replicas) {
                    return None;
                }
                if slot != replicas {
                    slot.clone_from(replicas);
                    changed_topics.insert(*id);
                }
            }
            Change::RegisterBroker { broker, rack } => {
                if *broker < 0 {
                    return None;
                }
                self.brokers.insert(*broker, *rack);
            }
            Change::UnregisterBroker { broker } => {
                self.brokers.remove(broker)?;
            }
        }
        Some(())
    }

    fn id_of(&self, name: &str) -> Option<u128> {
        self.topics.iter().find(|(_, topic)| topic.name == name).map(|(&id, _)| id)
    }

    fn rack(&self, broker: i32) -> Option<&'static str> {
        self.brokers.get(&broker).copied().flatten()
    }
}

/// Applies the changes to the model one by one, and records them in a delta.
///
/// Returns the delta and, if all changes are valid, the new model and the ids of the changed
/// topics.
fn apply_to_model(
    model: &Model,
    offset: i64,
    changes: &[Change],
) -> (ImageDelta, Option<(Model, BTreeSet<u128>)>) {
    let mut delta = ImageDelta::new(offset);
    let mut next = model.clone();
    let mut changed_topics = BTreeSet::new();
    let mut is_valid = offset >= model.offset;
    next.offset = offset;
    for change in changes {
        match change {
            Change::CreateTopic { id, name } => delta.create_topic(TopicId::from_u128(*id), *name),
            Change::DeleteTopic { id } => delta.delete_topic(TopicId::from_u128(*id)),
            Change::AddPartition { id, gap, replicas } => {
                let count = next.topics.get(id).map_or(0, |topic| topic.partitions.len());
                delta.add_partition(
                    TopicId::from_u128(*id),
                    i32::try_from(count).unwrap() + gap,
                    replicas,
                )
            }
            Change::SetReplicas { id, partition, replicas } => {
                delta.set_replicas(TopicId::from_u128(*id), *partition, replicas)
            }
            Change::RegisterBroker { broker, rack } => delta.register_broker(*broker, *rack),
            Change::UnregisterBroker { broker } => delta.unregister_broker(*broker),
        };
        is_valid = is_valid && next.change(change, &mut changed_topics).is_some();
    }
    (delta, is_valid.then_some((next, changed_topics)))
}

/// Asserts that the image and the model agree on every query.
fn assert_same(image: &ClusterImage, model: &Model) {
    assert_eq!(image.offset(), model.offset);
    assert_eq!(image.topic_count(), model.topics.len());
    let names: BTreeSet<_> = model.topics.values().map(|topic| topic.name).collect();
    assert!(image.topics().map(TopicView::name).eq(names));
    assert!(image.brokers().eq(model.brokers.iter().map(|(&broker, &rack)| (broker, rack))));
    for id in 0..5 {
        let topic = image.topic_by_id(TopicId::from_u128(id)).map(|topic| {
            let partitions =
                (0..topic.partition_count()).map(|p| topic.replicas(p).unwrap().to_vec());
            (topic.name(), partitions.collect::<Vec<_>>())
        });
        assert_eq!(
            topic,
            model.topics.get(&id).map(|topic| (topic.name, topic.partitions.clone()))
        );
        let name = image.topic_name(TopicId::from_u128(id));
        assert_eq!(name.as_deref(), model.topics.get(&id).map(|topic| topic.name));
    }
    for name in ["a", "b", "c", ""] {
        let id = image.topic_by_name(name).map(|topic| topic.id().as_u128());
        assert_eq!(id, model.id_of(name));
    }
    for broker in -1..5 {
        assert_eq!(image.rack(broker), model.rack(broker));
    }
}

/// Asserts that `changes` is exactly the difference between the two models.
fn assert_difference(
    changes: &ImageChanges,
    before: &Model,
    after: &Model,
    changed_topics: &BTreeSet<u128>,
) {
    let ids_and_names = |topics: &[ChangedTopic]| -> Vec<(u128, String)> {
        topics.iter().map(|topic| (topic.id.as_u128(), topic.name.to_string())).collect()
    };
    let only_in = |one: &Model, other: &Model| -> Vec<(u128, String)> {
        let name_in = |model: &Model, id| model.topics.get(id).map(|topic: &ModelTopic| topic.name);
        let missing =
            one.topics.iter().filter(|(id, topic)| name_in(other, id) != Some(topic.name));
        missing.map(|(&id, topic)| (id, topic.name.to_owned())).collect()
    };
    let created = only_in(after, before);
    assert_eq!(ids_and_names(changes.created()), created);
    assert_eq!(ids_and_names(changes.deleted()), only_in(before, after));
    let remaining = after.topics.iter().map(|(&id, topic)| (id, topic.name.to_owned()));
    let expected =
        remaining.filter(|topic| changed_topics.contains(&topic.0) && !created.contains(topic));
    assert_eq!(ids_and_names(changes.changed()), expected.collect::<Vec<_>>());
    for (id, topic) in &after.topics {
        let differs =
            before.topics.get(id).is_some_and(|old| old.name == topic.name && old != topic);
        assert!(!differs || changed_topics.contains(id), "topic {id} differs and is not reported");
    }
    let racks: Vec<i32> =
        (0..5).filter(|&broker| before.rack(broker) != after.rack(broker)).collect();
    assert_eq!(changes.racks(), racks);

    // A host with its own image lists the same changes in any order, and may repeat them.
    let topics = ["c", "a", "b", "c"].map(|name| (name, before.id_of(name), after.id_of(name)));
    let topics = topics
        .into_iter()
        .filter(|&(_, old, new)| old != new || new.is_some_and(|id| changed_topics.contains(&id)))
        .map(|(name, old, new)| (name, old.map(TopicId::from_u128), new.map(TopicId::from_u128)));
    let racks: Vec<_> = racks.iter().rev().chain(&racks).copied().collect();
    assert_eq!(ImageChanges::new(topics, &racks), *changes);
}

proptest! {
    #[test]
    fn an_image_matches_the_reference_model(
        deltas in prop::collection::vec((-1_i64..4, prop::collection::vec(change(), 0..6)), 1..30)
    ) {
        let mut image = ClusterImage::new();
        let mut model = Model::default();
        let mut history = Vec::new();
        for (offset_delta, changes) in deltas {
            history.push((image.clone(), model.clone()));
            let (delta, outcome) = apply_to_model(&model, model.offset + offset_delta, &changes);
            let result = image.apply(&delta);
            prop_assert_eq!(result.is_ok(), outcome.is_some(), "{:?}", result);
            if let (Ok(changes), Some((next, changed_topics))) = (result, outcome) {
                assert_difference(&changes, &model, &next, &changed_topics);
                model = next;
            }
            assert_same(&image, &model);
        }
        for (image, model) in &history {
            assert_same(image, model);
        }
    }
}

fn image_with_topics(topics: u128) -> ClusterImage {
    let mut delta = ImageDelta::new(1);
    for n in 1..=topics {
        let id = TopicId::from_u128(n);
        delta.create_topic(id, format!("topic-{n}")).add_partition(id, 0, &[1]).add_partition(
            id,
            1,
            &[2],
        );
    }
    let mut image = ClusterImage::new();
    let changes = image.apply(&delta).unwrap();
    assert_eq!(changes.created().len(), image.topic_count());
    image
}

#[test]
fn cloning_an_image_allocates_nothing() {
    let image = image_with_topics(1_000);
    let allocations = allocation_counter::measure(|| drop(image.clone()));
    assert_eq!(allocations.count_total, 0);
}

/// Returns the bytes that one delta allocates on an image of `topics` topics, while a reader holds
/// the previous image.
fn bytes_for_a_delta(topics: u128) -> u64 {
    let mut image = image_with_topics(topics);
    let (before, middle) = (image.clone(), TopicId::from_u128(topics / 2));
    let created = TopicId::from_u128(topics + 1);
    let mut delta = ImageDelta::new(2);
    delta.set_replicas(middle, 1, &[3]).create_topic(created, "new").add_partition(
        created,
        0,
        &[1],
    );
    let allocations = allocation_counter::measure(|| {
        let changes = image.apply(&delta).unwrap();
        assert_eq!((changes.changed().len(), changes.created().len()), (1, 1));
    });
    assert_eq!(before.topic_by_id(middle).unwrap().replicas(1), Some(&[2][..]));
    assert_eq!(image.topic_by_id(middle).unwrap().replicas(1), Some(&[3][..]));
    allocations.bytes_total
}

#[test]
fn a_delta_on_100_000_topics_does_not_copy_them() {
    let small = bytes_for_a_delta(1_000);
    let large = bytes_for_a_delta(100_000);
    // The allocated bytes grow with the depth of the image's tree, from 10 to 17 levels. A full
    // copy would allocate 100 times as much.
    assert!(large < 2 * small + 1_024, "{small} bytes on 1,000 topics, {large} on 100,000");
    assert!(large < 64 * 1_024, "{large} bytes");
}

#[test]
fn changing_one_of_10_000_partitions_does_not_copy_the_others() {
    let id = TopicId::from_u128(1);
    let mut delta = ImageDelta::new(1);
    delta.create_topic(id, "wide");
    for partition in 0..10_000 {
        delta.add_partition(id, partition, &[1, 2, 3]);
    }
    let mut image = ClusterImage::new();
    assert!(image.apply(&delta).is_ok());
    let mut delta = ImageDelta::new(2);
    delta.set_replicas(id, 5_000, &[1, 2, 4]);
    let allocations = allocation_counter::measure(|| assert!(image.apply(&delta).is_ok()));
    assert!(allocations.bytes_total < 16 * 1_024, "{} bytes", allocations.bytes_total);
}
