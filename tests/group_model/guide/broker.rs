//! Runs the guide's code in a broker whose threads hold older and newer images than the last update,
//! whose writes fail, and which restarts.

use super::{Group, Shard};
use crate::choices::Choices;
use crate::host_image::{BROKERS, HostImage, NAMES};
use crate::reference;
use crate::seed::{cases, exact_seeds};
use kafka_coordination::group::{GroupMetadata, MetadataHash};
use kafka_coordination::metadata::MetadataImage;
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
        let shard = Shard::load(BTreeMap::new(), &image, seed);
        Self { choices, shard, log: BTreeMap::new(), images: vec![image], reported: 0 }
    }

    fn step(&mut self) {
        let id = self.choices.one_of(&GROUPS);
        let age = self.choices.one_of(&[0, 0, 1, 1, 2]);
        let (image, fails) =
            (self.images.len().saturating_sub(age + 1), self.choices.below(6) == 0);
        match self.choices.below(24) {
            0..5 => {
                let mut image = self.images.last().unwrap().clone();
                image.change(&mut self.choices);
                image.offset += 1;
                self.images.push(with_new_ids(image, &mut self.choices));
            }
            5..10 => self.report_next_image(),
            10..13 => {
                let topics = self.choices.some_of(&NAMES, 4).into_iter().map(String::from);
                self.refresh(id, Some(topics.collect()), image, fails);
            }
            13 => {
                self.shard.remove(id);
                self.log.remove(id);
            }
            14 => self.restart(),
            _ => self.refresh(id, None, image, fails),
        }
    }

    fn restart(&mut self) {
        let groups = self.log.iter().map(|(&id, record)| (id.into(), record.to_group()));
        self.reported = self.images.len() - 1;
        self.shard = Shard::load(groups.collect(), &self.images[self.reported], 7);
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

    /// Reports all images, and serves one heartbeat of each group with the latest.
    fn settle(&mut self) {
        while self.reported < self.images.len() - 1 {
            self.report_next_image();
        }
        for id in GROUPS {
            self.refresh(id, None, self.reported, false);
        }
    }
}

#[test]
fn each_partition_is_assigned_whatever_images_the_heartbeats_have_had() {
    for seed in exact_seeds(cases(500).cases.into()) {
        println!("seed {seed}");
        let mut broker = Broker::new(seed);
        for _ in 0..5 {
            (0..20).for_each(|_| broker.step());
            broker.settle();
            let image = broker.images.last().unwrap();
            for (id, Record { hash, topics, assigned, .. }) in &broker.log {
                let expected = reference::metadata_hash(image, topics.iter().map(String::as_str));
                assert_eq!(hash.as_i64(), expected, "{id}");
                assert!(partitions(image, topics).is_subset(assigned), "{id}");
                assert!(!broker.shard.groups[*id].metadata.has_expired(NOW), "{id}");
            }
        }
    }
}
