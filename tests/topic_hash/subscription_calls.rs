//! Makes the calls of `Subscriptions` in any order, with images that are older or newer than the
//! last update, and compares each result, the cache and the number of lookups with plain maps.

use crate::choices::Choices;
use crate::host_image::{BROKERS, HostImage, NAMES};
use crate::reference::{self, RESERVED_HASH, sort_names};
use crate::seed::{cases, exact_seeds};
use kafka_coordination::TopicName;
use kafka_coordination::topic_hash::{
    GroupSubscription, Subscriptions, SubscriptionsError, TopicHash,
};
use std::collections::{BTreeMap, BTreeSet};

type Name = &'static str;

/// Sorted. Two are also the names of topics.
const GROUPS: [Name; 4] = ["", "a", "g", "h"];

/// What a topic was like when it was looked up. A missing topic has no hash and no brokers.
struct Lookup {
    hash: Option<i64>,
    brokers: Vec<i32>,
    /// The offset of the image.
    offset: i64,
}

#[derive(Default)]
struct Model {
    /// The topics of each group, in Java's order.
    groups: BTreeMap<Name, Vec<Name>>,
    cache: BTreeMap<Name, Lookup>,
    /// The offset up to which changes were reported.
    offset: Option<i64>,
    computed_hashes: u64,
    /// The highest offset of an update or of a hash, since all hashes were last removed.
    newest: Option<i64>,
    /// For each group, the offset below which an image may lack a change of its topics.
    oldest: BTreeMap<Name, Option<i64>>,
    /// The hash of each group since its last change, and the offset of the image.
    hashes: BTreeMap<Name, (i64, i64)>,
}

impl Model {
    fn topics(&self, group: &str) -> Vec<Name> {
        self.groups.get(group).cloned().unwrap_or_default()
    }

    fn subscribers(&self, topics: &[Name]) -> Vec<Name> {
        let groups = self.groups.iter().filter(|(_, own)| own.iter().any(|it| topics.contains(it)));
        groups.map(|(&group, _)| group).collect()
    }

    fn cached_hash(&self, topic: &str) -> Option<TopicHash> {
        self.cache.get(topic)?.hash.map(TopicHash::from_i64)
    }

    fn subscribe(&mut self, group: Name, mut topics: Vec<Name>, keeps_hashes: bool) {
        sort_names(&mut topics);
        topics.dedup();
        if topics != self.topics(group) {
            self.change(group);
        }
        let old_topics = self.groups.insert(group, topics).unwrap_or_default();
        self.groups.retain(|_, topics| !topics.is_empty());
        for topic in old_topics {
            let is_kept = keeps_hashes && self.cached_hash(topic).is_some();
            if !is_kept && self.subscribers(&[topic]).is_empty() {
                self.cache.remove(topic);
            }
        }
    }

    fn change(&mut self, group: Name) {
        self.oldest.insert(group, self.newest);
        self.hashes.remove(group);
    }

    /// Whether what was cached from one image holds for another.
    fn are_alike(&self, one: i64, other: i64) -> bool {
        one == other || Some(one.max(other)) <= self.offset
    }

    /// Returns the hash, and the number of topics that had to be looked up.
    fn metadata_hash(&mut self, group: Name, image: &HostImage) -> (i64, usize) {
        let offset = image.offset;
        if !self.groups.contains_key(group) {
            return (0, 0);
        }
        if Some(offset) < self.oldest.get(group).copied().flatten() {
            return (RESERVED_HASH, 0);
        }
        if Some(offset) > self.offset {
            self.oldest.insert(group, Some(offset));
            self.newest = self.newest.max(Some(offset));
        }
        if let Some(&(hash, _)) = self.hashes.get(group).filter(|it| self.are_alike(it.1, offset)) {
            return (hash, 0);
        }
        let mut lookups = 0;
        for name in self.topics(group) {
            if !self.cache.get(name).is_some_and(|it| self.are_alike(it.offset, offset)) {
                let hash = reference::topic_hash(image, name);
                lookups += 1;
                self.computed_hashes += u64::from(hash.is_some());
                self.cache.insert(name, Lookup { hash, brokers: brokers_of(image, name), offset });
            }
        }
        let hash =
            reference::combine(self.groups[group].iter().filter_map(|it| self.cache[it].hash));
        self.hashes.insert(group, (hash, offset));
        (hash, lookups)
    }

