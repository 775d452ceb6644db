//! Runs the guide's code in a broker whose threads hold older and newer images than the last update,
//! whose writes fail, and which loads its shard while updates are queued.

use super::{Group, Shard};
use crate::choices::Choices;
use crate::host_image::{BROKERS, HostImage, NAMES, Topic};
use crate::reference;
use crate::seed::{cases, exact_seeds};
use kafka_coordination::metadata::MetadataImage;
use kafka_coordination::topic_hash::{GroupMetadata, MetadataHash};
use kafka_coordination::{Monotonic, TopicId};
use std::collections::{BTreeMap, BTreeSet};

const GROUPS: [&str; 3] = ["f", "g", "h"];
const NOW: Monotonic = Monotonic::from_millis(0);

/// What the log has of a group.
#[derive(Clone, Default)]
struct Record {
    epoch: i32,
    hash: MetadataHash,
    topics: Vec<String>,
    assigned: BTreeSet<(TopicId, i32)>,
}

impl Record {
    fn to_group(&self) -> Group {
        Group { topics: self.topics.clone(), metadata: GroupMetadata::new(self.epoch, self.hash) }
    }
}

fn partitions(image: &HostImage, topics: &[String]) -> BTreeSet<(TopicId, i32)> {
    let topics = topics.iter().filter_map(|name| image.topic_by_name(name));
    topics.flat_map(|topic| (0..topic.partition_count()).map(move |it| (topic.id(), it))).collect()
}

/// As in Kafka, no topic gets the id of a deleted one.
fn with_new_ids(mut image: HostImage, choices: &mut Choices) -> HostImage {
    for topic in image.topics.values_mut().filter(|it| [0, u128::MAX].contains(&it.id)) {
        topic.id = choices.bits();
    }
    image
}

fn new_topic(partitions: usize) -> Topic {
    Topic { id: 0, partitions: vec![Some(vec![1]); partitions] }
}

struct Broker {
    choices: Choices,
    shard: Shard,
    log: BTreeMap<&'static str, Record>,
    /// The offset of an image is its index.
    images: Vec<HostImage>,
    /// The index of the last image that the shard was told of.
    reported: usize,
}

impl Broker {
    fn new(seed: u64) -> Self {
        let mut choices = Choices::new(seed);
        let image = with_new_ids(HostImage::random(&mut choices), &mut choices);
        Self::with_image(image, choices)
    }

    fn with_image(image: HostImage, choices: Choices) -> Self {
        let shard = Shard::load(BTreeMap::new(), &image);
        Self { choices, shard, log: BTreeMap::new(), images: vec![image], reported: 0 }
    }

    /// Publishes the next image. Its update is queued.
    fn publish(&mut self, change: impl FnOnce(&mut HostImage, &mut Choices)) {
        let mut image = self.images.last().unwrap().clone();
        change(&mut image, &mut self.choices);
        image.offset += 1;
        self.images.push(with_new_ids(image, &mut self.choices));
    }

    /// In a quiet cluster the images differ only in their offsets, and no subscription changes.
    fn step(&mut self, is_quiet: bool) {
        let id = self.choices.one_of(&GROUPS);
        let age = self.choices.one_of(&[0, 0, 1, 1, 2, 3]);
        let (image, fails) =
            (self.images.len().saturating_sub(age + 1), self.choices.below(6) == 0);
        match self.choices.below(24) {
            0..5 if is_quiet => self.publish(|_, _| {}),
            0..3 => self.publish(HostImage::change),
            3..5 => self.publish(|image, choices| {
                let name = choices.one_of(&NAMES);
                if image.topics.remove(name).is_none() {
                    image.topics.insert(name, new_topic(1));
                }
            }),
            5..10 => self.report_next_image(),
            10..13 if !is_quiet => {
                let topics = self.choices.some_of(&NAMES, 4).into_iter().map(String::from);
                self.refresh(id, Some(topics.collect()), image, fails);
            }
            13 if !is_quiet => {
                self.shard.remove(id);
                self.log.remove(id);
            }
            14 => self.load(),
            _ => self.refresh(id, None, image, fails),
        }
    }

    /// The shard takes the latest image, and still gets the updates that are queued.
    fn load(&mut self) {
        let groups = self.log.iter().map(|(&id, record)| (id.into(), record.to_group()));
        self.shard = Shard::load(groups.collect(), self.images.last().unwrap());
    }