    /// The topics that a change of racks has to look up: those that the filter does not exclude, and
    /// those whose filter is from a newer image.
    fn topics_to_check(&self, brokers: &[i32], offset: i64) -> Vec<Name> {
        let may_match =
            |one: &i32| brokers.iter().any(|it| it.rem_euclid(64) == one.rem_euclid(64));
        let needs_check = |name: &Name| match self.cache.get(name) {
            Some(lookup) if lookup.offset > offset => !brokers.is_empty(),
            Some(lookup) => lookup.brokers.iter().any(may_match),
            None => !brokers.is_empty() && !self.subscribers(&[name]).is_empty(),
        };
        NAMES.into_iter().filter(needs_check).collect()
    }

    /// Returns the groups of the topics.
    fn invalidate(&mut self, topics: &[Name], image: &HostImage) -> Vec<Name> {
        let offset = Some(image.offset);
        if self.offset.is_none() {
            // Nothing is known of the changes before the first update.
            self.oldest.values_mut().for_each(|it| *it = offset.max(*it));
        }
        (self.offset, self.newest) = (self.offset.max(offset), self.newest.max(offset));
        self.cache.retain(|name, _| !topics.contains(name));
        let groups = self.subscribers(topics);
        for group in &groups {
            self.change(group);
        }
        groups
    }

    fn import(subscriptions: &[(Name, Vec<Name>)]) -> Result<Self, SubscriptionsError> {
        let mut model = Self::default();
        for (id, topics) in subscriptions {
            let group = String::from(*id);
            if topics.is_empty() {
                return Err(SubscriptionsError::NoTopics { group });
            }
            if model.groups.insert(id, topics.clone()).is_some() {
                return Err(SubscriptionsError::DuplicateGroup { group });
            }
            model.change(id);
            let mut pairs = topics.windows(2);
            if let Some(pair) = pairs.find(|it| it[0].encode_utf16().ge(it[1].encode_utf16())) {
                let (previous, topic) = (pair[0].into(), pair[1].into());
                return Err(SubscriptionsError::Order { group, topic, previous });
            }
        }
        Ok(model)
    }
}

fn brokers_of(image: &HostImage, topic: &str) -> Vec<i32> {
    image.topics.get(topic).map(|it| it.brokers().collect()).unwrap_or_default()
}

fn to_exported(group: &str, topics: &[Name]) -> GroupSubscription {
    GroupSubscription::new(group, topics.iter().map(|&name| name.into()).collect())
}

/// Sorts without removing duplicates.
fn sorted<T: Ord>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.into_iter().collect();
    items.sort();
    items
}

struct Host {
    choices: Choices,
    hash_seed: u64,
    subscriptions: Subscriptions,
    model: Model,
    /// The images of the cluster so far.
    images: Vec<HostImage>,
    /// The index of the image up to which changes were passed in.
    reported: usize,
    /// The last hash of each group that has no reason to refresh.
    current_hashes: BTreeMap<Name, i64>,
    /// The groups that updates have returned, in their order.
    returned_groups: Vec<String>,
}

impl Host {
    fn new(seed: u64, hash_seed: u64) -> Self {
        let mut choices = Choices::new(seed);
        let offset = choices.one_of(&[i64::MIN, -3, 0, i64::MAX - 10]);
        let images = vec![HostImage { offset, ..HostImage::random(&mut choices) }];
        Self {
            choices,
            hash_seed,
            subscriptions: Subscriptions::new(hash_seed),
            model: Model::default(),
            images,
            reported: 0,
            current_hashes: BTreeMap::new(),
            returned_groups: Vec::new(),
        }
    }

    fn step(&mut self) {
        let group = self.choices.one_of(&GROUPS);
        match self.choices.below(32) {
            0..5 => {
                let topics = self.choices.some_of(&NAMES, 5);
                self.subscriptions.subscribe(group, &topics);
                self.subscribed(group, topics, false);
            }
            5..7 => {
                let topics = self.choices.some_of(&NAMES, 3);
                self.subscriptions.roll_back(group, &topics);
                self.subscribed(group, topics, true);
            }
            7 => {
                self.subscriptions.remove(group);
                self.subscribed(group, Vec::new(), false);
            }
            8..19 => self.metadata_hash(group),
            19..24 => self.change_cluster(),
            24..29 => {
                let index = self.recent_image().max(self.reported);
                self.report_up_to(index);
            }
            29 => self.refresh_all(),
            30 => {
                let copy = self.subscriptions.clone();
                self.subscriptions = copy;
            }
            _ => self.import(),
        }
        self.check_queries();
        self.check_current_hashes();
    }

    fn subscribed(&mut self, group: Name, topics: Vec<Name>, keeps_hashes: bool) {
        self.model.subscribe(group, topics, keeps_hashes);
        self.current_hashes.remove(group);
    }

    /// The index of one of the last images. An image replaces an earlier one with the same offset.
    fn recent_image(&mut self) -> usize {
        let age = self.choices.one_of(&[0, 0, 0, 1, 1, 2]);
        let offset = self.images[self.images.len().saturating_sub(age + 1)].offset;
        self.images.partition_point(|image| image.offset <= offset) - 1
    }

    fn metadata_hash(&mut self, group: Name) {
        let index = self.recent_image();
        let image = &self.images[index];
        let expected = self.model.metadata_hash(group, image);
        image.topic_lookups.set(0);
        let hash = self.subscriptions.metadata_hash(group, image).as_i64();
        assert_eq!(
            (hash, image.topic_lookups.get()),
            expected,
            "the hash and lookups of {group:?}"
        );
        if hash == RESERVED_HASH {
            return;
        }
        // Whatever is cached, the hash is that of the image from which the host assigns partitions.
        assert_eq!(hash, reference::metadata_hash(image, self.model.topics(group)), "{group:?}");
        if self.model.offset.is_none() {
            // The first update has to cover the changes since each image that was used.
            self.reported = self.reported.min(index);
        }
        if index >= self.reported {
            self.current_hashes.insert(group, hash);
        }
    }

    fn change_cluster(&mut self) {
        let previous = self.images.last().unwrap();
        let mut image = previous.clone();
        for _ in 0..=self.choices.below(3) {
            image.change(&mut self.choices);
        }
        image.offset = image.offset.saturating_add(self.choices.one_of(&[0, 1, 1, 2]));
        let replaces_previous = image.offset == previous.offset;
        self.images.push(image);
        if replaces_previous {
            self.report_up_to(self.images.len() - 1);
        }
    }

    /// Passes in the changes up to an image as one update, with extra and repeated entries.
    fn report_up_to(&mut self, index: usize) {
        let mut topics = self.choices.some_of(&NAMES, 1);
        let mut brokers = self.choices.some_of(&BROKERS, 1);
        for pair in self.images[self.reported..=index].windows(2) {
            let (old, new) = (&pair[0], &pair[1]);
            topics.extend(NAMES.iter().filter(|&it| old.topics.get(it) != new.topics.get(it)));
            brokers.extend(BROKERS.iter().filter(|it| old.racks.get(it) != new.racks.get(it)));
        }
        let image = &self.images[index];
        image.topic_lookups.set(0);
        let groups = self.subscriptions.on_metadata_update(topics.iter().copied(), &brokers, image);
        let groups = groups.map(String::from).collect();

        let mut expected = self.model.invalidate(&topics, image);
        let mut checked = self.model.topics_to_check(&brokers, image.offset);
        assert_eq!(
            image.topic_lookups.get(),
            checked.len(),
            "lookups for the racks of {brokers:?}"
        );
        checked.retain(|name| brokers_of(image, name).iter().any(|it| brokers.contains(it)));
        expected.extend(self.model.invalidate(&checked, image));
        self.updated(index, groups, expected);
    }

    fn refresh_all(&mut self) {
        let index = self.recent_image();
        let groups =
            self.subscriptions.refresh_all(&self.images[index]).map(String::from).collect();
        let offset = Some(self.images[index].offset);
        (self.model.offset, self.model.newest) = (offset, offset);
        let expected = self.model.invalidate(&NAMES, &self.images[index]);
        self.updated(index, groups, expected);
    }