    fn report_next_image(&mut self) {
        let [old, new, ..] = &self.images[self.reported..] else { return };
        let topics = NAMES.into_iter().filter(|it| old.topics.get(it) != new.topics.get(it));
        let brokers = BROKERS.into_iter().filter(|it| old.racks.get(it) != new.racks.get(it));
        self.shard.on_image(new, &topics.collect::<Vec<_>>(), &brokers.collect::<Vec<_>>());
        self.reported += 1;
    }

    fn refresh(
        &mut self,
        id: &'static str,
        topics: Option<Vec<String>>,
        image: usize,
        fails: bool,
    ) {
        let record = self.log.entry(id).or_insert_with(|| Record { epoch: 1, ..Record::default() });
        self.shard.groups.entry(id.into()).or_insert_with(|| record.to_group());
        let image = &self.images[image];
        let result = self.shard.refresh(id, topics, image, NOW, |update, topics| {
            if fails {
                return Err("the write has failed".into());
            }
            let (epoch, hash, assigned) =
                (update.epoch(), update.metadata_hash(), partitions(image, topics));
            assert_eq!(epoch, record.epoch + 1);
            *record = Record { epoch, hash, topics: topics.into(), assigned };
            Ok(())
        });
        assert!(fails || result.is_ok());
    }

    /// Reports all images, and serves one heartbeat of each group with an image of this age.
    fn settle(&mut self, age: usize) {
        while self.reported < self.images.len() - 1 {
            self.report_next_image();
        }
        for id in GROUPS {
            self.refresh(id, None, self.reported - age, false);
        }
    }

    /// Asserts that each group has exactly the hash and the partitions of the latest image.
    fn check_assignments(&self) {
        let image = self.images.last().unwrap();
        for (id, Record { hash, topics, assigned, .. }) in &self.log {
            let expected = reference::metadata_hash(image, topics.iter().map(String::as_str));
            assert_eq!(hash.as_i64(), expected, "{id}");
            assert_eq!(*assigned, partitions(image, topics), "{id}");
            assert!(!self.shard.groups[*id].metadata.has_expired(NOW), "{id}");
        }
    }
}

fn brokers() -> impl Iterator<Item = Broker> {
    exact_seeds(cases(500).cases.into()).inspect(|seed| println!("seed {seed}")).map(Broker::new)
}

#[test]
fn any_order_of_images_ends_in_the_partitions_of_the_last() {
    for mut broker in brokers() {
        for _ in 0..5 {
            (0..30).for_each(|_| broker.step(false));
            broker.settle(0);
            broker.check_assignments();
        }
    }
}

#[test]
fn groups_rebalance_though_each_heartbeat_has_the_image_before_the_last_update() {
    for mut broker in brokers() {
        (0..30).for_each(|_| broker.step(false));
        broker.publish(|_, _| {});
        broker.settle(1);
        broker.check_assignments();
    }
}

#[test]
fn no_order_of_images_rebalances_a_quiet_cluster() {
    for mut broker in brokers() {
        (0..30).for_each(|_| broker.step(false));
        broker.settle(0);
        let epochs = |broker: &Broker| broker.log.values().map(|it| it.epoch).collect::<Vec<_>>();
        let before = epochs(&broker);
        (0..30).for_each(|_| broker.step(true));
        broker.settle(0);
        assert_eq!(epochs(&broker), before);
    }
}

/// The groups "f" and "g" subscribe to the first name, and no topic exists.
fn with_two_groups() -> (Broker, Vec<String>) {
    let mut broker = Broker::with_image(HostImage::default(), Choices::new(0));
    let topics = vec![String::from(NAMES[0])];
    for id in ["f", "g"] {
        broker.refresh(id, Some(topics.clone()), 0, false);
    }
    (broker, topics)
}

#[test]
fn an_update_that_was_queued_during_a_load_hides_no_partition() {
    let (mut broker, _) = with_two_groups();
    broker.publish(|image, _| _ = image.topics.insert(NAMES[0], new_topic(1)));
    broker.settle(0);
    broker.publish(|_, _| {});
    broker.publish(|image, _| image.topics.get_mut(NAMES[0]).unwrap().partitions.push(None));
    broker.load();
    broker.refresh("f", None, 3, false);
    broker.report_next_image();
    broker.refresh("g", None, 2, false);
    broker.settle(0);
    broker.check_assignments();
}

#[test]
fn a_topic_that_is_assigned_and_deleted_before_its_update_is_revoked() {
    let (mut broker, topics) = with_two_groups();
    broker.publish(|image, _| _ = image.topics.insert(NAMES[0], new_topic(1)));
    broker.refresh("g", Some(topics), 1, false);
    broker.publish(|image, _| image.topics.clear());
    broker.settle(0);
    broker.check_assignments();
}