    fn updated(&mut self, index: usize, groups: Vec<String>, expected: Vec<Name>) {
        let expected: BTreeSet<_> = expected.into_iter().collect();
        assert_eq!(sorted(&groups), sorted(&expected), "the groups that must refresh");
        self.current_hashes.retain(|group, _| !expected.contains(group));
        self.reported = index;
        self.returned_groups.extend(groups);
    }

    /// Imports the export, or any subscriptions. Most of those are invalid.
    fn import(&mut self) {
        let imported = if self.choices.below(2) == 0 {
            self.model = Model::import(&Vec::from_iter(self.model.groups.clone())).unwrap();
            Subscriptions::import(self.hash_seed, self.subscriptions.export()).unwrap()
        } else {
            let groups = self.choices.some_of(&GROUPS, 4).into_iter();
            let groups: Vec<_> = groups.map(|it| (it, self.choices.some_of(&NAMES, 3))).collect();
            let exported = groups.iter().map(|(group, topics)| to_exported(group, topics));
            let result = Subscriptions::import(self.hash_seed, exported);
            let expected = Model::import(&groups);
            assert_eq!(result.as_ref().err(), expected.as_ref().err(), "{groups:?}");
            let (Ok(imported), Ok(model)) = (result, expected) else { return };
            self.model = model;
            imported
        };
        self.subscriptions = imported;
        self.current_hashes.clear();
    }

    fn check_queries(&self) {
        let Self { subscriptions, model, .. } = self;
        for group in GROUPS {
            let topics: Vec<_> = subscriptions.topics(group).map(TopicName::as_str).collect();
            assert_eq!(topics, model.topics(group), "the topics of {group:?}");
        }
        for topic in NAMES {
            assert_eq!(sorted(subscriptions.groups(topic)), model.subscribers(&[topic]));
            assert_eq!(subscriptions.topic_hash(topic), model.cached_hash(topic), "{topic:?}");
        }
        let hashes = subscriptions.topic_hashes().map(|(name, hash)| (name.as_str(), hash));
        let expected = model.cache.keys().filter_map(|&it| Some((it, model.cached_hash(it)?)));
        assert_eq!(sorted(hashes), sorted(expected));
        let mut exported: Vec<_> = subscriptions.export().collect();
        exported.sort_by(|one, other| one.group.cmp(&other.group));
        let expected = model.groups.iter().map(|(group, topics)| to_exported(group, topics));
        assert_eq!(exported, expected.collect::<Vec<_>>());
        assert_eq!(subscriptions.group_count(), model.groups.len());
        assert_eq!(subscriptions.computed_hashes(), model.computed_hashes);
    }

    /// Whatever is cached: once all changes were passed in, no group has missed one.
    fn check_current_hashes(&self) {
        let [image] = &self.images[self.reported..] else { return };
        for (group, &hash) in &self.current_hashes {
            let expected = reference::metadata_hash(image, self.model.topics(group));
            assert_eq!(hash, expected, "{group:?} was not asked to refresh");
        }
    }
}

fn run(seed: u64, hash_seed: u64) -> Host {
    println!("seed {seed}");
    let mut host = Host::new(seed, hash_seed);
    for _ in 0..100 {
        host.step();
    }
    host
}

#[test]
fn calls_in_any_order_agree_with_plain_maps() {
    for seed in exact_seeds(cases(256).cases.into()) {
        run(seed, seed);
    }
}

#[test]
fn no_order_depends_on_the_hash_seed() {
    for seed in exact_seeds(4) {
        let [one, other] = [0, u64::MAX].map(|hash_seed| run(seed, hash_seed));
        assert_eq!(one.returned_groups, other.returned_groups);
        let (one, other) = (one.subscriptions, other.subscriptions);
        assert!(one.export().eq(other.export()));
        assert!(one.topic_hashes().eq(other.topic_hashes()));
        assert!(NAMES.iter().all(|topic| one.groups(topic).eq(other.groups(topic))));
    }
}
